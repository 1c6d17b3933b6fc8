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
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file receives a snapshot (snapshot.go) into a directory of its own, and does not touch the
// current state. A progress file records the durable part, so a transfer can resume after a
// restart. A snapshot is marked as finished only after its checksum matches and it opens as a
// state.
//
// statedir.Dirs admits one snapshotReceiver at a time, which is not safe for concurrent use.

// snapshotReceiver is a snapshot that is being received. It builds a separate store next to the store of
// the current state.
type snapshotReceiver struct {
	v   *Vnode
	dir string
	statedir.Progress
	hash      resumableHash // of every record up to after
	load      *store.Loader // nil once closed
	syncedKey []byte        // the value of after in the progress file
	failed    error         // sticky error; a new Receive may resume from syncedKey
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
	c := &snapshotReceiver{v: v, dir: v.dirs.PartialPath(), Progress: statedir.Progress{Snapshot: snapshot, Meta: meta}, hash: sha256.New().(resumableHash)}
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
func (c *snapshotReceiver) resume() error {
	p, err := statedir.ReadProgress(c.dir)
	if err != nil {
		return err
	}
	if p.Snapshot != c.Snapshot || p.Meta.Index != c.Meta.Index {
		return statedir.ErrNoPartialSnapshot
	}
	c.load, err = store.NewLoader(c.dir, c.v.cfg.Disk, p.Files)
	if err = errors.Join(err, c.hash.UnmarshalBinary(p.HashState)); err != nil { // not worth repairing: fetch it again
		c.v.log.Warn("resuming snapshot transfer failed, restarting it", "index", c.Meta.Index, "err", err)
		return statedir.ErrNoPartialSnapshot
	}
	c.Progress, c.syncedKey = p, p.LastKey
	return nil
}

// begin discards any partial snapshot and starts an empty one.
func (c *snapshotReceiver) begin() (err error) {
	if err := c.v.dirs.DiscardPartial(); err != nil {
		return err
	}
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return err
	}
	c.hash.Reset()
	c.load, err = store.NewLoader(c.dir, c.v.cfg.Disk, nil)
	return err
}

// After implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) After() []byte { return bytes.Clone(c.LastKey) }

// Write implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) Write(chunk, _ []byte) error {
	if c.failed != nil {
		return c.failed
	}
	if c.v.cfg.CheckSnapshotSpace != nil {
		if err := c.v.cfg.CheckSnapshotSpace(); err != nil {
			return c.fail(err)
		}
	}
	return c.fail(eachRecord(chunk, c.LastKey, c.add))
}

// add loads one record. It saves the progress after each file.
func (c *snapshotReceiver) add(key, value, whole []byte) error {
	if c.load.EndsFile(key) || c.syncedKey == nil {
		if err := c.sync(); err != nil {
			return err
		}
	}
	c.hash.Write(whole)
	c.LastKey = append(c.LastKey[:0], key...)
	return c.load.Add(key, value)
}

// fail marks the transfer as failed if err is not nil, and returns the wrapped error.
func (c *snapshotReceiver) fail(err error) error {
	if err == nil {
		return nil
	}
	c.failed = fmt.Errorf("snapshot of group %d at entry %d: %w", c.v.cfg.Group, c.Meta.Index, err)
	return c.failed
}

// sync makes the blocks written so far durable, and updates the progress file.
func (c *snapshotReceiver) sync() (err error) {
	if c.Files, err = c.load.Checkpoint(); c.Files == nil || bytes.Equal(c.LastKey, c.syncedKey) {
		return err
	}
	if c.HashState, err = c.hash.MarshalBinary(); err != nil {
		return err
	}
	if err := checkfile.SyncDir(c.dir); err != nil {
		return err
	}
	c.syncedKey = bytes.Clone(c.LastKey)
	return c.Save(c.dir)
}

// Finish implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) Finish(ctx context.Context, digest []byte) error {
	err := c.failed
	if err == nil {
		err = c.fail(c.complete(ctx, digest))
	}
	if ctx.Err() == nil && errors.Is(err, fault.ErrCorrupt) {
		err = errors.Join(err, c.end(), c.v.dirs.DiscardPartial())
	}
	return err // after any error but fault.ErrCorrupt, Receive resumes the partial snapshot
}

// complete verifies the received data against digest, makes it durable, and marks the snapshot
// as finished.
func (c *snapshotReceiver) complete(ctx context.Context, digest []byte) error {
	if got := c.hash.Sum(nil); !bytes.Equal(got, digest) {
		return unpack.Corruptf("snapshot checksum mismatch: got %x, want %x", got, digest)
	}
	if err := c.sync(); err != nil { // the progress file identifies a finished snapshot too
		return err
	}
	err := errors.Join(c.load.Finish(ctx, c.Meta.Index), c.end())
	if err == nil {
		err = c.check()
	}
	if errors.Is(err, fault.ErrDamaged) {
		return unpack.Corruptf("verify received snapshot: %v", err)
	} else if err != nil {
		return err
	}
	return c.v.dirs.MarkFinished(c.Meta)
}

// check verifies that the snapshot can be opened as a state. Once the log refers to it, there is
// no other state to fall back to.
func (c *snapshotReceiver) check() error {
	s, err := c.v.openState(c.dir, c.Meta.Index)
	if err != nil {
		return err
	}
	defer s.close()
	if at := s.Applied().Index; at > c.Meta.Index {
		return unpack.Corruptf("snapshot at entry %d contains entry %d", c.Meta.Index, at)
	}
	return nil
}

// Close implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) Close() error {
	var err error
	if c.load != nil && c.failed == nil {
		err = c.sync()
	}
	if err = errors.Join(err, c.end(), c.v.dirs.ClosePartial()); err != nil {
		return fmt.Errorf("close snapshot of group %d: %w", c.v.cfg.Group, err)
	}
	return nil
}

// end closes the loader and discards unsynced data.
func (c *snapshotReceiver) end() (err error) {
	if c.load != nil {
		err, c.load = c.load.Close(), nil
	}
	return err
}
