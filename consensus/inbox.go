package consensus

import (
	"sync"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file has the queue through which all other goroutines reach core.Machine. Any goroutine may
// add events under inbox.mu. Only the goroutine of Host.Run takes them, all at once for one step.

// inbox queues events for the machine. Proposals and reads that arrive during a step are batched,
// so that a busy group costs one pass.
//
// putFrame blocks while maxFrames frames are queued. Proposals are bounded by maxProposals and
// by the machine (ErrBusy). All other events are bounded by the host's own operations in flight.
type inbox struct {
	ready loop.Waker // signals queued events

	mu struct {
		sync.Mutex
		events    []core.Event
		proposals map[id.Group]int // index in events of each group's Propose
		after     []chan struct{}  // the done channels of putThen
		frames    int              // number of queued network frames
		waiting   int              // number of queued proposals
		closed    bool
	}
	notFull *sync.Cond // frames < maxFrames, or closed
}

const (
	maxFrames    = 1024
	maxProposals = 1 << 16
)

func (b *inbox) init() {
	b.ready = loop.NewWaker()
	b.mu.proposals = map[id.Group]int{}
	b.notFull = sync.NewCond(&b.mu.Mutex)
}

// put adds an event without blocking. It returns false if the inbox is closed.
func (b *inbox) put(e core.Event) bool { return b.putThen(e, nil) }

// putThen is like put, but done is closed once the event has been handled and its writes are
// durable.
func (b *inbox) putThen(e core.Event, done chan struct{}) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.closed {
		return false
	}

	b.mu.events = append(b.mu.events, e)
	if done != nil {
		b.mu.after = append(b.mu.after, done)
	}
	b.ready.Wake()
	return true
}

// putFrame adds a received frame. It blocks while maxFrames frames are queued.
func (b *inbox) putFrame(e core.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.mu.frames >= maxFrames && !b.mu.closed {
		b.notFull.Wait()
	}
	if b.mu.closed {
		return
	}

	b.mu.frames++
	b.mu.events = append(b.mu.events, e)
	b.ready.Wake()
}

// propose adds a proposal to the group's batch.
func (b *inbox) propose(g id.Group, term id.Term, ticket uint64, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.mu.closed:
		return core.ErrStopped
	case b.mu.waiting >= maxProposals:
		return core.ErrBusy
	}

	b.mu.waiting++
	at, ok := b.mu.proposals[g]
	if !ok || b.mu.events[at].(*core.Propose).Term != term {
		at = len(b.mu.events)
		b.mu.proposals[g] = at
		b.mu.events = append(b.mu.events, &core.Propose{Group: g, Term: term})
	}

	p := b.mu.events[at].(*core.Propose)
	p.Tickets = append(p.Tickets, ticket)
	p.Data = append(p.Data, data)
	b.ready.Wake()
	return nil
}

// take empties the inbox and returns the events and the done channels of putThen.
func (b *inbox) take() ([]core.Event, []chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	events, after := b.mu.events, b.mu.after
	b.mu.events, b.mu.after = nil, nil
	b.mu.frames, b.mu.waiting = 0, 0
	clear(b.mu.proposals)
	b.notFull.Broadcast()

	for i, e := range events {
		if p, ok := e.(*core.Propose); ok {
			events[i] = *p
		}
	}
	return events, after
}

// close rejects further events and wakes the callers blocked in putFrame.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closed = true
	b.notFull.Broadcast()
}
