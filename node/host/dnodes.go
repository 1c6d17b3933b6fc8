package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// This file computes the status of each data host and of the arbitrator for the Overview. It
// combines the reports that the mnode leader relays, the leader's remarks (mnode.DnodeProblem),
// this host's connections, Hints and probes. The status is computed on each call, in the caller's
// goroutine. Only the probe results are stored here, by the probeDisconnected worker.

// hostStatus is this host's combined information about one data host.
type hostStatus struct {
	report    mnode.Report
	hasReport bool
	online    bool          // it is online, so its report is current
	unready   mnode.Unready // why it is not ready; may be set even if it is online
	stale     bool          // its directory is rejected as stale
	ahead     time.Duration
	remark    mnode.DnodeProblem // from the mnode leader
	age       time.Duration
}

// ready reports whether the host is online and compatible with the cluster.
func (k hostStatus) ready() bool { return k.online && k.unready == mnode.Unready{} }

// reachesArbitrator reports whether the host is online and connected to the arbitrator.
func (k hostStatus) reachesArbitrator(arb mnode.Arbitrator) bool {
	return k.online && !arb.UUID.IsZero() && k.report.Arbitrator == arb.UUID
}

// evidence holds the inputs from which assess derives another host's status.
type evidence struct {
	reported  bool          // the mnode leader has a report from it
	age       time.Duration // age of that report
	linked    bool          // it is connected to this host
	noMaster  bool          // this host's own reports go unanswered
	stale     bool          // its directory is rejected as stale
	gone      string        // why a hint considers it gone since its report; empty if none does
	objection mnode.Unready // the leader's objection to its report
	remark    mnode.Unready // additional information from the leader
	probed    mnode.Unready // the result of probing its endpoint
}

// assess returns whether the other host is online, which makes its report current, and why it
// is not ready. why is zero if it is ready. For an offline host it returns the most specific
// reason. A probe result takes precedence over a remark without a specific cause, and a new
// directory over a blocked removal. Then follow the leader's remark, a hint, and a generic timeout.
func (s evidence) assess(interval time.Duration) (online bool, why mnode.Unready) {
	// A late report is tolerated while the connection is up. Without an mnode leader no reports
	// are relayed, so the connection is the only evidence.
	online = s.linked && (s.reported || s.noMaster) || s.reported && s.age <= interval
	online = online && s.gone == "" && !s.stale
	switch {
	case s.stale:
		return online, mnode.Unready{Reason: "stale data directory, see SHOW ALARMS"}
	case online:
		return online, s.objection
	case s.probed.Reason != "" && s.remark.Cause == mnode.OtherCause,
		s.probed.Cause == mnode.NewDirectory && s.remark.Cause == mnode.RemovalBlocked:
		return online, s.probed
	case s.remark.Reason != "": // the remark includes the remedy
		return online, s.remark
	case s.gone != "":
		return online, mnode.Unready{Reason: s.gone}
	case !s.reported:
		return online, mnode.Unready{Reason: "status not received"}
	}
	return online, mnode.Unready{Reason: "status msg timeout"}
}

// lastReports returns the last report of each host. The reports come from the mnode leader's
// memory, directly if this host leads, or else from the leader's last response.
func (h *Host) lastReports(now time.Time) map[id.Host]hostStatus {
	out := map[id.Host]hostStatus{}
	if t := h.lastReply.Load(); t != nil {
		for _, x := range t.response.Others {
			out[x.Report.Dnode] = hostStatus{report: x.Report, hasReport: true, unready: x.Unready, age: now.Sub(t.at) + x.Ago}
		}
	}
	if m := h.leadingMetadata(); m != nil {
		for n, x := range m.Facts().Hosts {
			out[n] = hostStatus{report: x.Report, hasReport: true, unready: x.Unready, age: now.Sub(x.At)}
		}
	}
	return out
}

// hostStatuses returns the status of all hosts. This host's own report is generated on the spot.
func (h *Host) hostStatuses(now time.Time, v *mnode.View) map[id.Host]hostStatus {
	out, self := h.lastReports(now), h.Dnode()
	var own mnode.Unready // the leader's objection to this host
	if t := h.lastReply.Load(); t != nil {
		own = t.response.Unready
	}
	remarks, _ := h.remarks()
	links, noMaster := h.linkStates(), h.noMaster(now)
	for _, d := range v.Live() {
		k := out[d.ID]
		k.remark = remarks[d.ID]
		s := evidence{reported: k.hasReport, age: k.age, linked: links.connected(d.UUID), noMaster: noMaster, objection: k.unready, remark: k.remark.Unready}
		s.probed = h.probeResult(d)
		s.stale = !s.linked && h.isStale(d.UUID) // a connected directory has passed verification

		if s.reported && (!s.linked || !s.noMaster) { // otherwise no new report could refute the hint
			s.gone = h.goneReason(d.UUID, now.Add(-k.age))
		}
		k.online, k.unready = s.assess(h.cfg.Interval)
		k.stale = s.stale
		if clock := k.report.Clock; k.ready() && !clock.IsZero() {
			k.ahead = clock.Add(k.age).Sub(now)
		}
		if d.ID == self {
			k = hostStatus{report: h.Report(), hasReport: true, online: true, unready: own}
		}
		out[d.ID] = k
	}
	return out
}

// remarks returns the mnode leader's remarks on hosts and its pending tasks, directly if this
// host leads, or else from the leader's last response.
func (h *Host) remarks() (map[id.Host]mnode.DnodeProblem, []mnode.Task) {
	var list []mnode.DnodeProblem
	var tasks []mnode.Task
	if m := h.leadingMetadata(); m != nil {
		list, tasks = m.DnodeProblems(), m.Tasks()
	} else if t := h.lastReply.Load(); t != nil && !h.noMaster(time.Now()) {
		list, tasks = t.response.DnodeProblems, t.response.Tasks
	}
	out := map[id.Host]mnode.DnodeProblem{}
	for _, r := range list {
		out[r.Dnode] = r
	}
	return out, tasks
}

// isStale reports whether this host rejects directory u as stale.
func (h *Host) isStale(u id.UUID) bool { return h.cfg.Stale != nil && h.cfg.Stale(u) != nil }

// noMaster reports whether this host's reports have gone unanswered for three intervals.
func (h *Host) noMaster(now time.Time) bool {
	t := h.lastReply.Load()
	return t == nil || now.Sub(t.at) > 3*h.cfg.Interval
}

func dnodeRow(d mnode.Dnode, k hostStatus) DnodeRow {
	row := DnodeRow{
		ID: d.ID, EndPoint: d.EndPoint, Cores: k.report.Cores, Status: DnodeOffline, Role: "any",
		Created: d.Created, Labels: d.Labels, Unready: k.unready, Version: k.report.Version, Stale: k.stale, ClockOffset: k.ahead, Age: k.age,
	}
	for _, g := range k.report.Groups {
		if g.Group != id.Mnode {
			row.Vnodes++
		}
	}
	row.RemovalBlocked = k.remark.RemovalBlocked
	if !k.hasReport {
		row.Age = -1
	}
	switch {
	case d.Dropping:
		row.Status = DnodeDropping
	case k.ready():
		row.Status = DnodeReady
	}
	if k.online {
		row.Findings, row.Scrub = k.report.Findings, k.report.Scrub
	}
	return row
}

// arbitratorRow returns the arbitrator's status, or nil if none is configured. It is ready only
// while a host is connected to it, because a connection is mutually authenticated and a mere
// response from its address is not. Hosts do not connect to an arbitrator that no group needs;
// the reason then explains this, so that the arbitrator does not appear to have failed.
func (h *Host) arbitratorRow(now time.Time, v *mnode.View, hosts map[id.Host]hostStatus) *DnodeRow {
	arb := v.Arbitrator
	if arb.EndPoint == "" {
		return nil
	}
	row := &DnodeRow{EndPoint: arb.EndPoint, Status: DnodeOffline, Role: "arb", Created: arb.Since, Age: -1}
	if t := h.lastReply.Load(); t != nil && t.response.ArbitratorSilence >= 0 {
		row.Age = now.Sub(t.at) + t.response.ArbitratorSilence
	}
	if m := h.leadingMetadata(); m != nil {
		if at := m.Facts().Arbitrator.At; !at.IsZero() {
			row.Age = now.Sub(at)
		}
	}
	var online reachability
	if !arb.UUID.IsZero() {
		online = h.linkStates()[arb.UUID]
	}
	answers, serves := row.Age >= 0 && row.Age <= 3*h.cfg.Interval, false
	for _, k := range hosts {
		if k.reachesArbitrator(arb) {
			serves, row.Age = true, min(max(row.Age, 0), k.age)
		}
	}
	switch {
	case h.isStale(arb.UUID):
		row.Stale, row.Reason = true, "stale data directory: it resets itself, or must be emptied"
	case online == reachOtherDirectory:
		row.Emptied, row.Reason = true, "different data directory: it cannot vote yet"
	case serves:
		row.Status = DnodeReady
		if h.outdated(arb.UUID) {
			row.Reason = "older version: upgrade it"
		}
	case !v.NeedsArbitrator():
		row.Reason = "not in use: no group has an even number of replicas"
	default:
		row.Unready = h.unresolvedArbitrator(arb.UUID)
	}
	if row.Status == DnodeOffline && !row.Stale {
		row.Rejection = h.arbitratorRejection(arb.UUID, answers && !row.Emptied && v.NeedsArbitrator())
	}
	if row.Rejection != nil {
		row.Reason = "it does not serve this cluster: " + row.Rejection.Error()
	}
	return row
}

// A dnode that sends no reports cannot explain its absence, so each host probes the endpoints of
// the dnodes that it is not connected to. The results are for display only.

// probeInterval is below the time after which HOST_OFFLINE is raised, so that the first message
// usually has the cause.
const probeInterval = 2 * time.Second

// probeTarget is the state of a dnode that the result of a probe depends on. The result
// no longer applies once that state changes.
type probeTarget struct {
	endPoint  string
	directory id.UUID
	restoring bool
}

func targetOf(d mnode.Dnode) probeTarget { return probeTarget{d.EndPoint, d.UUID, d.Restoring} }

// probeDisconnected periodically probes the disconnected dnodes and stores the results in h.probed.
func (h *Host) probeDisconnected(ctx context.Context) error {
	for loop.Pause(ctx, probeInterval) == nil {
		dnodes, links := h.View().Live(), h.linkStates()
		causes := make([]mnode.Unready, len(dnodes))
		var probes sync.WaitGroup
		for i, d := range dnodes {
			if d.UUID != h.Self() && !links.connected(d.UUID) {
				probes.Go(func() { causes[i] = h.probe(ctx, d) })
			}
		}
		probes.Wait()
		found := map[probeTarget]mnode.Unready{}
		for i, d := range dnodes {
			found[targetOf(d)] = causes[i]
		}
		h.probed.Store(&found)
	}
	return nil
}

// probe identifies the process at d's endpoint. The request names no cluster, so that a mistyped
// CREATE DNODE does not raise an alarm in another cluster.
//
// The advice for an absent dnode depends only on this answer. A request to join that names
// the same end point is no evidence, because any machine can send one.
func (h *Host) probe(ctx context.Context, d mnode.Dnode) mnode.Unready {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var a lookupResponse
	err := h.callUnauthenticated(ctx, d.EndPoint, peer.Secret{}, callLookup, lookupRequest{EndPoint: h.cfg.EndPoint}, &a)
	switch {
	case err != nil || a.Witness != "":
		return unresolved(err)
	case a.Cluster != 0 && a.Cluster != h.record.Identity().Cluster:
		return otherClusterReason(a.Cluster, a.First == d.EndPoint)
	case a.Cluster == 0 && !d.UUID.IsZero() && !d.Restoring && a.Host != d.UUID.String():
		return mnode.FoundNewDirectory()
	}
	return mnode.Unready{}
}

func otherClusterReason(c id.Cluster, founder bool) mnode.Unready {
	what := "it is in another cluster"
	if founder {
		what = "it has bootstrapped its own cluster"
	}
	return mnode.Unready{Cause: mnode.OtherCluster, Reason: fmt.Sprintf("%s (%d)", what, c)}
}

// unresolved returns the reason for a DNS failure, or zero if err is not one.
func unresolved(err error) mnode.Unready {
	dns, ok := errors.AsType[*net.DNSError](err)
	if !ok {
		return mnode.Unready{}
	}
	return mnode.Unready{Cause: mnode.Unresolved, Detail: dns.Name, Reason: "the name " + dns.Name + " does not resolve"}
}

// probeResult returns the result of the last probe of d. It is zero if the probe found no cause.
func (h *Host) probeResult(d mnode.Dnode) mnode.Unready {
	if found := h.probed.Load(); found != nil {
		return (*found)[targetOf(d)]
	}
	return mnode.Unready{}
}

// unresolvedArbitrator returns a reason if the last attempt to reach the arbitrator failed in
// DNS. The arbitrator is not probed, because it must not be contacted unless it is needed.
func (h *Host) unresolvedArbitrator(u id.UUID) mnode.Unready {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u {
			return unresolved(l.Cause)
		}
	}
	if err := h.arbitratorErr.Load(); err != nil {
		return unresolved(*err)
	}
	return mnode.Unready{}
}

// adviseOffline returns the remedy for an offline dnode.
func (o Overview) adviseOffline(d DnodeRow) string {
	record, _ := o.View.Dnode(d.ID)
	joined := !record.UUID.IsZero()
	mistyped := fmt.Sprintf("if its endpoint was mistyped, run DROP DNODE %d; otherwise ", d.ID)
	switch {
	case d.Cause == mnode.NewDirectory:
		return fmt.Sprintf("is the disk of its dataDir mounted? If another machine has that name in fqdn, correct it there. Only if the data directory is permanently lost, run RESTORE DNODE %d", d.ID)
	case d.Cause == mnode.DroppedDirectory:
		return "its replicas were moved to other hosts: stop it, move the contents of its dataDir aside and start it"
	case d.Cause == mnode.Unresolved && joined:
		return adviseName(d.Detail)
	case d.Cause == mnode.Unresolved:
		return mistyped + adviseName(d.Detail)
	case d.Cause == mnode.OtherCluster && joined:
		return "its name resolves to another machine, or it runs with a different data directory: back up what clients have written there (tnode backup), then correct the name, or start it with its own dataDir mounted"
	case d.Cause == mnode.OtherCluster:
		return mistyped + "back up what you need from that cluster (SHOW DATABASES there), stop tnode there, move the contents of its dataDir aside, set its firstEp to a host of this cluster and start it"
	}
	return "start tnode there; if it is running, check its log and the network between the hosts"
}

func adviseName(name string) string {
	return "make " + name + " resolve on every data host, in DNS or in /etc/hosts"
}

// findRemoved checks for dnodes that the cluster has dropped automatically.
func (o Overview) findRemoved(add addFinding) {
	for _, d := range o.View.Dnodes {
		if d.Removal != mnode.RemovalUnacknowledged {
			continue
		}
		what := d.EndPoint + " was offline for longer than offlineThreshold and "
		next := "keep the other hosts up; run SHOW TRANSACTIONS to see the progress"
		if d.Dropped {
			what += "was removed: its replicas are on other hosts"
			next = fmt.Sprintf("to continue without it, run DROP DNODE %d; to add it again, move the contents of its dataDir aside, start it and run CREATE DNODE '%s'; either clears this alarm", d.ID, d.EndPoint)
		} else {
			what += "is being removed: its replicas are being rebuilt on other hosts"
		}
		add(alarm.HostRemoved, fmt.Sprintf("dnode %d", d.ID), what, next)
	}
}
