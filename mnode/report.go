package mnode

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file handles the status reports that hosts send to the master. The handler runs concurrently in
// its callers' goroutines. It stores each host's last report in plan.Facts, the master's unreplicated
// observations of the cluster, which Master.mu guards. With the report it stores a plan.Unready: the
// reason, if any, why that host is not ready, such as a setting that differs from the master's.
//
// Each response relays the reports of the other hosts, so that every host can display the cluster's
// status. SeedReports stores those relayed reports, in case this host becomes the master.
//
// A "directory" is a host's identity: the UUID of its data directory.

// A ReportResponse is the master's response to a Report.
type ReportResponse struct {
	Master       id.UUID
	View         []byte          // encoded View, if newer than the host's
	plan.Unready                 // set if the host's settings fail checkSettings
	Others       []RelayedReport // the reports of the other hosts
	// ArbitratorSilence is the time since the arbitrator last responded to the master. It is negative if
	// the arbitrator never has.
	ArbitratorSilence time.Duration  `json:"AnswersAgo"`
	DnodeProblems     []DnodeProblem `json:"Remarks"` // problems that a dnode cannot report itself, by dnode
	Tasks             []plan.Task    // the first maxTasks unfinished tasks
	// Notified lists the alarms for which notifications were sent, so that the next master does not
	// send them again. The master's host fills it in.
	Notified []alarm.Notified `json:"Told,omitzero"`
}

// maxTasks bounds ReportResponse.Tasks, which is sent to every host in response to every report.
const maxTasks = 100

// RelayedReport is another host's report, forwarded by the master, with its age.
type RelayedReport struct {
	Report plan.Report
	plan.Unready
	Ago time.Duration
}

// Report records a host's report and returns the response. It fails if this host is not the master,
// if the sender is not a member, or if the sender's binary is too old.
func (m *Master) Report(r plan.Report) (ReportResponse, error) {
	if err := m.checkLeader(); err != nil {
		return ReportResponse{}, err
	}

	now, v := time.Now(), m.mnode.View()
	d, ok := v.DnodeOf(r.UUID)
	if !ok || d.Dropped || d.ID != r.Dnode {
		// An operator has created a new dnode at this end point, but the host still runs on its dropped
		// data directory. Record that, so that DnodeProblems can explain why it does not join.
		if created, found := v.DnodeAt(r.EndPoint); found && created.UUID.IsZero() && !created.Restoring && d.Dropped {
			m.updateFacts(func(f *plan.Facts) { f.RefusedJoins[created.ID] = now })
		}
		return ReportResponse{}, meta.Errorf(errcode.NotAdmitted, "dnode %d with directory %s is not a member: it was %s",
			r.Dnode, r.UUID.Short(), nonMemberReason(v, r))
	}
	if refusal := m.checkHostLevel(d.EndPoint, r.Level); refusal != nil {
		return ReportResponse{}, refusal
	}

	h := plan.ReceivedReport{Report: r, At: now, Unready: m.checkSettings(v, r)}
	if m.storeReport(d, h) {
		m.log.Warn("host settings check result changed", "host", d.ID, "reason", h.Reason)
	}

	response := ReportResponse{
		Master:            m.cfg.Self,
		Unready:           h.Unready,
		ArbitratorSilence: -1,
		DnodeProblems:     m.DnodeProblems(),
		Tasks:             m.Tasks(),
	}
	response.Tasks = slices.Clone(response.Tasks[:min(len(response.Tasks), maxTasks)])
	for i := range response.Tasks {
		response.Tasks[i].Age = now.Sub(response.Tasks[i].Since)
	}

	if r.Seen < v.Index {
		b, err := m.executor.EncodeView(v)
		if err != nil {
			return ReportResponse{}, err
		}
		response.View = b
	}

	f := m.Facts()
	for n, other := range f.Hosts {
		if n != d.ID {
			response.Others = append(response.Others, RelayedReport{
				Report:  other.Report.ForDisplay(),
				Unready: other.Unready,
				Ago:     now.Sub(other.At),
			})
		}
	}
	slices.SortFunc(response.Others, func(a, b RelayedReport) int { return cmp.Compare(a.Report.Dnode, b.Report.Dnode) })
	if !f.Arbitrator.At.IsZero() {
		response.ArbitratorSilence = now.Sub(f.Arbitrator.At)
	}
	return response, nil
}

// storeReport stores a report and wakes the master loop if the report contains a relevant change.
// It reports whether the host's Unready reason has changed.
func (m *Master) storeReport(d meta.Dnode, h plan.ReceivedReport) (reasonChanged bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	was, known := m.mu.facts.Hosts[d.ID]
	m.mu.facts.Hosts[d.ID] = h
	if !known || was.Relayed || !sameForPlanning(was.Report, h.Report) || !h.Report.History.Empty() {
		m.reported.Notify()
	}
	return was.Reason != h.Reason
}

// sameForPlanning reports whether two reports agree in the fields whose change must wake the master
// loop. Log positions are not among them.
func sameForPlanning(a, b plan.Report) bool {
	if a.Done != b.Done || a.EndPoint != b.EndPoint || len(a.Groups) != len(b.Groups) {
		return false
	}
	for i, x := range a.Groups {
		y := b.Groups[i]
		if x.Group != y.Group || x.Role != y.Role || x.Leader != y.Leader || x.Formed != y.Formed ||
			x.Fault != y.Fault || x.Shipped.Round != y.Shipped.Round || !slices.Equal(x.Members, y.Members) {
			return false
		}
	}
	return true
}

// checkSettings returns the settings in r that differ from this host's, with both values.
// It also detects a host that claims another member's end point.
func (m *Master) checkSettings(v *meta.View, r plan.Report) plan.Unready {
	var keys []string
	for k, want := range m.cfg.Settings().Shared {
		got, ok := r.Settings[k]
		if k == plan.SettingArbitrator {
			continue // every host uses the arbitrator of the View
		}
		if ok && !conf.SameValue(k, got, want) {
			keys = append(keys, fmt.Sprintf("%s '%s' (master: '%s')", k, got, want))
		}
	}

	if f := m.Facts(); len(keys) == 0 {
		if other, there := f.ConfirmedAt(time.Now(), v, r.EndPoint); there && other.ID != r.Dnode {
			return plan.NewUnready(plan.OtherCause,
				fmt.Sprintf("fqdn and serverPort give the endpoint %s, which belongs to dnode %d", r.EndPoint, other.ID))
		}
		return plan.Unready{}
	}

	slices.Sort(keys)
	return plan.NewUnready(plan.SettingsDiffer, strings.Join(keys, ", "))
}

// nonMemberReason returns the reason the sender of r is no longer a member, and the remedy.
func nonMemberReason(v *meta.View, r plan.Report) string {
	d, ok := v.Dnode(r.Dnode)
	if ok && !d.Dropped {
		return fmt.Sprintf("restored with another directory, which replaces this one: dnode %d is at %s; "+
			"stop tnode here, and keep this directory until you have verified that no data is missing", d.ID, d.EndPoint)
	}
	return d.DroppedMessage()
}

// SeedReports fills the facts with the reports and tasks last received from the master. If this
// host takes over, it then neither shows all hosts as offline for a second nor loses task start
// times.
func (m *Master) SeedReports(relayed []RelayedReport, tasks []plan.Task, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.taskStarts = make(map[string]time.Time, len(tasks))
	for _, t := range tasks {
		m.mu.taskStarts[t.Key()] = t.Since
	}
	for _, t := range relayed {
		if was, ok := m.mu.facts.Hosts[t.Report.Dnode]; ok && !was.Relayed && was.At.After(at) {
			continue
		}
		m.mu.facts.Hosts[t.Report.Dnode] = plan.ReceivedReport{Report: t.Report, At: at.Add(-t.Ago), Relayed: true, Unready: t.Unready}
	}
}

// checkHostLevel returns an error if a host's feature level is below the cluster's. It logs the rejection
// only once, until the host has been upgraded.
func (m *Master) checkHostLevel(endPoint string, hostLevel level.Level) *meta.Error {
	current := m.mnode.View().Level
	m.mu.Lock()
	logged := m.mu.outdated[endPoint]
	m.mu.outdated[endPoint] = !hostLevel.Has(current)
	m.mu.Unlock()

	if hostLevel.Has(current) {
		return nil
	}
	if !logged {
		m.log.Error("host rejected: "+plan.OutdatedBinaryReason+", and restart it",
			"end_point", endPoint, "host_level", hostLevel, "cluster_level", current)
	}
	return meta.Errorf(errcode.NotAdmitted, "tnode at %s is too old: it supports feature level %d, and the cluster is at level %d; "+
		"install the version that the other hosts run, and restart it",
		endPoint, hostLevel, current)
}
