package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file tracks how long the load has been uneven, and defines the delays of balancing. A round is
// a series of moves that evens out the load. The state is part of Facts, the mnode master's
// unreplicated observations. The master's loop updates a private copy, and stores it back under the
// lock of mnode.Master.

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
	DelayUnit time.Duration // BalanceConfig.Interval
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
	return now.Sub(at).Abs() < cooldownIntervals*b.DelayUnit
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
	return now.Sub(b.movedAt) < b.DelayUnit/movePauseDivisor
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
// status report interval (Facts.Interval).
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

	move, due := balance.Due(f.balanceInput(now, v, automaticRound(now)))
	if !due {
		b.Since = time.Time{}
	} else if b.Since.IsZero() || move.Kind == balance.Replica && b.Due.Kind == balance.Leader {
		b.Since = now
	}
	b.Due, b.checkedAt = move, now
}

// automaticRound returns a hypothetical round that the master starts at now. Its Reason is never
// shown: any non-empty text makes BalanceRound.Automatic true.
func automaticRound(now time.Time) meta.BalanceRound {
	return meta.BalanceRound{Since: now, Reason: "automatic"}
}

// evacuating reports whether a replica on a dnode that is being dropped is being replaced.
func (f *Facts) evacuating(now time.Time, v *meta.View) bool {
	return slices.ContainsFunc(v.Groups, func(g meta.Group) bool {
		joining := func(m meta.Member) bool { return m.Joining && !m.Witness && !m.Learner }
		if !slices.ContainsFunc(g.Members, joining) || !needsEvacuation(v, g) {
			return false
		}
		_, _, led := f.leader(now, v, g)
		return led
	})
}
