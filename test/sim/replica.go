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
	group   *group
	host    *host
	id      id.Replica
	applied id.Index      // everything up to here is in the state
	durable id.Index      // index of the last checkpoint
	leads   bool          // as last reported by the machine
	queue   []core.Effect // Apply, Capture and Install, in order
	busy    bool
	handed  id.Index // index of the last queued Apply or Install
	first   bool     // nothing was dispatched in this incarnation
	done    id.Index // the last finished Apply or Install; zero if none in this incarnation
	saved   id.Index // nothing up to here needs another checkpoint
	reached id.Index // the highest dispatched of earlier incarnations
	pending map[id.Index]*request
	answers map[id.Replica]answer
	shutIn  id.Term // the term in which the arbitrator has been idle since an earlier step

	wasShutIn id.Term // idleTerm before this step

	state        state
	holds        id.Index // the last entry in the state when it was opened
	whole        bool     // no entry before openedAt was missing
	replayed     id.Index // the last entry with data executed since it was opened, or zero
	dedup        *dedup.Window[statementID, outcome]
	forgettable  id.Index // state.dedupFrom at the last checkpoint of this incarnation
	clock        hlc.Clock
	durableState state
	recent       []effect              // since the checkpoint
	copies       map[id.Index]finished // received and durable; at most one
	overtaken    id.Index              // snapshots up to this index are obsolete
	fetching     *fetch                // the most recent transfer
	read         map[id.UUID]*captured // by the host that reads them
	readings     []reading
}

func (h *host) newReplica(g *group, r id.Replica) *replica {
	x := &replica{group: g, host: h, id: r, applied: 1, durable: 1, handed: 1, first: true, pending: map[id.Index]*request{}, answers: map[id.Replica]answer{}, copies: map[id.Index]finished{}, read: map[id.UUID]*captured{}}
	x.durableState.newest = 1
	x.reopen()
	h.replicas[g.id] = x
	g.checkpointLater(x)
	return x
}

// restart reopens the state machine after a crash.
func (r *replica) restart(checkpoint id.Index) {
	r.choose(checkpoint)
	if log := r.host.store.written[r.group.id]; log != nil && r.durable > log.last().Index {
		r.host.cluster.fail("I2", "%s: the state of group %d is of entry %d, its log ends at %d", r.host.name, r.group.id, r.durable, log.last().Index)
	}
	r.applied = r.durable
	r.reached = max(r.reached, r.handed)
	r.handed = r.durable
	r.first = true
	r.queue, r.busy, r.leads, r.shutIn = nil, false, false, 0
	r.done, r.saved = 0, 0
	r.pending, r.answers = map[id.Index]*request{}, map[id.Replica]answer{}
	r.clock, r.readings = hlc.Clock{}, nil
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
func (r *replica) take(e core.Effect) {
	switch e := e.(type) {
	case core.Apply:
		r.group.checkApply(r, e)
		r.handed = e.Index
	case core.Install:
		r.handed, r.first = e.Index, false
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
			r.finished(e.Index)
		case core.Capture:
			r.capture(e)
		case core.Install:
			r.install(e)
			r.finished(e.Index)
		}
		r.serveReads()
		if r.busy = len(r.queue) > 0; r.busy {
			r.work()
		}
	})
}

// reportApplied reports to the machine that entries up to i are applied.
func (r *replica) finished(i id.Index) {
	r.done = i
	r.retain(max(i, r.holds))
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
			r.group.outcome(r, q, x, before)
			if q.answer != nil {
				q.answer(x.Term == q.term, result.was)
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
