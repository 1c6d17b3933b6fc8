package status

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file derives the rows of SHOW ARBITRATORS and the finding about the spare arbitrator. The
// functions only read their Inputs or the Overview.

// The values of ArbitratorRow.Role.
const (
	roleActive = "active"
	roleSpare  = "spare"
	roleFormer = "former" // replaced, but still a member of some group
)

// ArbitratorRow is one line of SHOW ARBITRATORS.
type ArbitratorRow struct {
	EndPoint  string
	UUID      id.UUID // zero if it has never responded
	Role      string
	Status    DnodeStatus
	Groups    int       // number of groups in which it votes
	Connected []id.Host // for a former arbitrator, only this host's connection is known
	Reason    string    // its problem, if one is known
	Unknown   id.UUID   // spare only: another directory that answers at its address
}

// arbitratorRows returns a row for each arbitrator in the metadata. active is the result of arbitratorRow.
func (in *Inputs) arbitratorRows(active *DnodeRow, hosts map[id.Host]hostStatus) (rows []ArbitratorRow) {
	v := in.View
	if active != nil {
		row := in.newArbitratorRow(roleActive, active.EndPoint, v.Arbitrator.UUID, hosts)
		row.Status, row.Reason = active.Status, active.Reason
		rows = append(rows, row)
	}
	if v.Spare.EndPoint != "" {
		row := in.newArbitratorRow(roleSpare, v.Spare.EndPoint, v.Spare.UUID, hosts)
		row.Reason = spareProblem(v, row.Connected, hosts)
		row.Unknown = in.answeredFor(v.Spare.UUID)
		if !row.Unknown.IsZero() {
			row.Reason = "it is not the enrolled spare: its fingerprint is " + row.Unknown.String()
		}
		if row.Reason != "" {
			row.Status = DnodeOffline
		}
		rows = append(rows, row)
	}
	for _, a := range v.Former {
		if a.UUID != v.Spare.UUID {
			rows = append(rows, in.newArbitratorRow(roleFormer, a.EndPoint, a.UUID, hosts))
		}
	}
	return rows
}

// withMovedArbitrators returns v, or a copy with the addresses at which this host has reached the
// arbitrator and its spare. The metadata adopts a configured address only once all hosts report it.
func withMovedArbitrators(v *meta.View, links []peer.Link) *meta.View {
	arb, spare := v.Arbitrator, v.Spare
	for _, l := range links {
		switch {
		case l.Dialled == "":
		case l.Remote.UUID == arb.UUID:
			arb.EndPoint = l.Dialled
		case l.Remote.UUID == spare.UUID:
			spare.EndPoint = l.Dialled
		}
	}
	if arb.EndPoint == v.Arbitrator.EndPoint && spare.EndPoint == v.Spare.EndPoint {
		return v
	}
	moved := *v
	moved.Arbitrator, moved.Spare = arb, spare
	return &moved
}

// newArbitratorRow returns the row of directory u, which is ready if any host is connected to it.
func (in *Inputs) newArbitratorRow(role, endPoint string, u id.UUID, hosts map[id.Host]hostStatus) ArbitratorRow {
	row := ArbitratorRow{EndPoint: endPoint, UUID: u, Role: role}
	if u.IsZero() {
		return row
	}
	for _, g := range in.View.Groups {
		if slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.UUID == u && !m.Changing() }) {
			row.Groups++
		}
	}
	for _, d := range in.View.CurrentDnodes() {
		h := hosts[d.ID]
		reported := h.online && (h.report.Arbitrator == u || h.report.Spare == u)
		linkedHere := d.ID == in.Self && NewLinks(in.Links).Connected(u)
		if reported || linkedHere {
			row.Status, row.Connected = DnodeReady, append(row.Connected, d.ID)
		}
	}
	return row
}

// spareProblem returns why the spare could not take over, or "".
func spareProblem(v *meta.View, connected []id.Host, hosts map[id.Host]hostStatus) string {
	switch {
	case !v.NeedsArbitrator():
		return notInUseReason
	case v.Spare.UUID.IsZero():
		return "it has never responded, serves another cluster, or requires another enrolment key"
	case !v.HasSpare():
		return "it is the active arbitrator under another name"
	case len(connected) == 0:
		return "it is unreachable"
	case len(v.Spare.Unretired) > 0:
		return "it has not confirmed a write yet"
	}
	for _, d := range v.CurrentDnodes() {
		if hosts[d.ID].online && !d.Learner && !slices.Contains(connected, d.ID) {
			return fmt.Sprintf("dnode %d cannot reach it", d.ID)
		}
		if h := hosts[d.ID]; h.online && h.report.Health.Links[v.Spare.UUID].Result == core.ProbeFailed && !d.Learner {
			return fmt.Sprintf("it does not answer the probes of dnode %d", d.ID)
		}
	}
	return ""
}

// findSpare reports a spare that could not take over.
func (o Overview) findSpare(add addFinding) {
	a, ok := o.Spare()
	if !ok || a.Status == DnodeReady || !o.View.NeedsArbitrator() {
		return
	}
	action := "start tarbitrator there; if it is running, run tnode doctor on each data host; or correct the setting arbitrator"
	if !a.Unknown.IsZero() {
		action = acceptAdvice(a.Unknown)
	}
	add(alarm.SpareUnavailable, "spare arbitrator", a.EndPoint+" cannot take over if the arbitrator fails: "+a.Reason, action)
}

// Spare returns the row of the spare arbitrator, and whether the cluster has one.
func (o Overview) Spare() (ArbitratorRow, bool) {
	for _, a := range o.Arbitrators {
		if a.Role == roleSpare {
			return a, true
		}
	}
	return ArbitratorRow{}, false
}
