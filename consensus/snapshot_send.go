package consensus

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the sending side of a snapshot transfer; snapshot_receive.go is the receiving side. The
// receiver calls copy.open, then copy.read until the end, and then copy.digest. The handlers run on
// the transport's goroutines, but the group's worker opens the snapshot, between two applied
// batches. A replica has at most one open snapshot per receiver, registered under replica.mu. The
// encoding of the three calls is in snapshot_codec.go.
//
// A transfer stops in two steps. end fails its reads without blocking, so Host.Run may call it.
// close waits for a running read and frees the snapshot; closeIdleSnapshots usually calls it.

const (
	// snapshotIdleTimeout is how long an unused snapshot, and the log after it, are kept for the receiver.
	// It exceeds the receiver's backoff after a failure.
	snapshotIdleTimeout = time.Minute
	// idleCheckInterval is the interval between checks for snapshots that are idle or pin disk space.
	idleCheckInterval = time.Second
	// maxResponseBytes is the size at which a response to copy.read is cut off. Only one call is in
	// flight at a time, so it also limits the transfer per round trip.
	maxResponseBytes = 1 << 20
	// maxResponseTime also cuts off a response. An incremental snapshot may read much and yield little.
	maxResponseTime = time.Second
)

// outgoingSnapshot is a local snapshot that another host is fetching. It stays open after the last
// chunk, because the receiver can lose the data until its WAL refers to the snapshot.
//
// It ends when the receiver is replicating from the log again, opens another snapshot, or makes no
// progress for snapshotIdleTimeout. Without that limit, a receiver that lacks disk space or finds
// every snapshot damaged would pin the log until this host's disk is full.
type outgoingSnapshot struct {
	openResponse // provides snapshot (its ID), meta and bytes
	replica      *replica
	receiver     id.UUID
	base         SnapshotBase // of the request that opened it
	progress     *progress    // byte count for status output
	pinner       SpacePinner  // snap, if it can keep deleted data on disk; otherwise nil

	// sem is a cancellable lock for snap. It holds a token while snap is unused.
	sem chan struct{}

	// ---- guarded by sem ----
	snap        Snapshot  // nil once closed
	furthest    []byte    // position after the furthest chunk read
	respondedAt time.Time // when the last read ended; zero before the first
	restarted   bool      // the receiver has requested the first chunk again

	mu struct {
		sync.Mutex
		idleSince time.Time               // when the transfer last advanced
		cancel    context.CancelCauseFunc // cancels the holder of sem
		ended     error                   // why the transfer ended; nil while it may continue
	}
}

// use calls f with exclusive access to the snapshot. The context of f is cancelled when the
// transfer ends.
func (s *outgoingSnapshot) use(ctx context.Context, f func(context.Context, Snapshot) error) error {
	select {
	case <-s.sem:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { s.sem <- struct{}{} }()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mu.Lock()
	ended := s.mu.ended
	s.mu.cancel = cancel
	s.mu.Unlock()
	if ended != nil {
		return ended
	}

	return f(ctx, s.snap)
}

// resetIdleTimeout restarts the idle timeout. It does nothing once the receiver has started over, so
// repeated attempts cannot keep an old snapshot open. The caller must hold sem.
func (s *outgoingSnapshot) resetIdleTimeout() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.restarted {
		s.mu.idleSince = time.Now()
	}
}

// end fails current and future reads with cause. It does not wait for a running read.
func (s *outgoingSnapshot) end(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended = cmp.Or(s.mu.ended, cause)
	if s.mu.cancel != nil {
		s.mu.cancel(cause)
	}
}

// failed ends the transfer after a read error, unless the process ran out of file descriptors, and
// returns err. The snapshot would keep using a damaged file while the replica repairs it, so only
// a new snapshot can succeed.
func (s *outgoingSnapshot) failed(err error) error {
	if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
		s.end(err)
	}
	return err
}

// close ends the transfer and closes the snapshot.
func (s *outgoingSnapshot) close() error {
	s.end(core.ErrNoSnapshot)
	<-s.sem
	defer func() { s.sem <- struct{}{} }()

	if s.snap == nil {
		return nil
	}
	s.progress.end()
	err := s.snap.Close()
	s.snap = nil
	return err
}

// state reports whether the transfer has ended, and the time since it last advanced.
func (s *outgoingSnapshot) state() (ended bool, idle time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ended != nil, time.Since(s.mu.idleSince)
}

// Methods returns the handlers with which other hosts fetch snapshots and log entries from this
// host. The owner of the network must register them.
func (h *Host) Methods() map[string]peer.Handler {
	return map[string]peer.Handler{
		callOpenSnapshot: h.serveOpen, callReadSnapshot: h.serveRead, callDigestSnapshot: h.serveDigest, callReadLog: h.serveReadLog,
	}
}

// serveOpen opens a snapshot for from, or returns the one that it is already fetching with the same base.
func (h *Host) serveOpen(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
	o, err := decodeOpenRequest(req)
	if err != nil {
		return nil, fmt.Errorf("open snapshot: %w", err)
	}

	r := h.replica(o.group)
	if r == nil {
		return nil, core.ErrNoGroup
	}

	if s := r.outgoingFor(from); s != nil && s.meta.Index > o.above && s.base == o.base {
		if ended, _ := s.state(); !ended {
			return s.encode(), nil
		}
	}

	ticket, out := h.replies.register(r)
	if !h.inbox.put(core.RequestSnapshot{Group: o.group, For: from, Above: o.above, Base: o.base, Ticket: ticket}) {
		h.replies.take(ticket)
		return nil, core.ErrStopped
	}

	select {
	case a := <-out:
		if a.err != nil {
			return nil, a.err
		}
		return a.result.(*outgoingSnapshot).encode(), nil
	case <-ctx.Done(): // a retry finds the open snapshot
		h.replies.take(ticket)
		return nil, context.Cause(ctx)
	}
}

// capture opens a snapshot of a group and responds to the request. It runs on the group's worker.
func (w *worker) capture(c core.Capture) {
	s, err := w.open(c)
	if err != nil {
		w.host.inbox.put(core.Release{Group: c.Group, For: c.For, Index: c.Meta.Index})
		w.host.replies.refused(core.Refused{Ticket: c.Ticket, Err: err})
		return
	}
	if call, ok := w.host.replies.take(c.Ticket); ok {
		call.out <- outcome{result: s}
	}
}

// open takes a snapshot of the state machine and registers it for receiver c.For. It closes that
// receiver's previous snapshot.
func (w *worker) open(c core.Capture) (*outgoingSnapshot, error) {
	r := w.host.replica(c.Group)
	if r == nil {
		return nil, core.ErrNoGroup
	}

	r.busy.RLock()
	defer r.busy.RUnlock()

	var snap Snapshot
	err := r.guarded(func(sm Snapshotter) (err error) {
		if incremental, ok := sm.(IncrementalSnapshotter); ok {
			snap, err = incremental.SnapshotSince(c.Base)
		} else {
			snap, err = sm.Snapshot()
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open a snapshot of group %d: %w", c.Group, err)
	}

	s := &outgoingSnapshot{replica: r, receiver: c.For, base: c.Base, snap: snap, sem: make(chan struct{}, 1)}
	s.meta, s.bytes = c.Meta, snap.Bytes()
	s.pinner, _ = snap.(SpacePinner)
	rand.Read(s.snapshot[:]) // never fails (crypto/rand, Go 1.24)
	s.mu.idleSince = time.Now()
	s.progress = w.host.transfers.begin(c.Group, c.For, s.bytes)
	s.sem <- struct{}{}

	old, ok := r.addOutgoing(s)
	if !ok {
		return nil, errors.Join(core.ErrStopped, s.close())
	}
	if old != nil {
		if err := old.close(); err != nil {
			w.host.log.Error("snapshot did not close cleanly", "group", c.Group, "err", err)
		}
	}

	w.host.log.Info("snapshot upload started",
		"group", c.Group, "peer", c.For.Short(), "index", c.Meta.Index, "bytes", s.bytes, "incremental", c.Base != "")
	return s, nil
}

// lookupSnapshot decodes a request and returns the open snapshot that it refers to.
func (h *Host) lookupSnapshot(from id.UUID, req []byte) (*outgoingSnapshot, readRequest, error) {
	a, err := decodeReadRequest(req)
	if err != nil {
		return nil, a, fmt.Errorf("read snapshot: %w", err)
	}
	r := h.replica(a.group)
	if r == nil {
		return nil, a, core.ErrNoGroup
	}
	s := r.outgoingFor(from)
	if s == nil || s.snapshot != a.snapshot {
		return nil, a, core.ErrNoSnapshot
	}
	return s, a, nil
}

// serveRead returns the next chunk, and further chunks as long as the rate limit allows them
// without delay. Small responses take less CPU time and bandwidth from a concurrent write.
func (h *Host) serveRead(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
	s, a, err := h.lookupSnapshot(from, req)
	if err != nil {
		return nil, err
	}

	var p chunkList
	status, _ := h.Status(a.group)
	err = s.use(ctx, func(ctx context.Context, snap Snapshot) error {
		// A request for the first chunk after earlier reads means that the receiver started over.
		startedOver := len(a.after) == 0 && s.furthest != nil
		s.restarted = s.restarted || startedOver

		wait, began := time.Duration(0), time.Now()
		for n := 0; n < maxResponseBytes && wait <= 0; {
			advancing := bytes.Equal(a.after, s.furthest) // false if the receiver rereads chunks that it lost
			if advancing {
				s.resetIdleTimeout()
			}

			data, next, err := snap.Read(a.after)
			if errors.Is(err, io.EOF) {
				p.end = true
				break
			}
			if err != nil {
				return s.failed(fmt.Errorf("read a snapshot of group %d: %w", a.group, err))
			}

			if advancing {
				s.furthest = next
			}
			p.list = append(p.list, chunk{data: data, next: next})
			n, a.after = n+len(data), next
			s.progress.add(len(data))
			wait = h.limiter.take(len(data), profileFor(status))

			if time.Since(began) >= maxResponseTime {
				break
			}
		}

		if !s.respondedAt.IsZero() {
			wait = max(wait, h.limiter.linkPause(began.Sub(s.respondedAt)))
		}
		err := cmp.Or(loop.Pause(ctx, wait), h.lull.Yield(ctx, nil))
		s.respondedAt = time.Now()
		return err
	})
	if err != nil {
		return nil, toCallError(err)
	}

	if s.base != "" { // only then does the receiver expect compression
		return compressChunks(p.encode()), nil
	}
	return p.encode(), nil
}

// serveDigest returns the digest with which the receiver verifies its copy of the snapshot.
func (h *Host) serveDigest(ctx context.Context, from id.UUID, req []byte) (digest []byte, err error) {
	s, _, err := h.lookupSnapshot(from, req)
	if err != nil {
		return nil, err
	}
	err = s.use(ctx, func(ctx context.Context, snap Snapshot) error {
		digest, err = snap.Digest(ctx)
		s.resetIdleTimeout()
		return err
	})
	return digest, toCallError(err)
}

// dismiss ends the transfer to receiver e.For. closeIdleSnapshots closes the snapshot later.
func (h *Host) dismiss(e core.Dismiss) {
	r := h.replica(e.Group)
	if r == nil {
		return
	}
	s := r.outgoingFor(e.For)
	if s == nil || s.meta.Index != e.Index {
		return
	}

	log := h.log.With("group", e.Group, "peer", e.For.Short(), "index", e.Index)
	if e.Err != nil {
		log.Warn("snapshot upload cannot continue", "err", e.Err)
		s.end(e.Err)
		return
	}
	log.Info("snapshot upload finished", "sent_bytes", s.progress.done.Load())
	s.end(core.ErrNoSnapshot)
}

// closeIdleSnapshots periodically closes snapshots that are no longer in use, until ctx ends.
func (h *Host) closeIdleSnapshots(ctx context.Context) {
	for range loop.Every(ctx, idleCheckInterval) {
		for _, r := range h.allReplicas() {
			for _, s := range r.outgoingSnapshots() {
				h.closeIfUnused(s)
			}
		}
	}
}

// closeIfUnused closes s if it has ended, is idle, or pins disk space while space is low.
func (h *Host) closeIfUnused(s *outgoingSnapshot) {
	ended, idle := s.state()
	if !ended && h.lowOnDisk.Load() && s.pinner != nil && s.pinner.PinsSpace() {
		h.log.Warn("snapshot upload aborted to reclaim the disk space of deleted rows",
			"group", s.replica.group, "peer", s.receiver.Short(), "index", s.meta.Index)
		ended = true
	}

	inUse := len(s.sem) == 0
	if !ended && (inUse || idle < snapshotIdleTimeout) {
		return
	}

	if err := s.close(); err != nil {
		h.log.Error("snapshot did not close cleanly", "group", s.replica.group, "err", err)
	}
	if !ended {
		h.log.Warn("snapshot upload aborted: the receiver is making no progress",
			"group", s.replica.group, "peer", s.receiver.Short(), "index", s.meta.Index)
	}

	if s.replica.removeOutgoing(s) {
		h.inbox.put(core.Release{Group: s.replica.group, For: s.receiver, Index: s.meta.Index})
	}
}

// addOutgoing registers s and returns the receiver's previous snapshot, if any. If the replica has
// ended, it does nothing and ok is false.
func (r *replica) addOutgoing(s *outgoingSnapshot) (before *outgoingSnapshot, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.ended {
		return nil, false
	}
	before = r.mu.outgoing[s.receiver]
	r.mu.outgoing[s.receiver] = s
	return before, true
}

// removeOutgoing unregisters s. It returns false if s is no longer the registered snapshot.
func (r *replica) removeOutgoing(s *outgoingSnapshot) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.outgoing[s.receiver] != s {
		return false
	}
	delete(r.mu.outgoing, s.receiver)
	return true
}

// outgoingFor returns the snapshot that directory u is fetching, or nil.
func (r *replica) outgoingFor(u id.UUID) *outgoingSnapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.outgoing[u]
}

func (r *replica) outgoingSnapshots() []*outgoingSnapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.mu.outgoing))
}
