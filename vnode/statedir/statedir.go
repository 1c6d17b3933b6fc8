package statedir

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file manages the subdirectories of a replica: its states, each a complete store, and the
// snapshot that is being received. Each transition is one rename, so a crash leaves no incomplete
// state. Dirs documents the invariant.
//
//	copy (partial) ──▶ state-N (finished, then current) ──▶ gone-* (discarded)
//
// The receiver of a snapshot calls Receive, fills PartialPath, and calls MarkFinished. It calls
// ClosePartial even after a failure. Install follows once the log has recorded the snapshot.

// The names in the directory of a replica.
const (
	statePrefix     = "state-" // a complete state; followed by the index of its snapshot, or 0
	PartialName     = "copy"   // a snapshot that is being received
	DiscardedPrefix = "gone-"  // a discarded directory that awaits deletion
)

// Dirs manages the directory of a replica. One of its states is current. The others are
// obsolete, or are fully received snapshots that the log has not installed yet.
//
// Invariant: the current state is the newest one whose index is at or below the log's checkpoint.
// With state-0 and state-500 on disk, Open selects state-0 at checkpoint 300, and state-500 at 500.
// If the replica reaches entry 500 from the log instead, state-0 has the current data, so state-500
// must be discarded before the checkpoint advances that far (DiscardObsolete).
//
// The current state is removed only after another has become current.
type Dirs struct {
	Root string
	// sem is a semaphore that guards the fields below, and the renames that must agree with them.
	// Discard and DiscardPartial do not acquire it. It holds a token while it is free. It is not a
	// mutex because its holder waits for the disk.
	sem       chan struct{}
	Discarded loop.Waker // signals that there may be directories to delete

	// Guarded by sem:
	maxCheckpoint id.Index               // the highest checkpoint that the log may have
	finished      consensus.SnapshotMeta // the finished snapshot that is not known to be installed; zero if none
	partialIndex  id.Index               // index of the partial snapshot, open or not; zero if none
	receiving     bool                   // the partial snapshot is being written
}

// Open creates dir if necessary, and selects the current state by the log's checkpoint. It
// discards older states. It keeps a finished snapshot above the checkpoint, which may still be
// installed.
func Open(dir string, checkpointed id.Index) (d *Dirs, current id.Index, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, 0, err
	}
	d = &Dirs{Root: dir, sem: make(chan struct{}, 1), Discarded: loop.NewWaker(), maxCheckpoint: checkpointed}
	d.sem <- struct{}{}
	d.Discarded.Wake() // delete the leftovers of the previous run

	states, err := d.states()
	if err != nil {
		return nil, 0, err
	}
	current, found := id.Index(0), false
	for _, index := range states {
		if index <= checkpointed || index == 0 {
			current, found = index, true
		}
	}
	if !found && len(states) > 0 {
		return nil, 0, fmt.Errorf("%s begins with entry %d, but the WAL's checkpoint is at entry %d: the WAL does not belong to this state",
			d.StatePath(states[0]), states[0], checkpointed)
	}

	for _, index := range states {
		switch {
		case index < current:
			err = d.Discard(d.StatePath(index))
		case index > current:
			err = d.adoptFinished(index)
		}
		if err != nil {
			return nil, 0, err
		}
	}
	if !found {
		if err := os.Mkdir(d.StatePath(0), 0o700); err != nil {
			return nil, 0, err
		}
	}

	if p, err := ReadProgress(d.PartialPath()); err == nil {
		d.partialIndex = p.Meta.Index
	}
	if err := d.discardObsoletePartial(); err != nil {
		return nil, 0, err
	}
	return d, current, errors.Join(checkfile.SyncDir(dir), checkfile.SyncDir(filepath.Dir(dir)))
}

// Newest returns the path and the index of the newest state in dir. Unlike Open, it changes nothing.
func Newest(dir string) (path string, index id.Index, err error) {
	d := Dirs{Root: dir}
	states, err := d.states()
	if err != nil {
		return "", 0, err
	}
	if len(states) == 0 {
		return "", 0, fmt.Errorf("%s has no state: %w", dir, fs.ErrNotExist)
	}
	index = slices.Max(states)
	return d.StatePath(index), index, nil
}

// StatePath returns the directory of the state that was created at index.
func (d *Dirs) StatePath(index id.Index) string {
	return filepath.Join(d.Root, fmt.Sprintf("%s%020d", statePrefix, index))
}

// PartialPath returns the directory of the snapshot that is being received.
func (d *Dirs) PartialPath() string { return filepath.Join(d.Root, PartialName) }

// states returns the indexes of all states in ascending order.
func (d *Dirs) states() ([]id.Index, error) {
	names, err := os.ReadDir(d.Root)
	if err != nil {
		return nil, err
	}
	var list []id.Index
	for _, name := range names {
		digits, ok := strings.CutPrefix(name.Name(), statePrefix)
		if !ok {
			continue
		}
		index, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || d.StatePath(id.Index(index)) != filepath.Join(d.Root, name.Name()) {
			return nil, fmt.Errorf("%s in %s is not a valid state directory name", name.Name(), d.Root)
		}
		list = append(list, id.Index(index))
	}
	slices.Sort(list)
	return list, nil
}

// lock acquires d.sem, and returns the function that releases it.
func (d *Dirs) lock() (unlock func()) {
	<-d.sem
	return func() { d.sem <- struct{}{} }
}

// ErrSnapshotObsolete means that a snapshot is obsolete, because the checkpoint has reached its index.
var ErrSnapshotObsolete = errors.New("snapshot is obsolete: the replica has already caught up from the log")

// FinishedSnapshot returns the metadata of the finished snapshot, and whether there is one.
func (d *Dirs) FinishedSnapshot() (consensus.SnapshotMeta, bool) {
	defer d.lock()()
	return d.finished, d.finished.Index > 0
}

// Receive starts or resumes receiving a snapshot. Only one can be open at a time. It discards any
// finished snapshot, which the log will then never install.
func (d *Dirs) Receive(index id.Index) error {
	defer d.lock()()
	switch {
	case d.receiving:
		return errors.New("another snapshot is being received")
	case index <= d.maxCheckpoint:
		return ErrSnapshotObsolete
	}
	if err := d.discardFinished(); err != nil {
		return err
	}
	d.receiving, d.partialIndex = true, index
	return nil
}

// ClosePartial marks the partial snapshot as closed, and discards it if it is obsolete.
func (d *Dirs) ClosePartial() error {
	defer d.lock()()
	d.receiving = false
	return d.discardObsoletePartial()
}

// DiscardPartial discards the partial snapshot, if there is one. It does not acquire d.sem. The caller
// either holds d.sem, or owns the partial snapshot because it is between Receive and ClosePartial.
func (d *Dirs) DiscardPartial() error {
	err := d.Discard(d.PartialPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// discardObsoletePartial discards the partial snapshot if it is closed and obsolete. The caller holds d.sem.
func (d *Dirs) discardObsoletePartial() error {
	if d.receiving || d.partialIndex > d.maxCheckpoint {
		return nil
	}
	d.partialIndex = 0
	return d.DiscardPartial()
}

// MarkFinished promotes the received snapshot, which must be complete and synced, to the finished one.
func (d *Dirs) MarkFinished(meta consensus.SnapshotMeta) error {
	defer d.lock()()
	if meta.Index <= d.maxCheckpoint {
		return ErrSnapshotObsolete
	}
	if err := os.Rename(d.PartialPath(), d.StatePath(meta.Index)); err != nil {
		return err
	}
	if err := checkfile.SyncDir(d.Root); err != nil { // not durable, so the log must not install it
		return errors.Join(err, os.Rename(d.StatePath(meta.Index), d.PartialPath()))
	}
	d.partialIndex, d.finished = 0, meta
	return nil
}

// DiscardObsolete discards the snapshots that a checkpoint at index makes obsolete. The log may set
// its checkpoint to index only after DiscardObsolete has succeeded.
func (d *Dirs) DiscardObsolete(index id.Index) error {
	defer d.lock()()
	d.maxCheckpoint = max(d.maxCheckpoint, index)
	if d.finished.Index <= index {
		if err := d.discardFinished(); err != nil {
			return err
		}
	}
	return d.discardObsoletePartial()
}

// Install is called once the log has recorded the snapshot at index. It checks that this is the
// finished snapshot, and discards an obsolete partial one.
func (d *Dirs) Install(index id.Index) error {
	defer d.lock()()
	if d.finished.Index != index {
		return errors.New("snapshot not found")
	}
	d.finished = consensus.SnapshotMeta{}
	d.maxCheckpoint = max(d.maxCheckpoint, index)
	return d.discardObsoletePartial()
}

// discardFinished durably discards the finished snapshot, if there is one. The caller holds d.sem.
func (d *Dirs) discardFinished() error {
	if d.finished.Index == 0 {
		return nil
	}
	err := d.Discard(d.StatePath(d.finished.Index))
	if errors.Is(err, fs.ErrNotExist) { // an earlier attempt has renamed it
		err = nil
	}
	if err == nil {
		err = checkfile.SyncDir(d.Root)
	}
	if err != nil {
		return err
	}
	d.finished = consensus.SnapshotMeta{}
	return nil
}

// adoptFinished adopts the state at index, which is above the log's checkpoint, as the finished
// snapshot, in place of an older one. It discards the state if that has no record of matching metadata.
func (d *Dirs) adoptFinished(index id.Index) error {
	if err := d.discardFinished(); err != nil {
		return err
	}
	p, err := ReadProgress(d.StatePath(index))
	if errors.Is(err, ErrNoPartialSnapshot) || err == nil && p.Meta.Index != index {
		return d.Discard(d.StatePath(index))
	}
	d.finished = p.Meta
	return err
}

// Discard renames a directory for later deletion, so that a partly deleted one is not mistaken for
// a state after a crash. It uses a single rename: with two steps, RemoveDiscarded could run between
// them.
//
// Discard uses no guarded field, so it may be called with or without d.sem. The caller must ensure
// that no other goroutine uses dir.
func (d *Dirs) Discard(dir string) error {
	if err := os.Rename(dir, filepath.Join(d.Root, DiscardedPrefix+rand.Text())); err != nil {
		return err
	}
	d.Discarded.Wake()
	return nil
}

// RemoveDiscarded deletes the discarded directories, with throttling, until ctx ends.
func (d *Dirs) RemoveDiscarded(ctx context.Context) error {
	names, err := os.ReadDir(d.Root)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasPrefix(name.Name(), DiscardedPrefix) {
			err = errors.Join(err, removeThrottled(ctx, filepath.Join(d.Root, name.Name())))
		}
	}
	return err
}

// unlinkPauseFactor limits deletion to 10% of the disk's time: after each unlink, removeThrottled sleeps
// nine times as long as the unlink took.
const unlinkPauseFactor = 9

// removeThrottled deletes dir one file at a time. Freeing a large file occupies a CPU and the file
// system's journal for milliseconds, so deleting a whole state at once would stall this host's
// writes. It fails if ctx ends; dir may then be partly deleted.
func removeThrottled(ctx context.Context, dir string) error {
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		start := time.Now()
		if err := os.Remove(path); err != nil {
			return err
		}
		return loop.Pause(ctx, unlinkPauseFactor*time.Since(start))
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(dir) // only empty directories are left
}
