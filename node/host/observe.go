package host

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file collects this host's information about the rest of the cluster, mainly as input for
// package node/health/status. All hosts send status reports to the leader of the metadata group (the
// mnode). If this host is that leader, the methods read its memory; otherwise they read its last
// response. They change nothing and make no network calls, so their results can be seconds old.
// reportLoop publishes that response in Host.lastReply.

// Overview returns the cluster's status as seen from this host. It does not block. Besides the
// reports, it passes on this evidence about hosts that are in trouble:
//
//	Problems               found by the mnode leader; the affected host cannot report them itself
//	Stale                  a peer's data directory was restored or cloned
//	Gone                   gossip has lost a peer, or its port refuses connections (peers.go)
//	Probed                 what answers at the address of a disconnected peer (probe.go)
//	Sighting               the arbitrator still hears the other host (cutlink.go)
//	ForeignHosts, Claims   signs of a second cluster (otherclusters.go)
func (h *Host) Overview() status.Overview {
	now, v := time.Now(), h.View()
	in := status.Inputs{
		Now: now, View: v, Interval: h.cfg.Interval, Rebuilding: v.IsRebuilding(h.cfg.AwaitsRebuild),
		Self: h.Dnode(), Directory: h.Self(), OwnReport: h.Report, LocalStatus: h.groups.Status,
		Master: h.mnodeLeader(now, v), NoMaster: h.noMaster(now), Reports: h.lastReports(now), ArbitratorAge: h.arbitratorAge(now),
		Links: h.net.Links(), ForeignHosts: h.foreignHosts.values(), Claims: h.claims.values(),
		Stale: h.isStale, Succession: h.successionOf, Gone: h.goneReason, Probed: h.probeResult, ClockSkew: h.cfg.ClockSkew,
	}
	in.Problems, in.Tasks = h.problemsAndTasks()
	if last, _ := h.record.Recovery(); last.Done {
		in.Abandoned = last.Abandoned
	}
	if addr := h.successor.Load(); addr != nil {
		in.Successor = *addr
	}
	if seen := h.sighting.Load(); seen != nil {
		in.Sighting = *seen
	}
	if reply := h.lastReply.Load(); reply != nil {
		in.OwnUnready = reply.response.Unready
	}
	if err := h.arbitratorErr.Load(); err != nil {
		in.ArbitratorErr = *err
	}
	return status.Build(&in)
}

// arbitratorAge returns the time since the mnode leader heard from the arbitrator, or -1 if that
// is unknown.
func (h *Host) arbitratorAge(now time.Time) time.Duration {
	if m := h.leadingMnode(); m != nil {
		if at := m.Facts().Arbitrator.At; !at.IsZero() {
			return now.Sub(at)
		}
	}
	if reply := h.lastReply.Load(); reply != nil && reply.response.ArbitratorSilence >= 0 {
		return now.Sub(reply.at) + reply.response.ArbitratorSilence
	}
	return -1
}

// lastReports returns the last report of each host. The reports come from the mnode leader's
// memory, directly if this host leads, or else from the leader's last response. Without a leader
// they come from fetchReports.
func (h *Host) lastReports(now time.Time) map[id.Host]mnode.RelayedReport {
	out := map[id.Host]mnode.RelayedReport{}
	if reply := h.lastReply.Load(); reply != nil {
		for _, x := range reply.response.Others {
			out[x.Report.Dnode] = mnode.RelayedReport{Report: x.Report, Unready: x.Unready, Ago: now.Sub(reply.at) + x.Ago}
		}
	}
	if fetched := h.fetchedReports.Load(); fetched != nil && h.noMaster(now) {
		for _, x := range *fetched {
			if relayed, ok := out[x.Report.Dnode]; !ok || now.Sub(x.At) < relayed.Ago {
				out[x.Report.Dnode] = mnode.RelayedReport{Report: x.Report, Unready: relayed.Unready, Ago: now.Sub(x.At)}
			}
		}
	}
	if m := h.leadingMnode(); m != nil {
		for n, x := range m.Facts().Hosts {
			out[n] = mnode.RelayedReport{Report: x.Report, Unready: x.Unready, Ago: now.Sub(x.At)}
		}
	}
	return out
}

// problemsAndTasks returns the problems that the mnode leader has found with hosts, and its pending
// tasks. Both are empty if the leader has not responded recently.
func (h *Host) problemsAndTasks() (map[id.Host]mnode.DnodeProblem, []plan.Task) {
	var list []mnode.DnodeProblem
	var tasks []plan.Task
	if m := h.leadingMnode(); m != nil {
		list, tasks = m.DnodeProblems(), m.Tasks()
	} else if reply := h.lastReply.Load(); reply != nil && !h.noMaster(time.Now()) {
		list, tasks = reply.response.DnodeProblems, reply.response.Tasks
	}
	out := map[id.Host]mnode.DnodeProblem{}
	for _, r := range list {
		out[r.Dnode] = r
	}
	return out, tasks
}

// mnodeLeader returns the mnode leader, or zero if none is known.
func (h *Host) mnodeLeader(now time.Time, v *meta.View) id.Host {
	var master id.UUID
	if s, ok := h.groups.Status(id.Mnode); ok && s.Faulty == nil {
		master = s.Leader
	} else if reply := h.lastReply.Load(); reply != nil && now.Sub(reply.at) < 3*h.cfg.Interval {
		master = reply.response.Master
	}
	if master.IsZero() {
		return 0
	}
	d, _ := v.DnodeOf(master)
	return d.ID
}

// noMaster reports whether this host's reports have gone unanswered for three intervals.
func (h *Host) noMaster(now time.Time) bool {
	reply := h.lastReply.Load()
	return reply == nil || now.Sub(reply.at) > 3*h.cfg.Interval
}

// isStale reports whether this host rejects directory u as stale.
func (h *Host) isStale(u id.UUID) bool { return h.cfg.Stale != nil && h.cfg.Stale(u) != nil }

// Failovers returns the known leader changes and blackouts, newest first. It does not block, and the caller
// owns the slice.
func (h *Host) Failovers() []meta.FailoverRow { return h.View().FailoverRows() }

// NoteBlackout adds a blackout that this host has ended to the history, or corrects its end. A zero until removes it.
// It does nothing if the history agrees already, or while a host has a version without that history.
func (h *Host) NoteBlackout(ctx context.Context, from, until time.Time) error {
	view := h.View()
	var recorded time.Time
	if i := slices.IndexFunc(view.Blackouts, func(b meta.Blackout) bool { return b.From.Equal(from) }); i >= 0 {
		recorded = view.Blackouts[i].Until
	}
	if until.Sub(recorded).Abs() < time.Second || !view.Level.Has(level.Eighth) {
		return nil
	}
	return h.Exec(ctx, command.NoteBlackout{Blackout: meta.Blackout{From: from.UTC(), Until: until.UTC(), Master: h.Dnode()}})
}

// URLs returns the client URL of each data host. It is empty for a host without a report.
func (h *Host) URLs() map[id.Host]string {
	urls := map[id.Host]string{}
	reports := h.lastReports(time.Now())
	for _, d := range h.View().CurrentDnodes() {
		urls[d.ID] = reports[d.ID].Report.URL
	}
	urls[h.Dnode()] = h.cfg.URL
	return urls
}

// Quotas returns the last reported limits of each host, however old the report is.
func (h *Host) Quotas() map[id.Host]plan.Quota {
	quotas := map[id.Host]plan.Quota{}
	for n, last := range h.lastReports(time.Now()) {
		quotas[n] = last.Report.Quota
	}
	return quotas
}

// FullMembers is like Overview().FullMembers(), but cheap if no host rejects rows.
func (h *Host) FullMembers() status.FullMembers {
	if !h.anyDiskFull() {
		return status.FullMembers{}
	}
	return h.Overview().FullMembers()
}

// anyDiskFull reports whether any host's last report has RejectsRows set.
func (h *Host) anyDiskFull() bool {
	for _, last := range h.lastReports(time.Now()) {
		if last.Report.RejectsRows {
			return true
		}
	}
	return false
}

// AlertDuty returns the current notification duty. It does not block.
func (h *Host) AlertDuty() notify.Duty {
	v := h.View()
	d := notify.Duty{Self: h.Name(), ClusterName: v.Cluster.Name}
	if h.Dnode() == 0 || h.Readiness().State == Stale {
		if h.leavesAlertToMaster() {
			d.Leader = "the master"
		}
		return d // such a host does not track the mnode leader
	}
	if leader := h.mnodeLeader(time.Now(), v); leader != 0 {
		d.Leader = status.DnodeName(leader)
	}
	if reply := h.lastRemoteReply.Load(); reply != nil {
		d.Notified, d.NotifiedAt = reply.response.Notified, reply.at
	}
	return d
}

// Name returns this host's name for use in alarms.
func (h *Host) Name() string {
	if d := h.Dnode(); d != 0 {
		return status.DnodeName(d)
	}
	return "this host"
}

// ClusterServes reports whether all databases can be read and written through this host.
func (h *Host) ClusterServes() bool {
	return h.Readiness().State == Serving && h.Overview().Serves()
}
