package vnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file receives a snapshot (snapshot.go) into a directory of its own, and does not touch the
// current state. A progress file records the durable part, so a transfer can resume after a
// restart. A snapshot is marked as finished only after its checksum matches and it opens as a
// state.
//
// stateDirs admits one snapshotReceiver at a time, which is not safe for concurrent use. The image
// of a snapshot is its metadata (consensus.SnapshotMeta).

// progressName is the file in an incoming snapshot's directory that identifies the snapshot and
// records how much of it was received.
const progressName = "progress"

var progressMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'O', 'P', 'Y', '5'}

// snapshotProgress records the part of a snapshot that is durable on the receiver.
type snapshotProgress struct {
	snapshot consensus.SnapshotID
	image    consensus.SnapshotMeta
	files    []byte // the files written so far; see store.Loader.Checkpoint
	hashed   []byte // the marshaled state of the hash
	after    []byte // the key of the last record received
}

func (p snapshotProgress) append(dst []byte) []byte {
	dst = append(dst, p.snapshot[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.image.Index))
	dst = binary.AppendUvarint(dst, uint64(p.image.Term))
	dst = unpack.AppendPrefixed(dst, p.image.Record)
	dst = unpack.AppendPrefixed(unpack.AppendPrefixed(dst, p.files), p.hashed)
	return unpack.AppendPrefixed(dst, p.after)
}

func parseProgress(src []byte) (snapshotProgress, error) {
	d := unpack.Checked(src)
	var p snapshotProgress
	copy(p.snapshot[:], d.Next(len(p.snapshot)))
	p.image.Index, p.image.Term = id.Index(d.BigUint64()), id.Term(d.Uvarint())
	p.image.Record = bytes.Clone(d.Prefixed())
	p.files, p.hashed = bytes.Clone(d.Prefixed()), bytes.Clone(d.Prefixed())
	p.after = bytes.Clone(d.Prefixed())
	return p, d.End()
}

// readProgress returns the progress of the incoming snapshot in dir. It returns errNoPartialSnapshot if
// there is no snapshot to resume.
func readProgress(dir string) (snapshotProgress, error) {
	content, err := checkfile.Read(filepath.Join(dir, progressName), progressMagic)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, checkfile.ErrCorrupt) {
		return snapshotProgress{}, errNoPartialSnapshot
	}
	if err != nil {
		return snapshotProgress{}, err
	}
	p, err := parseProgress(content)
	if err != nil {
		return snapshotProgress{}, errNoPartialSnapshot
	}
	return p, nil
}

// errNoPartialSnapshot means that there is no partial snapshot to resume.
var errNoPartialSnapshot = errors.New("no partial snapshot to resume")

// snapshotReceiver is a snapshot that is being received. It builds a separate store next to the store of
// the current state.
type snapshotReceiver struct {
	v   *Vnode
	dir string
	snapshotProgress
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
func (v *Vnode) Finished() (consensus.SnapshotMeta, bool) { return v.dirs.finishedSnapshot() }

// Receive implements consensus.Snapshotter.
func (v *Vnode) Receive(snapshot consensus.SnapshotID, image consensus.SnapshotMeta) (consensus.IncomingSnapshot, error) {
	if err := v.dirs.receive(image.Index); err != nil {
		return nil, fmt.Errorf("receive snapshot of group %d at entry %d: %w", v.cfg.Group, image.Index, err)
	}
	c := &snapshotReceiver{v: v, dir: v.dirs.partialDir(), snapshotProgress: snapshotProgress{snapshot: snapshot, image: image}, hash: sha256.New().(resumableHash)}
	err := c.resume()
	if errors.Is(err, errNoPartialSnapshot) {
		err = c.begin()
	}
	if err != nil {
		err = errors.Join(err, v.dirs.closePartial())
		return nil, fmt.Errorf("receive snapshot of group %d at entry %d: %w", v.cfg.Group, image.Index, err)
	}
	return c, nil
}

// resume continues a partial transfer of the same snapshot. It returns errNoPartialSnapshot if there is no
// usable one.
func (c *snapshotReceiver) resume() error {
	p, err := readProgress(c.dir)
	if err != nil {
		return err
	}
	if p.snapshot != c.snapshot || p.image.Index != c.image.Index {
		return errNoPartialSnapshot
	}
	c.load, err = store.NewLoader(c.dir, c.v.cfg.Disk, p.files)
	if err = errors.Join(err, c.hash.UnmarshalBinary(p.hashed)); err != nil { // not worth repairing: fetch it again
		c.v.log.Warn("resuming snapshot transfer failed, restarting it", "index", c.image.Index, "err", err)
		return errNoPartialSnapshot
	}
	c.snapshotProgress, c.syncedKey = p, p.after
	return nil
}

// begin discards any partial snapshot and starts an empty one.
func (c *snapshotReceiver) begin() (err error) {
	if err := c.v.dirs.discardPartial(); err != nil {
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
func (c *snapshotReceiver) After() []byte { return bytes.Clone(c.after) }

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
	return c.fail(eachRecord(chunk, c.after, c.add))
}

// add loads one record. It saves the progress after each file.
func (c *snapshotReceiver) add(key, value, whole []byte) error {
	if c.load.EndsFile(key) || c.syncedKey == nil {
		if err := c.sync(); err != nil {
			return err
		}
	}
	c.hash.Write(whole)
	c.after = append(c.after[:0], key...)
	return c.load.Add(key, value)
}

// fail marks the transfer as failed if err is not nil, and returns the wrapped error.
func (c *snapshotReceiver) fail(err error) error {
	if err == nil {
		return nil
	}
	c.failed = fmt.Errorf("snapshot of group %d at entry %d: %w", c.v.cfg.Group, c.image.Index, err)
	return c.failed
}

// sync makes the blocks written so far durable, and updates the progress file.
func (c *snapshotReceiver) sync() (err error) {
	if c.files, err = c.load.Checkpoint(); c.files == nil || bytes.Equal(c.after, c.syncedKey) {
		return err
	}
	if c.hashed, err = c.hash.MarshalBinary(); err != nil {
		return err
	}
	if err := checkfile.SyncDir(c.dir); err != nil {
		return err
	}
	c.syncedKey = bytes.Clone(c.after)
	return c.save(c.dir)
}

// Finish implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) Finish(ctx context.Context, digest []byte) error {
	err := c.failed
	if err == nil {
		err = c.fail(c.complete(ctx, digest))
	}
	if ctx.Err() == nil && errors.Is(err, ErrCorrupt) {
		err = errors.Join(err, c.end(), c.v.dirs.discardPartial())
	}
	return err // after any error but ErrCorrupt, Receive resumes the partial snapshot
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
	err := errors.Join(c.load.Finish(ctx, c.image.Index), c.end())
	if err == nil {
		err = c.check()
	}
	if errors.Is(err, ErrDamaged) {
		return unpack.Corruptf("verify received snapshot: %v", err)
	} else if err != nil {
		return err
	}
	return c.v.dirs.markFinished(c.image)
}

// check verifies that the snapshot can be opened as a state. Once the log refers to it, there is
// no other state to fall back to.
func (c *snapshotReceiver) check() error {
	s, err := c.v.openState(c.dir, c.image.Index)
	if err != nil {
		return err
	}
	defer s.close()
	if at := s.position().index; at > c.image.Index {
		return unpack.Corruptf("snapshot at entry %d contains entry %d", c.image.Index, at)
	}
	return nil
}

// Close implements consensus.IncomingSnapshot.
func (c *snapshotReceiver) Close() error {
	var err error
	if c.load != nil && c.failed == nil {
		err = c.sync()
	}
	if err = errors.Join(err, c.end(), c.v.dirs.closePartial()); err != nil {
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

// save atomically replaces the progress file in dir.
func (p snapshotProgress) save(dir string) error {
	return checkfile.Write(filepath.Join(dir, progressName), progressMagic, p.append(nil))
}
