package core

import "time"

// This file decides when a group's arbitrator takes part in commits; feed.go sends it the log
// positions. The state is part of the group's leadership, so it lasts for one term and only
// Machine.Step uses it. A data quorum is a majority of all voters that does not count the
// arbitrator. Rules such as R16 are in docs/internals/quorum.md.

// engagement decides whether the leader sends new log positions to the arbitrator.
//
// While the data replicas form a quorum by themselves, the arbitrator is idle: the leader withholds
// its messages, which Raft cannot distinguish from a slow network. When that quorum is lost, or
// responds without committing (a hung disk), every commit needs the arbitrator and it is engaged
// (R16). It becomes idle again only when the data quorum has every entry that was sent to the
// arbitrator, so that each replica of that quorum can win its vote (R17, I7).
//
//	                          elected
//	                             │
//	     quorum has all          │       stayed healthy
//	     that was sent           ▼       and kept up
//	idle ◀────────────────── releasing ◀─────────────────── engaged
//	  │  ──────────────────▶           ───────────────────▶    ▲
//	  │  membership change              quorum lost,           │
//	  │                                 or stalled             │
//	  └────────────────────────────────────────────────────────┘
//	                   quorum lost, or stalled
//
// A new leader starts in releasing, not idle. It has no record of the positions that earlier
// leaders sent; they are only known not to exceed its own log (R14).
//
// engagement is a pure value: it reads no clock and sends nothing. The machine calls step on every tick
// and after any progress.
type engagement struct {
	state ArbitratorState
	since time.Duration // when state was entered
	// healthyFrom is the start of the current period in which the data quorum has
	// responded and kept up. It is negative if the quorum is unhealthy.
	healthyFrom time.Duration
	// healthyFor is the healthy time required before the arbitrator is released. It doubles
	// with every engagement within flapWindow of the previous one, up to maxHealthyFor (R18).
	healthyFor time.Duration
	engagedAt  time.Duration // last engagement; negative before the first
}

const (
	flapWindow    = 10 * time.Minute // R18
	maxHealthyFor = 2 * time.Second  // R18
)

// quorumView is the input of engagement.step: the leader's current view of its data replicas.
type quorumView struct {
	now time.Duration
	// answering is true if the responsive data voters form a quorum in each half of the
	// configuration (R15, R16).
	answering bool
	// stalled is true if an entry has been durable here but uncommitted for longer than
	// Config.StallAfter (R16).
	stalled bool
	// keepsUp is true if such a quorum lags so little that waiting for it would not count as a stall
	// (R17). Under steady writes, a follower that is slower than the arbitrator always lags a little.
	keepsUp bool
	// hasAllFed is true if such a quorum has all committed entries, and those include all entries
	// ever sent to the arbitrator (R17).
	hasAllFed bool
	// deferred is true if the arbitrator must not be engaged yet, because the mnode's election has
	// yet to decide which of two sites continues (awaitsMnode). It waits in releasing instead,
	// because idle would report the group as in sync (I7, and S2 in docs/internals/sites.md).
	deferred bool
}

// recheck moves an idle arbitrator to releasing, and reports whether it was idle. It is called after
// a membership change, because a new data voter may lack entries that were sent to the arbitrator.
func (e *engagement) recheck(now time.Duration) bool {
	if e.state != ArbitratorIdle {
		return false
	}
	e.state, e.since = ArbitratorReleasing, now
	return true
}

// newEngagement returns the initial state of a leader elected at now.
func newEngagement(conf Config, now time.Duration) engagement {
	return engagement{state: ArbitratorReleasing, since: now, healthyFrom: -1, healthyFor: conf.HealthyFor, engagedAt: -1}
}

// step updates the state from s and returns the new state.
func (e *engagement) step(conf Config, s quorumView) ArbitratorState {
	switch {
	case !s.keepsUp || s.stalled:
		e.healthyFrom = -1
	case e.healthyFrom < 0:
		e.healthyFrom = s.now
	}

	next := e.state
	switch {
	case !s.answering || s.stalled:
		next = ArbitratorEngaged
	case e.state == ArbitratorEngaged:
		healthy := e.healthyFrom >= 0 && s.now-e.healthyFrom >= e.healthyFor
		if healthy && s.now-e.since >= conf.MinEngaged {
			next = ArbitratorReleasing
		}
	case e.state == ArbitratorReleasing && s.hasAllFed:
		next = ArbitratorIdle
	}

	if s.deferred && next == ArbitratorEngaged && e.state != ArbitratorEngaged {
		next = ArbitratorReleasing
	}

	if next == e.state {
		return next
	}

	if e.state == ArbitratorIdle { // a failed release does not count as a new engagement
		if e.engagedAt >= 0 && s.now-e.engagedAt < flapWindow {
			e.healthyFor = min(2*e.healthyFor, maxHealthyFor)
		} else {
			e.healthyFor = conf.HealthyFor
		}
		e.engagedAt = s.now
	}

	e.state, e.since = next, s.now
	return next
}
