package vnode

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file lets replicas compare their rows while clients write. Digests are comparable only at the
// same log index, so the request travels through the log:
//
//  1. The leader proposes a slice (ProposeDigest).
//  2. At that entry, Apply opens a view of the slice on every replica. It reads no rows.
//  3. runDigests hashes the view in the background, and keeps the latest result for SliceDigest.
//
// A slice takes a fraction of a second, so it does not keep compacted files on disk for long.

// The bounds of a slice. The first limits the work of Apply.
const (
	maxSliceTables = 256
	maxSliceValues = 4 << 20
)

var errDigestGone = errors.New("the digest was replaced by a later one")

// digests holds the slice of a state that is to be hashed next, and the last result.
type digests struct {
	pending atomic.Pointer[scan.Slice] // the goroutine that removes a slice closes its View
	wake    loop.Waker
	last    atomic.Pointer[digestResult]
	done    loop.Signal
}

type digestResult struct {
	pos    catalog.ObjectID
	digest scan.SliceDigest
	err    error
}

// setPending replaces the pending slice with s, which may be nil.
func (d *digests) setPending(s *scan.Slice) {
	if old := d.pending.Swap(s); old != nil {
		old.View.Close()
	}
	d.wake.Wake()
}

// runDigests hashes the slices that Apply opens, until ctx ends.
func (s *state) runDigests(ctx context.Context) {
	d := &s.digests
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		}
		if slice := d.pending.Swap(nil); slice != nil {
			digest, err := slice.Digest(ctx) // runRepairs repairs any damage that it finds
			slice.View.Close()
			d.last.Store(&digestResult{slice.Pos, digest, err})
			d.done.Notify()
		}
	}
}

// ProposeDigest makes every replica hash the slice that begins at start, and returns the position
// to pass to SliceDigest. It returns the errors of Propose.
//
// Unless since is zero, the slice has only the rows in share and in the days that have changed after
// that entry.
func (v *Vnode) ProposeDigest(ctx context.Context, start scan.SliceStart, since id.Index, share block.Range) (catalog.ObjectID, error) {
	if err := v.ReadIgnoringSeal(ctx); err != nil { // a new leader may not have applied all changes yet
		return 0, err
	}
	view, release, err := v.View()
	if err != nil {
		return 0, err
	}
	last := view.SliceEnd(start.Table, maxSliceTables)
	slice := op.Slice{First: start.Table, Last: last, From: start.From, MaxValues: maxSliceValues}
	if since != 0 {
		slice.Only = view.ChangedAfter(since).Add(share).Limit(op.MaxSliceRanges)
	}
	release()
	out, err := v.Propose(ctx, op.KindDigest, slice.Append(nil))
	return out.Pos, err
}

// SliceDigest waits for this replica's digest of the slice that was proposed at pos. A replica that
// has restarted or received a snapshot may never have it, so ctx needs a deadline.
func (v *Vnode) SliceDigest(ctx context.Context, pos catalog.ObjectID) (digest scan.SliceDigest, err error) {
	err = v.withState(ctx, func(ctx context.Context, s *state) error {
		for {
			done := s.digests.done.Watch()
			switch r := s.digests.last.Load(); {
			case r == nil:
			case r.pos == pos:
				digest = r.digest
				return r.err
			case r.pos > pos:
				return errDigestGone
			}
			select {
			case <-done:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	})
	return digest, err
}
