package vnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding"
	"errors"
	"fmt"
	"hash"
	"os"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file receives a snapshot (snapshot.go) into a directory of its own, and does not touch the
// current state. If the snapshot has a base, the directory shares the row files of that state.
// A progress file records the durable part, so a transfer can resume after a
// restart. A snapshot is marked as finished only after its checksum matches and it opens as a
// state.
//
// Package consensus calls Receive, After to learn where to resume, Write for each chunk, Finish,
// and Close. statedir.Dirs admits one snapshotReceiver at a time. A snapshotReceiver is not safe
// for concurrent use.

// snapshotReceiver is a snapshot that is being received. It builds a separate store next to the store of
// the current state.
type snapshotReceiver struct {
	v                 *Vnode
	dir               string
	statedir.Progress               // the snapshot's Meta and the LastKey received; sync saves it
	hash              resumableHash // of every key-value pair up to LastKey
	loader            *store.Loader // nil once closed
	syncedKey         []byte        // the value of LastKey in the progress file
	failed            error         // sticky error; a new Receive may resume from syncedKey
}

type resumableHash interface {
	hash.Hash
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

// Finished implements consensus.Snapshotter.
func (v *Vnode) Finished() (consensus.SnapshotMeta, bool) { return v.dirs.FinishedSnapshot() }

// Receive implements consensus.Snapshotter.
func (v *Vnode) Receive(snapshot consensus.SnapshotID, meta consensus.SnapshotMeta) (consensus.IncomingSnapshot, error) {
	if err := v.dirs.Receive(meta.Index); err != nil {
		return nil, fmt.Errorf("receive snapshot of group %d at entry %d: %w", v.cfg.Group, meta.Index, err)
	}
	c := &snapshotReceiver{
		v:        v,
		dir:      v.dirs.PartialPath(),
		Progress: statedir.Progress{Snapshot: snapshot, Meta: meta},
		hash:     sha256.New().(resumableHash),
	}
	err := c.resume()
	if errors.Is(err, statedir.ErrNoPartialSnapshot) {
		err = c.begin()
	}
	if err != nil {
		err = errors.Join(err, v.dirs.ClosePartial())
		return nil, fmt.Errorf("receive snapshot of group %d at entry %d: %w", v.cfg.Group, meta.Index, err)
	}
	return c, nil
}

// resume continues a partial transfer of the same snapshot. It returns statedir.ErrNoPartialSnapshot if there is no
// usable one.
func (r *snapshotReceiver) resume() error {
	p, err := statedir.ReadProgress(r.dir)
	if err != nil {
		return err
	}
	if p.Snapshot != r.Snapshot || p.Meta.Index != r.Meta.Index {
		return statedir.ErrNoPartialSnapshot
	}
	r.loader, err = store.NewLoader(r.dir, r.v.cfg.Disk, block.SharedSections, p.Files)
	if err = errors.Join(err, r.hash.UnmarshalBinary(p.HashState)); err != nil { // not worth repairing: fetch it again
		r.v.log.Warn("resuming snapshot transfer failed, restarting it", "index", r.Meta.Index, "err", err)
		return statedir.ErrNoPartialSnapshot
	}
	r.Progress, r.syncedKey = p, p.LastKey
	return nil
}

// begin discards any partial snapshot and starts an empty one.
func (r *snapshotReceiver) begin() (err error) {
	if err := r.v.dirs.DiscardPartial(); err != nil {
		return err
	}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		return err
	}
	r.hash.Reset()
	r.loader, err = store.NewLoader(r.dir, r.v.cfg.Disk, block.SharedSections, nil)
	return err
}

// After implements consensus.IncomingSnapshot.
func (r *snapshotReceiver) After() []byte { return bytes.Clone(r.LastKey) }

// Write implements consensus.IncomingSnapshot.
func (r *snapshotReceiver) Write(chunk, _ []byte) error {
	if r.failed != nil {
		return r.failed
	}
	if r.v.cfg.CheckSnapshotSpace != nil {
		if err := r.v.cfg.CheckSnapshotSpace(); err != nil {
			return r.fail(err)
		}
	}
	return r.fail(eachPair(chunk, r.LastKey, r.add))
}

// add loads one key-value pair, and adds its encoded form to the checksum. It saves the progress
// after each file.
func (r *snapshotReceiver) add(key, value, encoded []byte) error {
	if r.loader.EndsFile(key) || r.syncedKey == nil {
		if err := r.sync(); err != nil {
			return err
		}
	}
	r.hash.Write(encoded)
	r.LastKey = append(r.LastKey[:0], key...)
	return r.loader.Add(key, value)
}

// fail marks the transfer as failed if err is not nil, and returns the wrapped error.
func (r *snapshotReceiver) fail(err error) error {
	if err == nil {
		return nil
	}
	r.failed = fmt.Errorf("snapshot of group %d at entry %d: %w", r.v.cfg.Group, r.Meta.Index, err)
	return r.failed
}

// sync makes the blocks written so far durable, and updates the progress file.
func (r *snapshotReceiver) sync() (err error) {
	if r.Files, err = r.loader.Sync(); r.Files == nil || bytes.Equal(r.LastKey, r.syncedKey) {
		return err
	}
	if r.HashState, err = r.hash.MarshalBinary(); err != nil {
		return err
	}
	if err := checkfile.SyncDir(r.dir); err != nil {
		return err
	}
	r.syncedKey = bytes.Clone(r.LastKey)
	return r.Save(r.dir)
}

// Finish implements consensus.IncomingSnapshot.
func (r *snapshotReceiver) Finish(ctx context.Context, digest []byte) error {
	err := r.failed
	if err == nil {
		err = r.fail(r.complete(ctx, digest))
	}
	if ctx.Err() == nil && errors.Is(err, fault.ErrCorrupt) {
		err = errors.Join(err, r.closeLoader(), r.v.dirs.DiscardPartial())
	}
	return err // after any error but fault.ErrCorrupt, Receive resumes the partial snapshot
}

// complete verifies the received data against digest, makes it durable, and marks the snapshot
// as finished.
func (r *snapshotReceiver) complete(ctx context.Context, digest []byte) error {
	if got := r.hash.Sum(nil); !bytes.Equal(got, digest) {
		return unpack.Corruptf("snapshot checksum mismatch: got %x, want %x", got, digest)
	}
	if err := r.sync(); err != nil { // the progress file identifies a finished snapshot too
		return err
	}
	err := errors.Join(r.finishStore(ctx), r.closeLoader())
	if err == nil {
		err = r.check()
	}
	if errors.Is(err, fault.ErrDamaged) {
		return unpack.Corruptf("verify received snapshot: %v", err)
	} else if err != nil {
		return err
	}
	return r.v.dirs.MarkFinished(r.Meta)
}

// finishStore turns the received data, and the current row files if it has a base, into a store.
func (r *snapshotReceiver) finishStore(ctx context.Context) error {
	return r.v.withState(ctx, func(ctx context.Context, s *state) error {
		err := r.loader.Finish(ctx, r.Meta.Index, s.store)
		if errors.Is(err, store.ErrNoLinks) {
			s.noLinks.Store(true)
			return fmt.Errorf("%w (the next attempt fetches all rows)", err)
		}
		return err
	})
}

// check verifies that the snapshot can be opened as a state. Once the log refers to it, there is
// no other state to fall back to.
func (r *snapshotReceiver) check() error {
	s, err := r.v.openState(r.dir, r.Meta.Index)
	if err != nil {
		return err
	}
	defer s.close()
	if at := s.Applied().Index; at > r.Meta.Index {
		return unpack.Corruptf("snapshot at entry %d contains entry %d", r.Meta.Index, at)
	}
	return nil
}

// Close implements consensus.IncomingSnapshot.
func (r *snapshotReceiver) Close() error {
	var err error
	if r.loader != nil && r.failed == nil {
		err = r.sync()
	}
	if err = errors.Join(err, r.closeLoader(), r.v.dirs.ClosePartial()); err != nil {
		return fmt.Errorf("close snapshot of group %d: %w", r.v.cfg.Group, err)
	}
	return nil
}

// closeLoader closes the loader and discards unsynced data.
func (r *snapshotReceiver) closeLoader() (err error) {
	if r.loader != nil {
		err, r.loader = r.loader.Close(), nil
	}
	return err
}
