package plan

import (
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the mnode master's observations of the cluster, and the queries on them: which
// hosts are alive, which host leads a group, and whether the arbitrator responds. The master resets
// its Facts in each term. Facts has no lock: mnode.Master calls the methods under its own lock, or
// on a copy.
//
// A host is in one of three states, where the limit is maxMissedReports status intervals:
//
//	fresh      this master has received a report within the limit (FreshReport)
//	undecided  not fresh, but the master or the host is new: SilenceOf is within the limit
//	overdue    SilenceOf exceeds the limit (reportOverdue)
//
// A host that reports but cannot write is as useless for replicas as a silent one. Both are "down".

// ReceivedReport is a report with its arrival time.
type ReceivedReport struct {
	Report Report
	At     time.Time
	// Relayed is set if the report was received by a previous master. It may be displayed, but
	// does not show that the host is alive.
	Relayed bool
	// Unready is set if the master's check of the host's settings failed. The host then gets no new
	// replicas.
	Unready
}

// Facts is the master's unreplicated state. With the View, it is the input to the planner, Next.
// mnode.Master writes it, from the hosts' reports and the results of actions. Next only reads it.
// A "directory" is the identity of a host or arbitrator: the UUID of its data directory.
type Facts struct {
	NumOfMnodes int           // desired number of metadata replicas
	Interval    time.Duration // status report interval
	// OfflineThreshold is how long a dnode may be offline before it is removed. Zero disables
	// removal.
	OfflineThreshold time.Duration
	MasterSince      time.Time                  // when this host became master
	Hosts            map[id.Host]ReceivedReport // the last report of each dnode
	// RefusedJoins explains why a newly created dnode does not join: its host still runs on the
	// directory of a dropped dnode. The value is the time of the last such report.
	RefusedJoins map[id.Host]time.Time
	// Probed holds the response of an arbitrator that the cluster has not adopted yet, by end point.
	Probed map[string]ArbitratorResponse
	// FirstSeen is when this master first saw each dnode's directory in the View.
	// The silence of a host that has not reported yet counts from then.
	FirstSeen map[id.UUID]time.Time
	// ChangeRequestedAt is when this master last requested a membership change of each group.
	ChangeRequestedAt map[id.Group]time.Time
	// Linked holds the connection state of former arbitrators and of the old directories of
	// dnodes that are being restored.
	Linked map[id.UUID]bool
	// Arbitrator is the last response of the arbitrator. It is valid only for its EndPoint.
	Arbitrator ArbitratorResponse
	// Enrolled and Retired hold the witnesses whose record the arbitrator has created or permanently
	// retired for this master. Both requests are idempotent, so a new master repeats them.
	Enrolled map[Enrollment]bool
	Retired  map[Enrollment]bool
	// ArbitratorFull marks the enrollments that last failed because the arbitrator was full.
	ArbitratorFull map[Enrollment]bool
	// DefinitionResults records which vgroups have answered each unfinished super table statement (a
	// definition): nil if the vgroup applied it, or its rejection. A new master sends them again.
	DefinitionResults map[DefinitionStep]*meta.Error
	Balance           BalanceFacts
	Switchover        SwitchoverFacts

	outage arbitratorOutage
}

// Prune updates FirstSeen, Switchover and outage, and deletes the facts about groups, dnodes and definitions that
// no longer exist. It replaces FirstSeen, because snapshots of the facts share that map.
func (f *Facts) Prune(now time.Time, v *meta.View) {
	removed := func(n id.Group) bool { _, ok := v.Group(n); return !ok }
	retiring := func(e Enrollment) bool { return e.Witness == v.Spare.UUID && len(v.Spare.Unretired) > 0 }
	for _, records := range []map[Enrollment]bool{f.Enrolled, f.Retired, f.ArbitratorFull} {
		maps.DeleteFunc(records, func(e Enrollment, _ bool) bool { return removed(e.Group) && !retiring(e) })
	}
	maps.DeleteFunc(f.ChangeRequestedAt, func(n id.Group, _ time.Time) bool { return removed(n) })

	gone := func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || d.Dropped }
	maps.DeleteFunc(f.Hosts, func(n id.Host, _ ReceivedReport) bool { return gone(n) })
	maps.DeleteFunc(f.RefusedJoins, func(n id.Host, _ time.Time) bool { return gone(n) })

	known := make(map[id.UUID]time.Time, len(v.Dnodes))
	for _, d := range v.CurrentDnodes() {
		if at, ok := f.FirstSeen[d.UUID]; ok {
			known[d.UUID] = at
		} else if !d.UUID.IsZero() {
			known[d.UUID] = now
		}
	}
	f.FirstSeen = known

	f.trackOutage(now, v)
	if n := v.Switchover.Number; n != f.Switchover.Number {
		f.Switchover = SwitchoverFacts{Number: n, Since: now}
	}

	unfinished := func(s DefinitionStep) bool { is, _ := v.DefinitionState(s.Number); return is }
	maps.DeleteFunc(f.DefinitionResults, func(s DefinitionStep, _ *meta.Error) bool { return !unfinished(s) })
}

// SilenceOf returns how long this master has gone without a report from d.
func (f *Facts) SilenceOf(now time.Time, d meta.Dnode) time.Duration {
	last := now
	if at, ok := f.FirstSeen[d.UUID]; ok {
		last = at
	}
	if h, ok := f.Hosts[d.ID]; ok && !h.Relayed && h.Report.UUID == d.UUID && h.At.After(last) {
		last = h.At
	}
	return now.Sub(last)
}

// reportOverdue reports whether d has been silent for more than maxMissedReports status intervals.
func (f *Facts) reportOverdue(now time.Time, d meta.Dnode) bool {
	return f.SilenceOf(now, d) > maxMissedReports*f.Interval
}

// downFor returns how long d has been silent or unable to write.
func (f *Facts) downFor(now time.Time, d meta.Dnode) time.Duration {
	r, _ := f.FreshReport(now, d.ID)
	return max(f.SilenceOf(now, d), r.UnwritableFor)
}

// down reports whether downFor exceeds maxMissedReports status intervals.
func (f *Facts) down(now time.Time, d meta.Dnode) bool {
	return f.downFor(now, d) > maxMissedReports*f.Interval
}

// maxMissedReports is the number of status intervals that a host may miss and still be fresh.
const maxMissedReports = 3

// FreshReport returns the report of dnode n if this master received it within the last maxMissedReports
// status intervals.
func (f *Facts) FreshReport(now time.Time, n id.Host) (Report, bool) {
	h, ok := f.Hosts[n]
	if !ok || h.Relayed || now.Sub(h.At) > maxMissedReports*f.Interval {
		return Report{}, false
	}
	return h.Report, true
}

// FollowsMetadata reports whether dnode n has a fresh report of an up-to-date mnode replica.
func (f *Facts) FollowsMetadata(now time.Time, n id.Host) bool {
	r, fresh := f.FreshReport(now, n)
	if !fresh {
		return false
	}
	replica, _ := r.Group(id.Mnode)
	return replica.Role == consensus.RoleSlave
}

// ConfirmedAt returns the dnode recorded at endPoint, and whether a fresh report confirms that address.
func (f *Facts) ConfirmedAt(now time.Time, v *meta.View, endPoint string) (meta.Dnode, bool) {
	d, taken := v.DnodeAt(endPoint)
	if !taken {
		return meta.Dnode{}, false
	}
	r, ok := f.FreshReport(now, d.ID)
	return d, ok && r.UUID == d.UUID && r.EndPoint == endPoint
}

// readyForVoters reports whether d is ready and is not a learner host.
func (f *Facts) readyForVoters(now time.Time, d meta.Dnode) bool {
	return !d.Learner && f.ready(now, d)
}

// ready reports whether d may receive new replicas: it is fresh and not down, its settings match the master's,
// its labels are recorded, and it is not being dropped.
func (f *Facts) ready(now time.Time, d meta.Dnode) bool {
	r, ok := f.FreshReport(now, d.ID)
	if !ok || f.down(now, d) {
		return false
	}
	return !d.Dropped && !d.Dropping && r.UUID == d.UUID && f.Hosts[d.ID].Reason == "" && !labelsPending(d, &r)
}

// AvailableHosts returns the hosts that are ready to receive new replicas. complete is false while
// a host's report is missing but not yet overdue.
func (f *Facts) AvailableHosts(now time.Time, v *meta.View) (hosts []id.Host, complete bool) {
	complete = true
	for _, d := range v.CurrentDnodes() {
		_, fresh := f.FreshReport(now, d.ID)
		switch {
		case !d.CanHoldReplicas():
		case f.readyForVoters(now, d):
			hosts = append(hosts, d.ID)
		case !fresh && !f.reportOverdue(now, d):
			complete = false
		}
	}
	return hosts, complete
}

// leader returns the status and the dnode of the replica that reports leading g in the highest
// term. It returns false if no fresh report claims leadership.
func (f *Facts) leader(now time.Time, v *meta.View, g meta.Group) (GroupReport, meta.Dnode, bool) {
	var best GroupReport
	var host meta.Dnode
	for _, m := range g.Members {
		r, ok := f.FreshReport(now, m.Dnode)
		if m.Witness || !ok || r.UUID != m.UUID {
			continue
		}
		if report, has := r.Group(g.ID); has && report.Role == consensus.RoleMaster && report.Term > best.Term {
			best = report
			host, _ = v.Dnode(m.Dnode)
		}
	}
	return best, host, best.Term > 0
}

// arbitratorSilent reports whether the arbitrator has not responded for more than maxMissedReports
// status intervals, counting from neededSince at the earliest. An arbitrator whose disk hangs stays
// connected, but fails the probes.
func (f *Facts) arbitratorSilent(now time.Time, v *meta.View, neededSince time.Time) bool {
	for n := range f.Hosts {
		r, _ := f.FreshReport(now, n)
		if r.Arbitrator == v.Arbitrator.UUID && r.Health.Links[r.Arbitrator].Result == core.ProbeFailed {
			return true
		}
	}

	last := f.MasterSince
	for _, at := range []time.Time{neededSince, v.Arbitrator.Since} {
		if at.After(last) && at.Sub(now) < f.Interval { // a later time is from a master whose clock was ahead
			last = at
		}
	}
	if a := f.Arbitrator; a.EndPoint == v.Arbitrator.EndPoint && a.Trusted(v) && a.At.After(last) {
		last = a.At
	}
	return now.Sub(last) > maxMissedReports*f.Interval
}

// ArbitratorResponse records a response from an arbitrator.
type ArbitratorResponse struct {
	EndPoint string
	UUID     id.UUID
	Keyed    bool    // it has proved the cluster's enrolment key
	Former   id.UUID // the identity that it has proved to have had before it reset itself, or zero
	At       time.Time
}

// Trusted reports whether the cluster may vote with the responder (R57 in docs/internals/quorum.md). It trusts the
// first directory at an end point, and a later one only if that has the enrolment key or Succeeds it. An operator can accept any other.
func (a ArbitratorResponse) Trusted(v *meta.View) bool {
	known := v.ArbitratorAt(a.EndPoint)
	return a.Keyed || known.IsZero() || known == a.UUID || a.Succeeds(v)
}

// Succeeds reports whether the responder is the directory that is recorded at its end point, under a new identity (R30).
func (a ArbitratorResponse) Succeeds(v *meta.View) bool {
	return !a.Former.IsZero() && a.Former == v.ArbitratorAt(a.EndPoint)
}

// Accept returns the command that makes the responder the arbitrator or the spare, according to its end point.
func (a ArbitratorResponse) Accept(v *meta.View) command.Command {
	if a.EndPoint == v.Arbitrator.EndPoint {
		return command.SetArbitrator{EndPoint: a.EndPoint, UUID: a.UUID, Configured: v.Arbitrator.Configured}
	}
	return command.UpdateSpare{EndPoint: a.EndPoint, UUID: a.UUID}
}

// SettingArbitrator is the key of Report.Settings that names the arbitrator.
const SettingArbitrator = "arbitrator"

// configuredArbitrator returns the arbitrator setting of the hosts. agreed is true only if every joined host
// has a fresh report and all settings are equal.
func (f *Facts) configuredArbitrator(now time.Time, v *meta.View) (endPoint string, agreed bool) {
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() {
			continue
		}
		r, ok := f.FreshReport(now, d.ID)
		if !ok || agreed && r.Settings[SettingArbitrator] != endPoint {
			return "", false
		}
		endPoint, agreed = r.Settings[SettingArbitrator], true
	}
	return endPoint, agreed
}

// An Enrollment identifies the arbitrator's record of one witness.
type Enrollment struct {
	Group   id.Group
	Replica id.Replica
	Witness id.UUID
}

// A DefinitionStep identifies the execution of one definition on one vgroup.
type DefinitionStep struct {
	Number uint64
	Group  id.Group
}

// VgroupNeeding returns a vgroup whose newest rows may be only on dnode n: it has a replica there, and no
// leader on another host. Only a leader is known to have all acknowledged rows.
func VgroupNeeding(now time.Time, v *meta.View, f *Facts, n id.Host) (meta.Group, bool) {
	d, _ := v.Dnode(n)
	for _, g := range v.Groups {
		live := g.ID != id.Mnode && g.State == meta.Formed && !v.InTrash(g.ID)
		if _, member := g.MemberByUUID(d.UUID); !live || !member {
			continue
		}
		if _, host, led := f.leader(now, v, g); !led || host.ID == n {
			return g, true
		}
	}
	return meta.Group{}, false
}

// InService reports whether every vgroup of a database has a leader and all its data members report
// a formed replica, except those on hosts that are down.
func InService(now time.Time, v *meta.View, f *Facts, database string) bool {
	for _, g := range v.Vgroups(database) {
		if g.State != meta.Formed {
			return false
		}
		if _, _, led := f.leader(now, v, g); !led {
			return false
		}

		for _, m := range g.DataMembers() {
			if d, _ := v.Dnode(m.Dnode); f.down(now, d) {
				continue
			}
			r, ok := f.FreshReport(now, m.Dnode)
			if !ok {
				return false
			}
			if report, has := r.Group(g.ID); !has || !report.Formed || report.Leader.IsZero() {
				return false
			}
		}
	}
	return true
}
