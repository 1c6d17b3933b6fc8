package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file calls each group's StateMachine (a vnode or the mnode) on worker goroutines, so that a
// slow Apply does not block Raft. "The machine" is something else: core.Machine, the Raft logic in
// the goroutine of Host.Run. Its effects tell a worker to Apply entries, or to Capture or Install a
// snapshot. A group always uses the same worker, so its effects run in order. One further goroutine
// checkpoints all groups. Both report back through Host.inbox, the machine's event queue.
//
// The file also tracks the proposals and reads that wait for an entry to be applied. The worker
// answers them after each batch.

// replica holds a group's state machine on this host and the callers that wait for it.
type replica struct {
	group    id.Group
	sm       StateMachine
	attached id.Index // sm.Applied() when the replica was attached
	// busy is held for reading during Apply, Checkpoint, Snapshot and the use of an
	// IncomingSnapshot, and for writing during Install and Close. Lock order: busy, then mu.
	busy sync.RWMutex

	mu struct {
		sync.Mutex
		applied   id.Index                      // last index that the worker has applied; zero before its first batch
		proposals map[id.Index]proposal         // callers that wait for the result of their own entry
		readers   []reader                      // callers that wait until an index is applied
		outgoing  map[id.UUID]*outgoingSnapshot // open snapshots, by receiving host
		stopFetch context.CancelCauseFunc       // cancels the running Fetch; may be nil
		ended     bool                          // closed, or Apply failed; nothing more is applied
	}
	checkpointed id.Index // entries up to here need no further checkpoint; owned by Host.runCheckpoints
	retained     id.Index // sm pins the log after this index, as last reported; owned by the worker
}

// proposal is a caller that waits for its entry to be applied.
type proposal struct {
	term id.Term
	out  chan<- outcome // buffered; receives exactly one outcome
}

// outcome is the response to a blocking request.
type outcome struct {
	result any
	err    error
}

// reader is a caller that waits until index is applied.
type reader struct {
	index id.Index
	out   chan<- outcome
}

func newReplica(g id.Group, sm StateMachine) *replica {
	r := &replica{group: g, sm: sm, attached: sm.Applied(), retained: retainedBy(sm)}
	r.mu.proposals, r.mu.outgoing = map[id.Index]proposal{}, map[id.UUID]*outgoingSnapshot{}
	return r
}

// expect registers out to receive the result of the entry at index.
func (r *replica) expect(index id.Index, term id.Term, out chan<- outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.mu.ended:
		out <- outcome{err: ErrUnknownOutcome}
	case index <= r.mu.applied: // a membership change that was already in effect
		out <- outcome{}
	case r.mu.proposals[index].term == term: // the same, but the worker has yet to answer the entry's proposer
		r.mu.readers = append(r.mu.readers, reader{index: index, out: out})
	default:
		r.mu.proposals[index] = proposal{term: term, out: out}
	}
}

// expectApplied registers out to be notified when index is applied.
func (r *replica) expectApplied(index id.Index, out chan<- outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.mu.ended:
		out <- outcome{err: core.ErrStopped}
	case index <= r.mu.applied:
		out <- outcome{}
	default:
		r.mu.readers = append(r.mu.readers, reader{index: index, out: out})
	}
}

// advanceApplied advances the applied index to last and responds to the callers that waited for it.
//
// entries holds only the entries with data, and results has one element for each. A proposal whose
// index was applied with another term was overwritten by a later leader, and fails with ErrLost. A
// membership change is not in entries, and succeeds without a result.
func (r *replica) advanceApplied(entries []Entry, results []any, last id.Index) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for i, e := range entries {
		p, ok := r.mu.proposals[e.Index]
		if !ok {
			continue
		}
		delete(r.mu.proposals, e.Index)
		if p.term == e.Term {
			p.out <- outcome{result: results[i]}
		} else {
			p.out <- outcome{err: ErrLost}
		}
	}

	if len(entries) < int(last-r.mu.applied) { // some entries had no data for sm
		for index, p := range r.mu.proposals {
			if index <= last {
				delete(r.mu.proposals, index)
				p.out <- outcome{}
			}
		}
	}

	r.mu.applied = last
	r.mu.readers = slices.DeleteFunc(r.mu.readers, func(w reader) bool {
		if w.index <= last {
			w.out <- outcome{}
		}
		return w.index <= last
	})
}

// failProposals fails all pending proposals with ErrUnknownOutcome.
func (r *replica) failProposals() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for index, p := range r.mu.proposals {
		delete(r.mu.proposals, index)
		p.out <- outcome{err: ErrUnknownOutcome}
	}
}

// end stops further applies, snapshot transfers and reads, and fails all waiting callers. It does
// not wait for running operations.
func (r *replica) end() {
	r.mu.Lock()
	r.mu.ended = true
	if r.mu.stopFetch != nil {
		r.mu.stopFetch(core.ErrStopped)
	}
	readers := r.mu.readers
	r.mu.readers = nil
	r.mu.Unlock()

	r.failProposals()
	for _, w := range readers {
		w.out <- outcome{err: core.ErrStopped}
	}
}

// close ends the replica and closes its snapshots and its state machine.
func (r *replica) close(log *slog.Logger) {
	r.end()
	for _, s := range r.outgoingSnapshots() {
		if err := s.close(); err != nil {
			log.Error("snapshot did not close cleanly", "group", r.group, "err", err)
		}
	}

	r.busy.Lock() // wait for running calls into sm
	defer r.busy.Unlock()
	if err := r.sm.Close(); err != nil {
		log.Error("state machine did not close cleanly", "group", r.group, "err", err)
	}
}

func (r *replica) hasEnded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.ended
}

// worker calls the state machines of a subset of the groups. Its queue is bounded by core's limit
// on concurrent snapshots (maxPins) and by the Raft library, which hands out at most
// 8 MiB of unapplied entries per group.
type worker struct {
	host *Host
	mu   struct {
		sync.Mutex
		jobs []any // core.Apply, core.Capture, core.Install or flushJob
	}
	ready loop.Waker // signals new jobs or shutdown
}

// flushJob is closed when a worker has finished all earlier jobs.
type flushJob chan struct{}

func newWorker(h *Host) *worker { return &worker{host: h, ready: loop.NewWaker()} }

func (w *worker) add(e any) {
	w.mu.Lock()
	w.mu.jobs = append(w.mu.jobs, e)
	w.mu.Unlock()
	w.ready.Wake()
}

func (w *worker) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.ready:
		}

		w.mu.Lock()
		jobs := w.mu.jobs
		w.mu.jobs = nil
		w.mu.Unlock()

		for _, e := range jobs {
			switch e := e.(type) {
			case core.Apply:
				w.apply(e)
			case core.Capture:
				w.capture(e)
			case core.Install:
				w.install(e)
			case flushJob:
				close(e)
			}
		}
	}
}

// apply applies one batch. It skips a group whose state machine is closed, and one that failed to
// apply an earlier batch, because its state would have a hole.
func (w *worker) apply(a core.Apply) {
	r := w.host.replica(a.Group)
	if r == nil {
		return
	}

	// Hold busy until the result is in the inbox. Otherwise the result could be attributed to a
	// later replica of the same group.
	r.busy.RLock()
	defer r.busy.RUnlock()
	if r.hasEnded() {
		return
	}

	results, err := r.apply(a.Entries)
	if err != nil {
		w.host.inbox.put(core.Failed{Group: a.Group, Err: err})
		r.end()
		return
	}

	w.reportApplied(r, a.Index)
	r.advanceApplied(a.Entries, results, a.Index)
}

// apply calls the state machine. The caller holds busy.
func (r *replica) apply(entries []Entry) (results []any, err error) {
	if len(entries) == 0 {
		return nil, nil
	}

	defer func() {
		if p := recover(); p != nil { // one faulty group must not crash the host (R5)
			err = fmt.Errorf("state machine: broken invariant: %v", p)
		}
	}()

	results, err = r.sm.Apply(entries)
	if err == nil && len(results) != len(entries) {
		err = fmt.Errorf("state machine returned %d results for %d entries", len(results), len(entries))
	}
	return results, err
}

// checkpointInterval is the interval between checkpoints, which limits replay after a power failure.
// lowDiskCheckpointInterval applies while disk space is low, so that the WAL is truncated sooner.
const (
	checkpointInterval        = 5 * time.Second
	lowDiskCheckpointInterval = 500 * time.Millisecond
)

// runCheckpoints periodically checkpoints all groups, one at a time, until ctx ends.
func (h *Host) runCheckpoints(ctx context.Context) {
	var waited time.Duration
	for range loop.Every(ctx, lowDiskCheckpointInterval) {
		waited += lowDiskCheckpointInterval
		if waited < checkpointInterval && !h.lowOnDisk.Load() {
			continue
		}
		waited = 0
		for _, r := range h.allReplicas() {
			h.checkpoint(ctx, r)
		}
	}
}

// checkpoint asks r's state machine for a checkpoint if entries were applied since the last one,
// and records it durably in the WAL.
func (h *Host) checkpoint(ctx context.Context, r *replica) {
	r.busy.RLock()
	defer r.busy.RUnlock()

	r.mu.Lock()
	applied := r.mu.applied
	idle := r.mu.ended || applied <= r.checkpointed
	r.mu.Unlock()
	if idle || ctx.Err() != nil {
		return
	}

	// smApplied may be below applied: the state machine does not see elections or membership
	// changes.
	smApplied := r.sm.Applied()
	index, err := r.sm.Checkpoint(ctx)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, core.ErrDiskFull): // the WAL keeps the entries; retry in the next round
	case err != nil:
		h.inbox.put(core.Failed{Group: r.group, Err: fmt.Errorf("checkpoint: %w", err)})
	case index <= r.checkpointed && index < smApplied: // no checkpoint is due yet
	case h.do(ctx, core.Checkpointed{Group: r.group, Index: index}) == nil:
		r.checkpointed = index
		if index >= smApplied { // the entries between index and applied carry no data
			r.checkpointed = max(index, applied)
		}
	}
}

// checkpointAtStop flushes the state machines and appends their checkpoints to the WAL, so that the next start
// depends on none of their entries. The loop and the workers have ended, so all other effects are dropped.
func (h *Host) checkpointAtStop(ctx context.Context) {
	var events []core.Event
	for _, r := range h.allReplicas() {
		sm, ok := r.sm.(Flusher)
		if !ok || r.hasEnded() || sm.Flush(ctx) != nil { // Close tries again, and reports the error
			continue
		}
		if index, err := r.sm.Checkpoint(ctx); err == nil {
			events = append(events, core.Checkpointed{Group: r.group, Index: index})
		}
	}

	for _, e := range h.machine.Step(time.Since(h.start), events) {
		if w, ok := e.(core.Write); ok {
			h.wal.Append(w.Seq, w.Ops)
		}
	}
}
