package main

import (
	"errors"
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file simulates snapshot transfers (R3). A host requests the state of a group from another,
// reads it chunk by chunk, and makes it durable before it notifies its machine.

const (
	chunkTimeout       = 500 * time.Millisecond // longest wait for one chunk
	captureIdleTimeout = 2 * time.Second        // how long a capture stays open after its last read
)

// snapshotSource is a snapshot that a host has opened for another host to read.
type snapshotSource struct {
	replica     *replica
	incarnation uint64
	by          id.UUID
	image       core.SnapshotMeta
	state       state
	readAt      time.Duration
	closed      bool
}

// storedSnapshot is a received snapshot that is complete and durable.
type storedSnapshot struct {
	image core.SnapshotMeta
	state state
}

// fetch is a snapshot transfer in progress.
type fetch struct {
	to          *replica
	incarnation uint64
	order       core.Fetch
	from        *host
	chunksLeft  int
	lastReply   time.Duration
	source      *snapshotSource
	ended       bool
}

var (
	errConnLost         = errors.New("connection lost")
	errSnapshotClosed   = errors.New("the source has closed the snapshot")
	errSnapshotObsolete = errors.New("the log has advanced past the snapshot")
)

// fetch starts a snapshot transfer.
func (h *host) fetch(e core.Fetch) {
	f := &fetch{to: h.replicas[e.Group], incarnation: h.incarnation, order: e, chunksLeft: 1 + h.cluster.pick(12), lastReply: h.cluster.now}
	if b := h.cluster.net.locate(&h.box, e.From); b != nil {
		f.from = h.cluster.hostAt(b)
	}
	if f.from == nil || f.to == nil {
		h.cluster.fail("face", "%s: fetch of group %d from unknown directory %s", h.name, e.Group, e.From)
	}
	if was := f.to.fetching; was != nil && was.incarnation == h.incarnation && !was.ended {
		h.cluster.fail("R3", "%s: two concurrent snapshot fetches for group %d", h.name, e.Group)
	}
	f.to.fetching = f
	for _, c := range f.to.snapshots {
		if c.image.Index > e.Above && c.image.Index >= e.LogStart {
			f.end(c.image, nil)
			return
		}
	}
	h.cluster.snapshotsStarted++
	f.watch()
	f.call(func() { f.from.requestSnapshot(f) })
}

// call sends a request to the source host.
func (f *fetch) call(do func()) {
	h := f.to.host
	h.cluster.net.send(&h.box, &f.from.box, peer.Bulk, do)
}

// reply sends a response from the source host.
func (f *fetch) reply(do func()) {
	h := f.to.host
	h.cluster.net.send(&f.from.box, &h.box, peer.Bulk, func() {
		if h.incarnation == f.incarnation && !f.ended && !h.paused {
			f.lastReply = h.cluster.now
			do()
		}
	})
}

// watch fails the transfer if no response arrives for chunkTimeout.
func (f *fetch) watch() {
	h := f.to.host
	h.later(20*time.Millisecond, func() {
		switch {
		case f.ended:
		case h.cluster.now-f.lastReply > chunkTimeout && !h.paused:
			f.end(core.SnapshotMeta{}, errConnLost)
		default:
			f.watch()
		}
	})
}

// end reports the result to the machine. Later calls do nothing.
func (f *fetch) end(image core.SnapshotMeta, err error) {
	if f.ended {
		return
	}
	f.ended = true
	f.to.host.post(core.Fetched{Group: f.order.Group, Attempt: f.order.Attempt, Meta: image, Err: err, Disconnected: errors.Is(err, errConnLost)})
}

// requestSnapshot passes the request to the machine of the source host.
func (h *host) requestSnapshot(f *fetch) {
	r := h.replicas[f.order.Group]
	if h.paused || r == nil {
		return
	}
	q := h.cluster.newRequest(h, r.group)
	q.onDone = func(err error) {
		if err != nil {
			f.reply(func() { f.end(core.SnapshotMeta{}, err) })
		}
	}
	q.fetch = f
	h.post(core.RequestSnapshot{Group: f.order.Group, For: f.to.host.uuid, Above: f.order.Above, Ticket: q.ticket})
}

// capture opens a snapshot for the requesting host. It runs in order on the apply worker.
func (r *replica) capture(e core.Capture) {
	r.host.resolveTicket(e.Ticket, func(q *request) {
		if r.applied < e.Meta.Index {
			r.host.cluster.fail("face", "%s: snapshot of group %d for entry %d is captured at %d", r.host.name, r.group.id, e.Meta.Index, r.applied)
		}
		if !r.replayComplete() {
			r.host.cluster.fail("R3", "%s: snapshot of group %d is requested at %d, before replay has reached %d, the last entry in the state at startup", r.host.name, r.group.id, r.replayed, r.openedAt)
		}
		if r.state.newest > e.Meta.Index {
			r.host.cluster.fail("R3", "%s: snapshot of group %d is labelled with entry %d but contains entry %d", r.host.name, r.group.id, e.Meta.Index, r.state.newest)
		}
		c := &snapshotSource{replica: r, incarnation: r.host.incarnation, by: e.For, image: e.Meta, state: r.state.clone(), readAt: r.host.cluster.now}
		c.closeLater()
		r.captures[e.For] = c
		f := q.fetch
		f.reply(func() {
			if !f.to.receive(c.image.Index) {
				f.end(core.SnapshotMeta{}, errSnapshotObsolete)
				return
			}
			f.source = c
			f.to.host.post(core.Opened{Group: f.order.Group, Attempt: f.order.Attempt, Index: c.image.Index})
			f.next()
		})
	})
}

// closeLater closes the capture once it is idle, which releases the log after it.
func (c *snapshotSource) closeLater() {
	h := c.replica.host
	h.later(captureIdleTimeout/4, func() {
		if h.cluster.now-c.readAt < captureIdleTimeout {
			c.closeLater()
			return
		}
		c.closed = true
		h.post(core.Release{Group: c.replica.group.id, For: c.by, Index: c.image.Index})
	})
}

// next requests the next chunk, or finishes the transfer.
func (f *fetch) next() {
	h := f.to.host
	if f.chunksLeft == 0 {
		f.finish()
		return
	}
	h.later(h.cluster.between(h.cluster.maxChunkDelay/15, h.cluster.maxChunkDelay), func() {
		if f.ended {
			return
		}
		f.call(func() {
			c := f.source
			if f.from.paused || f.from.incarnation != c.incarnation {
				return
			}
			if c.closed {
				f.reply(func() { f.end(core.SnapshotMeta{}, errSnapshotClosed) })
				return
			}
			c.readAt = h.cluster.now
			f.reply(func() {
				f.chunksLeft--
				f.next()
			})
		})
	})
}

// finish makes the snapshot durable next to the current state, then notifies the machine.
func (f *fetch) finish() {
	h := f.to.host
	h.later(h.store.slow+h.cluster.between(100*time.Microsecond, 5*time.Millisecond), func() {
		if f.ended {
			return
		}
		if h.paused {
			f.finish()
			return
		}
		image, state := f.source.image, f.source.state.clone()
		if image.Index <= f.to.obsoleteUpTo {
			f.end(core.SnapshotMeta{}, errSnapshotObsolete)
			return
		}
		state.newest = image.Index // entries without data may stand before it
		f.to.snapshots[image.Index] = storedSnapshot{image, state}
		f.end(image, nil)
	})
}

// receive prepares for a snapshot at index i, and returns false if that is already obsolete. It
// discards any stored snapshot: that one went unused, and the log will never refer to it.
func (r *replica) receive(i id.Index) bool {
	if i <= r.obsoleteUpTo {
		return false
	}
	clear(r.snapshots)
	return true
}

// discardSnapshots removes the snapshots that a checkpoint at entry i makes obsolete.
func (r *replica) discardSnapshots(i id.Index) {
	r.obsoleteUpTo = max(r.obsoleteUpTo, i)
	maps.DeleteFunc(r.snapshots, func(at id.Index, _ storedSnapshot) bool { return at <= i })
}

// install replaces the state with a stored snapshot.
func (r *replica) install(e core.Install) {
	snapshot, ok := r.snapshots[e.Index]
	if !ok {
		r.host.cluster.fail("R3", "%s installs a snapshot of group %d at entry %d that it does not have", r.host.name, r.group.id, e.Index)
	}
	r.applied = e.Index
	r.durable, r.durableState, r.recent = e.Index, snapshot.state.clone(), nil
	r.load()
	r.opened()
	r.discardSnapshots(e.Index)
	r.host.cluster.snapshotsInstalled++
	for i, q := range r.pending {
		if i <= e.Index { // this replica cannot know the outcome
			delete(r.pending, i)
			q.lost()
		}
	}
}

// selectState runs when a state machine is opened. The log's checkpoint determines whether a
// stored snapshot replaces the state.
func (r *replica) selectState(checkpoint id.Index) {
	if snapshot, ok := r.snapshots[checkpoint]; ok {
		r.durable, r.durableState, r.recent = checkpoint, snapshot.state.clone(), nil
	}
	r.obsoleteUpTo = 0
	r.discardSnapshots(checkpoint)
}
