package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file converts the View and the hosts' reports to the input of package balance, and tracks
// how long the load has been uneven. A round is a series of moves that evens it out. The state is
// part of Facts, the mnode master's unreplicated observations. The master's loop updates a private
// copy, and stores it back under the lock of mnode.Master.

// BalanceConfig holds the configuration keys balance and balanceInterval of one host.
type BalanceConfig struct {
	On       bool
	Interval time.Duration // unit of all balancing delays; default 5 min
}

// Balancing delays, as multiples or fractions of BalanceConfig.Interval. The durations given are
// for the default, at which they outlast a restart, a batch of late rows and a work shift's peak
// load.
const (
	imbalanceIntervals = 2  // 10 min of imbalance, under one master, before a round starts
	averagingIntervals = 6  // 30 min over which writes are averaged
	cooldownIntervals  = 12 // 1 h before a moved replica moves again or a stopped round restarts
	emptyHostDivisor   = 5  // 1 min for an empty or drained host, so that the operator can finish related changes
	// movePauseDivisor gives 30 s between the moves of a round or an evacuation. Only the snapshot
	// transfer is rate limited. Membership and leader changes cause a burst of work, and the rate
	// limiter needs a quiet period as its baseline.
	movePauseDivisor = 10
)

// Window returns the period over which write rates are averaged.
func (c BalanceConfig) Window() time.Duration { return averagingIntervals * c.Interval }

// BalanceFacts is the master's unreplicated balancing state. A new master starts without it, which
// only delays balancing.
type BalanceFacts struct {
	Interval time.Duration // BalanceConfig.Interval
	// Due is the move, of a replica or of a leader, that the current imbalance calls for (balance.Due).
	// Since is the time from which that kind of move has been needed continuously, with all hosts
	// available. It is zero if no move is needed.
	Due       balance.Move
	Since     time.Time
	checkedAt time.Time                   // when balance.Due was last called
	movedAt   time.Time                   // when a move was last seen in progress
	transfers map[id.Group]leaderTransfer // recent requests; replaced on write, as copies of Facts share it
}

// leaderTransfer records a requested BalanceLeader action.
type leaderTransfer struct {
	term id.Term
	at   time.Time
}

// RecordTransfer records that the master has requested the leader transfer a. A failed transfer
// stalls writes briefly, so it is not planned again in the same Raft term during the cooldown.
func (b *BalanceFacts) RecordTransfer(now time.Time, a BalanceLeader) {
	all := map[id.Group]leaderTransfer{}
	maps.Copy(all, b.transfers)
	maps.DeleteFunc(all, func(_ id.Group, s leaderTransfer) bool { return !b.inCooldown(now, s.at) })
	all[a.Group] = leaderTransfer{a.Term, now}
	b.transfers = all
}

// CopyTransfers replaces the recorded transfers of b with those of from.
func (b *BalanceFacts) CopyTransfers(from BalanceFacts) { b.transfers = from.transfers }

// inCooldown reports whether at is within cooldownIntervals of now. It uses the absolute difference,
// because at may come from a clock that was far ahead.
func (b *BalanceFacts) inCooldown(now, at time.Time) bool {
	return now.Sub(at).Abs() < cooldownIntervals*b.Interval
}

// transferRequestedAt returns when a BalanceLeader action was requested in the replica's current
// term, or zero if none was.
func (b *BalanceFacts) transferRequestedAt(report GroupReport) time.Time {
	if s := b.transfers[report.Group]; s.term == report.Term {
		return s.at
	}
	return time.Time{}
}

// inMovePause reports whether the last move was too recent for another.
func (b *BalanceFacts) inMovePause(now time.Time) bool {
	return now.Sub(b.movedAt) < b.Interval/movePauseDivisor
}

// UpdateBalance records in f.Balance when a move was last in progress, and since when the load has been
// uneven. planner.nextRound starts a round once that has lasted long enough. Since changes as follows:
//
//	fewer than three hosts, one is unavailable, or a round is running  cleared
//	balance.Due finds no move                                          cleared
//	it finds a move, and Since is zero                                 set to now
//	it finds a replica move after a leader transfer                    set to now
//
// The last rule makes an expensive copy wait for the full delay. balance.Due is called at most once per
// status interval.
func (f *Facts) UpdateBalance(now time.Time, v *meta.View) {
	b := &f.Balance
	if v.AnyGroupMoving() || f.evacuating(now, v) {
		b.movedAt = now
	}
	if hosts, _ := f.AvailableHosts(now, v); len(hosts) < max(len(v.EligibleHosts()), balance.MinHosts) || v.Balance.Round.InProgress() {
		b.Since = time.Time{}
		return
	}
	if now.Sub(b.checkedAt) < f.Interval {
		return
	}
	// Evaluate an automatic round that would start now. Any Reason marks a round as automatic.
	move, due := balance.Due(f.balanceInput(now, v, meta.BalanceRound{Since: now, Reason: "it is due"}))
	if !due {
		b.Since = time.Time{}
	} else if b.Since.IsZero() || move.Kind > b.Due.Kind {
		b.Since = now
	}
	b.Due, b.checkedAt = move, now
}

// evacuating reports whether a replica on a dnode that is being dropped is being replaced.
func (f *Facts) evacuating(now time.Time, v *meta.View) bool {
	return slices.ContainsFunc(v.Groups, func(g meta.Group) bool {
		if !slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Joining && !m.Witness && !m.Learner }) || !needsEvacuation(v, g) {
			return false
		}
		_, _, led := f.leader(now, v, g)
		return led
	})
}

// balanceInput returns the input to package balance for round r. A moving group appears on its target
// hosts. Some leaders and replicas are pinned, which means that they must not move to even out the load.
//
// A leader is pinned if its group is outside the round's scope, or if a recent request to transfer it
// has had no effect. A replica is pinned in these cases:
//
//   - It is the target of a move and does not exist yet.
//   - Its database is in the trash.
//   - It was added during this round. This makes every round end.
//   - It was added within the cooldown, and the round is automatic.
func (f *Facts) balanceInput(now time.Time, v *meta.View, r meta.BalanceRound) balance.Cluster {
	c := f.balanceCluster(v)
	for i := range c.Groups {
		out := &c.Groups[i]
		g, _ := v.Group(out.ID)
		report, leader, _ := f.leader(now, v, g)
		out.Leader = leader.ID
		out.LeaderPinned = !r.Includes(g) || f.Balance.inCooldown(now, f.Balance.transferRequestedAt(report))
		if g.IsMoving() && !slices.Contains(out.Hosts, out.Leader) {
			out.Leader = out.Hosts[0] // the leader is moving away: assume that this host takes over
		}
		for _, n := range out.Hosts {
			m, exists := g.MemberOnDnode(n)
			added := int(m.Replica) > len(g.Founders) // the initial members have the lowest IDs
			addedInRound := added && !m.Created.Before(r.Since)
			addedRecently := added && f.Balance.inCooldown(now, m.Created)
			if !exists || v.InTrash(g.ID) || addedInRound || r.Automatic() && addedRecently {
				out.Pinned = append(out.Pinned, n)
			}
		}
	}
	return c
}

// remainingMoves returns the remaining moves of round r.
func (f *Facts) remainingMoves(now time.Time, v *meta.View, r meta.BalanceRound) []balance.Move {
	if r.Leaders {
		return balance.PlanLeaders(f.balanceInput(now, v, r))
	}
	return balance.Plan(f.balanceInput(now, v, r))
}

func (f *Facts) layout(v *meta.View) *balance.Layout { return balance.NewLayout(f.balanceCluster(v)) }

// balanceCluster converts the remaining dnodes and their groups to the input of package balance. Sizes
// change slowly, so it uses the last report regardless of its age.
func (f *Facts) balanceCluster(v *meta.View) (c balance.Cluster) {
	twoSites := len(v.Sites()) == 2
	for _, d := range v.Dnodes {
		if d.CanHoldReplicas() {
			c.Hosts = append(c.Hosts, balance.Host{ID: d.ID, Site: d.Labels.Site, Rack: d.Labels.Rack, Disk: f.disk(d.ID), Drained: v.Drained(d.ID), LeaderRank: v.LeaderRank(d), Unlabeled: twoSites && d.Labels.Site == ""})
		}
	}
	for _, g := range v.Groups {
		if g.State != meta.Dropping {
			c.Groups = append(c.Groups, f.balanceGroup(v, g))
		}
	}
	return c
}

func (f *Facts) disk(n id.Host) balance.Disk {
	r := f.Hosts[n].Report
	return balance.Disk{DiskBytes: r.DiskBytes, FreeBytes: r.FreeBytes}
}

// balanceGroup returns the target hosts and the size of g. It takes the size from the replica that
// has been measured longest, because the figures of a new replica are unreliable.
func (f *Facts) balanceGroup(v *meta.View, g meta.Group) balance.Group {
	best := Usage{Watched: -1}
	for _, m := range g.DataMembers() {
		r := f.Hosts[m.Dnode].Report
		if report, has := r.Group(g.ID); has && !m.Joining && report.Self == m.Replica && report.Watched > best.Watched {
			best = report.Usage
		}
	}
	out := balance.Group{ID: g.ID, Hosts: g.Move.Hosts, Size: balance.Size{Bytes: best.Bytes, WrittenPerSecond: best.WrittenPerSecond}}
	if !g.IsMoving() {
		out.Hosts = meta.HostsOf(slices.DeleteFunc(g.DataMembers(), v.MustLeave))
	}
	return out
}
