package status

import (
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file computes the Overview's row for each data host (dnode) and for the arbitrator. A host is
// online if it is known to be running, and ready if it is also compatible with the cluster.
//
// Every host sends status reports to the metadata (mnode) leader, which relays them. Other sources can
// contradict a report, so hostStatuses collects them all (evidence), and assess reduces them to one
// conclusion (hostStatus). The functions only read their Inputs.

// hostStatus is the conclusion about one data host.
type hostStatus struct {
	report      plan.Report // its last status report, if hasReport
	hasReport   bool
	online      bool          // it is online, so its report is current
	unready     plan.Unready  // the one reason that assess chose to show; zero if it is ready
	stale       bool          // its directory is rejected as stale
	succession  Succession    // of that directory
	clockOffset time.Duration // its clock minus this host's
	age         time.Duration // of report
}

// ready reports whether the host is online and compatible with the cluster.
func (h hostStatus) ready() bool { return h.online && h.unready == plan.Unready{} }

// reachesArbitrator reports whether the host is online and could get the arbitrator's vote.
func (h hostStatus) reachesArbitrator(arb meta.Arbitrator) bool {
	return h.online && h.report.Reaches(arb.UUID)
}

// evidence holds the inputs from which assess derives another host's status.
type evidence struct {
	reported  bool          // the mnode leader has a report from it
	age       time.Duration // age of that report
	connected bool          // it is connected to this host
	noMaster  bool          // this host's own reports go unanswered
	stale     bool          // its directory is rejected as stale

	// The candidate reasons why it is not ready, one from each source. Each may be empty.
	gone      string       // from gossip or a refused connection: it has stopped since its report
	objection plan.Unready // from the leader's check of its report: it runs, but is incompatible
	problem   plan.Unready // from the leader, about an offline host: for example, it awaits a restore
	probed    plan.Unready // from this host's call to its address: for example, another cluster answers
}

// assess returns whether the other host is online, and why it is not ready. why is zero if it is ready.
// A report counts as fresh for interval.
//
// A stale directory overrides all other reasons. Otherwise an online host shows e.objection, and an
// offline host shows e.problem, or else e.gone. e.probed replaces those two in either of these cases:
//
//   - e.problem is empty, or has no specific Cause.
//   - e.problem reports only that the host is overdue for automatic removal but cannot be removed
//     (RemovalBlocked), and the probe found it running with a new data directory.
func (e evidence) assess(interval time.Duration) (online bool, why plan.Unready) {
	// A late report is tolerated while the connection is up. Without an mnode leader no reports
	// are relayed, so the connection is the only evidence.
	reportFresh := e.reported && e.age <= interval
	connectionSuffices := e.connected && (e.reported || e.noMaster)
	online = (reportFresh || connectionSuffices) && e.gone == "" && !e.stale
	switch {
	case e.stale:
		return online, plan.Unready{Reason: "stale data directory, see SHOW ALARMS"}
	case online:
		return online, e.objection
	case e.probed.Reason != "" && e.problem.Cause == plan.OtherCause,
		e.probed.Cause == plan.NewDirectory && e.problem.Cause == plan.RemovalBlocked:
		return online, e.probed
	case e.problem.Reason != "": // the problem includes the remedy
		return online, e.problem
	case e.gone != "":
		return online, plan.Unready{Reason: e.gone}
	case !e.reported:
		return online, plan.Unready{Reason: "status not received"}
	}
	return online, plan.Unready{Reason: "status msg timeout"}
}

// hostStatuses returns the status of all hosts. This host's own report is generated on the spot.
func (in *Inputs) hostStatuses() map[id.Host]hostStatus {
	out, links := map[id.Host]hostStatus{}, NewLinks(in.Links)
	for n, x := range in.Reports {
		out[n] = hostStatus{report: x.Report, hasReport: true, unready: x.Unready, age: x.Ago}
	}
	for _, d := range in.View.CurrentDnodes() {
		host := out[d.ID]
		e := evidence{
			reported:  host.hasReport,
			age:       host.age,
			connected: links.Connected(d.UUID),
			noMaster:  in.NoMaster,
			objection: host.unready,
			problem:   in.Problems[d.ID].Unready,
		}
		e.probed = in.Probed(d)
		if in.Succession != nil {
			host.succession = in.Succession(d.ID)
		}
		// The probe names a cause for any directory that is not of this cluster.
		isRetired := !d.Succeeded.IsZero() && e.probed.Reason == "" &&
			slices.ContainsFunc(in.Links, func(l peer.Link) bool { return l.Remote.UUID == d.UUID && !l.Answered.IsZero() })
		if isRetired {
			host.succession = Succession{Obstacle: "it is a copy from before the host was last replaced"}
		}
		e.stale = !e.connected && (in.Stale(d.UUID) || isRetired) // a connected directory has passed verification

		// A hint that the host is gone never overrules its traffic, or a newer report. An open connection
		// does not suffice, because a connection to a frozen host takes seconds to time out.
		silent := slices.ContainsFunc(in.Links, func(l peer.Link) bool { return l.Remote.UUID == d.UUID && l.Silent })
		hasTraffic := e.connected && !silent
		if e.reported && !hasTraffic {
			e.gone = in.Gone(d.UUID, in.Now.Add(-host.age))
		}
		host.online, host.unready = e.assess(in.Interval)
		host.stale = e.stale
		if host.ready() && in.ClockSkew != nil {
			host.clockOffset = in.ClockSkew(d.ID)
		}
		if d.ID == in.Self {
			host = hostStatus{report: in.OwnReport(), hasReport: true, online: true, unready: in.OwnUnready}
		}
		out[d.ID] = host
	}
	in.markDiverged(out, links)
	return out
}

// markDiverged sets each connected host offline for which an online host raises the alarm DIVERGED.
// Such a host has stopped serving, but keeps its connections in order to announce the divergence.
func (in *Inputs) markDiverged(hosts map[id.Host]hostStatus, links Links) {
	diverged := map[id.UUID]bool{}
	for _, host := range hosts {
		if host.online {
			diverged[host.report.Health.Diverged] = true
		}
	}
	for _, d := range in.View.CurrentDnodes() {
		if links.Connected(d.UUID) && diverged[d.UUID] {
			host := hosts[d.ID]
			host.online, host.unready = false, plan.Unready{Cause: plan.Diverged, Reason: divergedReason}
			hosts[d.ID] = host
		}
	}
}

const divergedReason = "it has diverged and does not serve"

func dnodeRow(d meta.Dnode, host hostStatus) DnodeRow {
	row := DnodeRow{
		ID:          d.ID,
		EndPoint:    d.EndPoint,
		Cores:       host.report.Cores,
		Status:      DnodeOffline,
		Role:        "any",
		Created:     d.Created,
		Labels:      d.Labels,
		Unready:     host.unready,
		Version:     host.report.Version,
		Stale:       host.stale,
		Succession:  host.succession,
		ClockOffset: host.clockOffset,
		Age:         host.age,
	}

	for _, g := range host.report.Groups {
		if g.Group != id.Mnode {
			row.Vnodes++
		}
	}
	if !host.hasReport {
		row.Age = -1
	}

	switch {
	case d.Dropping:
		row.Status = DnodeDropping
	case host.ready():
		row.Status = DnodeReady
	}
	if host.online {
		row.Findings, row.Scrub = host.report.Findings, host.report.Scrub
	}
	return row
}

const (
	notInUseReason = "not in use: no group has an even number of replicas"
	unknownReason  = "different data directory: it cannot vote yet"
)

// arbitratorRow returns the arbitrator's status, or nil if none is configured. It is ready only
// while a host is connected to it, because a connection is mutually authenticated and a mere
// response from its address is not. Hosts do not connect to an arbitrator that no group needs;
// the reason then explains this, so that the arbitrator does not appear to have failed.
func (in *Inputs) arbitratorRow(hosts map[id.Host]hostStatus) *DnodeRow {
	v, arb := in.View, in.View.Arbitrator
	if arb.EndPoint == "" {
		return nil
	}

	row := &DnodeRow{EndPoint: arb.EndPoint, Status: DnodeOffline, Role: "arb", Created: arb.Since, Age: in.ArbitratorAge}
	row.Unknown = in.answeredFor(arb.UUID)
	answeredRecently := row.Age >= 0 && row.Age <= 3*in.Interval
	connected := false
	for _, host := range hosts {
		if host.online && !arb.UUID.IsZero() && host.report.Arbitrator == arb.UUID {
			connected = true
			row.Age = min(max(row.Age, 0), host.age)
		}
	}

	switch {
	case !row.Unknown.IsZero(): // it may be a stale arbitrator that has reset itself
		row.Reason = unknownReason
	case in.Stale(arb.UUID):
		row.Stale, row.Reason = true, "stale data directory: it resets itself, or must be emptied"
	case connected:
		row.Status = DnodeReady
		if in.outdated(arb.UUID) {
			row.Unready = plan.Unready{Cause: plan.OutdatedBinary, Reason: "older version: upgrade it"}
		}
	case !v.NeedsArbitrator():
		row.Unready = plan.Unready{Cause: plan.NotInUse, Reason: notInUseReason}
	default:
		row.Unready = in.arbitratorDNSFailure(arb.UUID)
	}

	if row.Status == DnodeOffline && !row.Stale {
		// An arbitrator that is needed, has its directory and answers should be connected too.
		row.Rejection = in.arbitratorRejection(arb.UUID, answeredRecently && row.Unknown.IsZero() && v.NeedsArbitrator())
	}

	// It may serve the other hosts, and yet refuse one that was started with --trust-directory.
	refusesThisHost := func(l peer.Link) bool { return l.Remote.UUID == arb.UUID && errors.Is(l.Cause, peer.ErrOutdated) }
	if !row.Stale && slices.ContainsFunc(in.Links, refusesThisHost) {
		row.Rejection = peer.ErrOutdated
	}
	if row.Rejection != nil {
		row.Reason = "it does not serve this cluster: " + row.Rejection.Error()
	}
	return row
}

// answeredFor returns the other directory that answers at the address of u, or zero.
func (in *Inputs) answeredFor(u id.UUID) id.UUID {
	for _, l := range in.Links {
		if l.Remote.UUID == u && l.State != peer.LinkUp {
			return l.Answered
		}
	}
	return id.UUID{}
}

// arbitratorDNSFailure returns a reason if the last attempt to reach the arbitrator failed in
// DNS. The arbitrator is not probed, because it must not be contacted unless it is needed.
func (in *Inputs) arbitratorDNSFailure(u id.UUID) plan.Unready {
	for _, l := range in.Links {
		if l.Remote.UUID == u {
			return DNSFailure(l.Cause)
		}
	}
	return DNSFailure(in.ArbitratorErr)
}

// outdated reports whether u is connected and runs a binary with a lower feature level than this one.
func (in *Inputs) outdated(u id.UUID) bool {
	for _, l := range in.Links {
		if l.Remote.UUID == u && l.State == peer.LinkUp {
			return !l.Remote.Level.Has(level.Newest)
		}
	}
	return false
}

// errNotConnected is the fallback reason for an arbitrator that answers unauthenticated lookups
// but is not connected to any data host.
var errNotConnected = errors.New("no data host is connected to it")

// arbitratorRejection returns why arbitrator u does not serve this cluster, or nil if no reason is
// known. answers means that it has recently answered an unauthenticated lookup.
func (in *Inputs) arbitratorRejection(u id.UUID, answers bool) error {
	if why := AuthError(in.ArbitratorErr); why != nil {
		return why
	}
	if !u.IsZero() {
		for _, l := range in.Links {
			if why := AuthError(l.Cause); why != nil && l.Remote.UUID == u {
				return why
			}
		}
	}
	if answers {
		return errNotConnected
	}
	return nil
}
