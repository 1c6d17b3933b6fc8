package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

// replica is the state machine of one group on one host, with its apply worker. Like the real
// store, it keeps at least its last checkpoint across a crash, and possibly more. Replayed entries
// must be identical to the original ones.
type replica struct {
	group          *group
	host           *host
	id             id.Replica
	applied        id.Index      // everything up to here is in the state
	durable        id.Index      // index of the last checkpoint
	leads          bool          // as last reported by the machine
	queue          []core.Effect // Apply, Capture and Install, in order
	busy           bool
	dispatched     id.Index // index of the last queued Apply or Install
	noApplyYet     bool     // nothing was dispatched in this incarnation
	done           id.Index // the last finished Apply or Install; zero if none in this incarnation
	saved          id.Index // nothing up to here needs another checkpoint
	prevDispatched id.Index // the highest dispatched of earlier incarnations
	pending        map[id.Index]*request
	answers        map[id.Replica]answer
	idleTerm       id.Term // the term in which the arbitrator has been idle since an earlier step

	prevIdleTerm id.Term // idleTerm before this step

	state          state
	openedAt       id.Index // the last entry in the state when it was opened
	openedComplete bool     // no entry before openedAt was missing
	replayed       id.Index // the last entry with data executed since it was opened, or zero
	dedup          *dedup.Window[statementID, outcome]
	evictBefore    id.Index // state.dedupFrom at the last checkpoint of this incarnation
	clock          hlc.Clock
	durableState   state
	recent         []effect                    // since the checkpoint
	snapshots      map[id.Index]storedSnapshot // received and durable; at most one
	obsoleteUpTo   id.Index                    // snapshots up to this index are obsolete
	fetching       *fetch                      // the most recent transfer
	captures       map[id.UUID]*snapshotSource // by the host that reads them
	pendingReads   []pendingRead
}

func (h *host) newReplica(g *group, r id.Replica) *replica {
	x := &replica{group: g, host: h, id: r, applied: 1, durable: 1, dispatched: 1, noApplyYet: true, pending: map[id.Index]*request{}, answers: map[id.Replica]answer{}, snapshots: map[id.Index]storedSnapshot{}, captures: map[id.UUID]*snapshotSource{}}
	x.durableState.newest = 1
	x.reopen()
	h.replicas[g.id] = x
	g.checkpointLater(x)
	return x
}

// restart reopens the state machine after a crash.
func (r *replica) restart(checkpoint id.Index) {
	r.selectState(checkpoint)
	if log := r.host.store.written[r.group.id]; log != nil && r.durable > log.last().Index {
		r.host.cluster.fail("I2", "%s: the state of group %d is of entry %d, its log ends at %d", r.host.name, r.group.id, r.durable, log.last().Index)
	}
	r.applied = r.durable
	r.prevDispatched = max(r.prevDispatched, r.dispatched)
	r.dispatched = r.durable
	r.noApplyYet = true
	r.queue, r.busy, r.leads, r.idleTerm = nil, false, false, 0
	r.done, r.saved = 0, 0
	r.pending, r.answers = map[id.Index]*request{}, map[id.Replica]answer{}
	r.clock, r.pendingReads = hlc.Clock{}, nil
	r.reopen()
	r.group.checkpointLater(r)
}

func (g *group) checkpointLater(r *replica) {
	r.host.later(r.host.cluster.between(300*time.Millisecond, 2*time.Second), func() {
		if r.done > r.saved && !r.host.paused {
			r.saved = r.done
			r.checkpoint()
			r.host.post(core.Checkpointed{Group: g.id, Index: r.durable})
		}
		g.checkpointLater(r)
	})
}

// enqueue queues an effect for the apply worker.
func (r *replica) enqueue(e core.Effect) {
	switch e := e.(type) {
	case core.Apply:
		r.group.checkApply(r, e)
		r.dispatched = e.Index
	case core.Install:
		r.dispatched, r.noApplyYet = e.Index, false
	}
	r.queue = append(r.queue, e)
	if !r.busy {
		r.busy = true
		r.work()
	}
}

func (r *replica) work() {
	h := r.host
	took := h.cluster.between(10*time.Microsecond, 150*time.Microsecond)
	if _, install := r.queue[0].(core.Install); install && h.cluster.chance(0.5) {
		took += h.cluster.between(0, time.Second) // the time to close one store and open another
	}
	if _, install := r.queue[0].(core.Install); install {
		took += h.installTime
	}
	took = max(took, h.appliesFrom-h.cluster.now)
	h.later(took, func() {
		if h.paused {
			r.work()
			return
		}
		next := r.queue[0]
		r.queue = r.queue[1:]
		switch e := next.(type) {
		case core.Apply:
			r.apply(e)
			r.reportApplied(e.Index)
		case core.Capture:
			r.capture(e)
		case core.Install:
			r.install(e)
			r.reportApplied(e.Index)
		}
		r.serveReads()
		if r.busy = len(r.queue) > 0; r.busy {
			r.work()
		}
	})
}

// reportApplied reports to the machine that entries up to i are applied.
func (r *replica) reportApplied(i id.Index) {
	r.done = i
	r.retain(max(i, r.openedAt))
	r.host.post(core.Applied{Group: r.group.id, Index: i})
}

// apply executes committed entries and answers the requests that wait for them.
func (r *replica) apply(e core.Apply) {
	before := r.applied
	r.applied = max(r.applied, e.Index)
	for _, x := range e.Entries {
		result := r.run(x)
		if q := r.pending[x.Index]; q != nil {
			delete(r.pending, x.Index)
			if x.Term == q.term && r.host.placement.DegradeAfter[r.group.id] != 0 {
				r.group.checkAck(r, x, before)
				r.host.confirmCopies(q, result.previous)
				continue
			}
			r.group.recordOutcome(r, q, x, before)
			if q.answer != nil {
				q.answer(x.Term == q.term, result.previous)
			}
		}
	}
	for i, q := range r.pending {
		if i <= e.Index { // an entry without data took its place
			delete(r.pending, i)
			q.lost()
		}
	}
}
