package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the receiving side of a snapshot transfer; snapshot_send.go is the sending side. A
// fetcher goroutine performs the machine's Fetch effect: it opens a snapshot on the source, pulls
// the chunks, verifies the digest and reports Fetched. It holds replica.busy for reading, so
// entries are still applied meanwhile. The group's worker later installs the snapshot with busy
// held for writing.
//
// "The machine" is core.Machine. "The state machine" is the group's replicated state, replica.sm.

const (
	// fetchCallTimeout is the timeout for one call of a fetch. The source's disk may hang while
	// its connection stays up.
	fetchCallTimeout = time.Minute
	// digestBytesPerSecond is the assumed read rate of the slowest disk. It determines the
	// timeout for a digest.
	digestBytesPerSecond = 5_000_000
	// progressLogInterval is the interval between progress logs of a snapshot transfer.
	progressLogInterval = 10 * time.Second
)

// numFetchers is the number of snapshots that can be received at once, including one for the mnode.
const numFetchers = core.MaxFetches + 1

// runFetcher runs Fetch effects one at a time until ctx ends. Run starts one such goroutine for each
// fetcher.
func (h *Host) runFetcher(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case f := <-h.toFetch:
			h.fetch(ctx, f)
		}
	}
}

// startFetch passes f to a fetcher, or fails it if the queue is full. The machine never has more
// fetches in flight than there are fetchers, but a fetch for a dropped replica may still be running.
func (h *Host) startFetch(f core.Fetch) {
	select {
	case h.toFetch <- f:
	default:
		h.inbox.put(core.Fetched{Group: f.Group, Attempt: f.Attempt, Err: errBusyFetching})
	}
}

func (h *Host) fetch(ctx context.Context, f core.Fetch) {
	start := time.Now()
	log := h.log.With("group", f.Group, "peer", f.From.Short())
	meta, err := h.downloadSnapshot(ctx, f)
	if err != nil {
		log.Warn("snapshot download failed", "duration", time.Since(start), "err", err)
	} else {
		log.Info("snapshot download complete", "index", meta.Index, "duration", time.Since(start))
	}

	disconnected := errors.Is(err, peer.ErrUnreachable) || errors.Is(err, peer.ErrBroken) || errors.Is(err, errNoResponse)
	h.inbox.put(core.Fetched{Group: f.Group, Attempt: f.Attempt, Meta: meta, Err: err, Disconnected: disconnected})
}

// downloadSnapshot fetches a snapshot from another host and stores it durably next to the local state.
// After a failure or a crash, the next fetch resumes the transfer if the source still has the same
// snapshot open.
func (h *Host) downloadSnapshot(ctx context.Context, f core.Fetch) (SnapshotMeta, error) {
	r := h.replica(f.Group)
	if r == nil {
		return SnapshotMeta{}, core.ErrNoGroup
	}

	r.busy.RLock()
	defer r.busy.RUnlock()
	ctx, done, ok := r.fetchContext(ctx)
	if !ok {
		return SnapshotMeta{}, core.ErrStopped
	}
	defer done()

	if meta, ok := r.finishedSnapshot(f); ok {
		return meta, nil
	}

	base, err := r.snapshotBase(ctx, f)
	if err != nil {
		return SnapshotMeta{}, fmt.Errorf("prepare for a snapshot: %w", err)
	}
	resp, err := h.fetchCall(ctx, f.From, callOpenSnapshot, openRequest{group: f.Group, above: f.Above, base: base}.encode(), 0)
	if err != nil {
		return SnapshotMeta{}, err
	}

	o, err := decodeOpenResponse(resp)
	if err == nil && o.meta.Index <= f.Above {
		err = fmt.Errorf("it ends at entry %d, but this replica already has entry %d", o.meta.Index, f.Above)
	}
	if err != nil {
		return SnapshotMeta{}, fmt.Errorf("open snapshot on host %s: %w", f.From.Short(), err)
	}
	h.inbox.put(core.Opened{Group: f.Group, Attempt: f.Attempt, Index: o.meta.Index})

	var c IncomingSnapshot
	err = r.guarded(func(sm Snapshotter) (err error) {
		c, err = sm.Receive(o.snapshot, o.meta)
		return err
	})
	if err != nil {
		return SnapshotMeta{}, fmt.Errorf("receive snapshot: %w", err)
	}

	err = h.receive(ctx, f, o, c)
	if err := errors.Join(err, c.Close()); err != nil {
		return SnapshotMeta{}, err
	}
	return o.meta, nil
}

// snapshotBase describes what a snapshot for this replica may omit.
func (r *replica) snapshotBase(ctx context.Context, f core.Fetch) (base SnapshotBase, err error) {
	if !f.SameLog {
		return "", nil
	}
	err = r.guarded(func(sm Snapshotter) (err error) {
		if incremental, ok := sm.(IncrementalSnapshotter); ok {
			base, err = incremental.SnapshotBase(ctx)
		}
		return err
	})
	return base, err
}

// finishedSnapshot returns the metadata of a snapshot that an earlier Fetch completed, if it
// satisfies f.
func (r *replica) finishedSnapshot(f core.Fetch) (meta SnapshotMeta, ok bool) {
	err := r.guarded(func(sm Snapshotter) error {
		meta, ok = sm.Finished()
		return nil
	})
	return meta, err == nil && ok && meta.Index > f.Above && meta.Index >= f.LogStart
}

// cancelFetch cancels the group's running Fetch. It cannot cancel the wrong one, because the
// machine starts no new Fetch until the previous one has reported its result.
func (h *Host) cancelFetch(e core.AbortFetch) {
	if r := h.replica(e.Group); r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.mu.stopFetch != nil {
			r.mu.stopFetch(core.ErrCompacted)
		}
	}
}

// receive downloads the remaining chunks into c and finishes it.
func (h *Host) receive(ctx context.Context, f core.Fetch, o openResponse, c IncomingSnapshot) error {
	at := readRequest{group: f.Group, snapshot: o.snapshot, after: c.After()}
	log := h.log.With("group", f.Group, "peer", f.From.Short(), "index", o.meta.Index)
	log.Info("snapshot download started", "bytes", o.bytes, "resumed", at.after != nil)
	p := h.transfers.begin(f.Group, h.self, o.bytes)
	defer p.end()

	loggedAt := time.Now()
	for end := false; !end; {
		if err := h.lull.Yield(ctx, nil); err != nil {
			return err
		}
		resp, err := h.fetchCall(ctx, f.From, callReadSnapshot, at.encode(), 0)
		if err != nil {
			return err
		}
		got, err := decodeChunks(resp)
		if err != nil {
			return fmt.Errorf("read snapshot: %w", err)
		}

		for _, x := range got.list {
			if err := c.Write(x.data, x.next); err != nil {
				return fmt.Errorf("write snapshot: %w", err)
			}
			p.add(len(x.data))
			at.after = x.next
		}

		end = got.end
		if time.Since(loggedAt) >= progressLogInterval {
			loggedAt = time.Now()
			log.Info("snapshot download in progress", "done", p.done.Load(), "bytes", o.bytes)
		}
	}

	digestReq := readRequest{group: f.Group, snapshot: o.snapshot}
	digest, err := h.fetchCall(ctx, f.From, callDigestSnapshot, digestReq.encode(), o.bytes)
	if err != nil {
		return err
	}
	if err := h.finish(ctx, f, at, c, digest); err != nil {
		return fmt.Errorf("finish snapshot: %w", err)
	}
	return nil
}

// finish verifies c and makes it durable. That can be slow, so finish periodically reads past the
// last chunk as a keep-alive. Otherwise the source would release the log after its snapshot.
func (h *Host) finish(ctx context.Context, f core.Fetch, at readRequest, c IncomingSnapshot, digest []byte) error {
	stop := loop.Go(ctx, func(keepAliveCtx context.Context) {
		for range loop.Every(keepAliveCtx, snapshotIdleTimeout/3) {
			// If the call fails, the source may compact its log, and the transfer is repeated.
			_, _ = h.fetchCall(keepAliveCtx, f.From, callReadSnapshot, at.encode(), 0)
		}
	})
	defer stop()
	return c.Finish(ctx, digest)
}

// fetchCall makes one call of a fetch. bytes is the amount that the source may have to read for
// it, and extends the timeout.
func (h *Host) fetchCall(ctx context.Context, to id.UUID, method string, req []byte, bytes uint64) ([]byte, error) {
	timeout := fetchCallTimeout + time.Duration(bytes/digestBytesPerSecond)*time.Second
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errNoResponse)
	defer cancel()
	resp, err := h.net.Call(ctx, to, method, req)
	if err != nil {
		return nil, fmt.Errorf("host %s: %w", to.Short(), fromCallError(err))
	}
	return resp, nil
}

var (
	errNoResponse   = errors.New("no response")
	errBusyFetching = errors.New("this host is still finishing other snapshot downloads")
)

// install replaces the state with a finished snapshot. It runs on the group's worker, with
// exclusive access to the state machine.
func (w *worker) install(e core.Install) {
	r := w.host.replica(e.Group)
	if r == nil {
		return
	}

	for _, s := range r.outgoingSnapshots() { // snapshots of the state that is being replaced
		if err := s.close(); err != nil {
			w.host.log.Error("snapshot did not close cleanly", "group", e.Group, "err", err)
		}
	}

	r.busy.Lock()
	defer r.busy.Unlock()
	if r.hasEnded() {
		return
	}

	err := r.guarded(func(sm Snapshotter) error { return sm.Install(e.Index) })
	if err != nil {
		w.host.inbox.put(core.Failed{Group: e.Group, Err: fmt.Errorf("install snapshot: %w", err)})
		r.end()
		return
	}

	w.reportApplied(r, e.Index)
	r.failProposals() // the snapshot does not show the results of pending proposals
	r.advanceApplied(nil, nil, e.Index)
}

// guarded calls f with the state machine and converts a panic into an error. R5: one faulty group
// must not crash the host.
func (r *replica) guarded(f func(Snapshotter) error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("state machine: broken invariant: %v", p)
		}
	}()
	return f(r.sm)
}

// fetchContext returns a context for the replica's single running Fetch, which is also cancelled when
// the replica ends. ok is false if it has already ended.
func (r *replica) fetchContext(ctx context.Context) (_ context.Context, done func(), ok bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.ended {
		cancel(core.ErrStopped)
		return ctx, nil, false
	}
	r.mu.stopFetch = cancel
	return ctx, func() { cancel(nil) }, true
}
