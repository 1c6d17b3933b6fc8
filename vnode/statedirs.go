package vnode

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

// This file manages the subdirectories of a replica: its states (state.go) and the snapshot that is
// being received. Each transition is one rename, so a crash leaves no incomplete state. The image
// of a snapshot is its metadata (consensus.SnapshotMeta). stateDirs documents the invariant.
//
//	copy (partial) ──▶ state-N (finished, then current) ──▶ gone-* (discarded)

// The names in the directory of a replica. See docs/internals/format/vnode.md.
const (
	statePrefix     = "state-" // a complete state; followed by the index of its snapshot, or 0
	partialName     = "copy"   // a snapshot that is being received
	discardedPrefix = "gone-"  // a discarded directory that awaits deletion
)

// stateDirs manages the directory of a replica. One of its states is current. The others are
// obsolete, or are fully received snapshots that the log has not installed yet.
//
// Invariant: the current state is the newest one whose index is at or below the log's checkpoint.
// So a finished snapshot that is not installed must be discarded before the checkpoint may reach
// its index. The current state is removed only after another has become current.
type stateDirs struct {
	dir string
	// sem is a semaphore that serializes changes to the set of states. It holds a token while it
	// is free. It is not a mutex because its holder waits for the disk.
	sem       chan struct{}
	discarded loop.Waker // signals that there may be directories to delete

	// Guarded by sem:
	maxCheckpoint id.Index               // the highest checkpoint that the log may have
	finished      consensus.SnapshotMeta // the finished snapshot that is not known to be installed; zero if none
	partialIndex  id.Index               // index of the partial snapshot, open or not; zero if none
	open          bool                   // the partial snapshot is being written
}

// openStateDirs creates dir if necessary, and selects the current state by the log's checkpoint. It
// discards older states. It keeps a finished snapshot above the checkpoint, which may still be
// installed.
func openStateDirs(dir string, checkpointed id.Index) (d *stateDirs, current id.Index, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, 0, err
	}
	d = &stateDirs{dir: dir, sem: make(chan struct{}, 1), discarded: loop.NewWaker(), maxCheckpoint: checkpointed}
	d.sem <- struct{}{}
	d.discarded.Wake() // delete the leftovers of the previous run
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
		return nil, 0, fmt.Errorf("%s begins with entry %d, but the WAL's checkpoint is at entry %d: the WAL does not belong to this state, so the replica must be replaced",
			d.state(states[0]), states[0], checkpointed)
	}
	for _, index := range states {
		switch {
		case index < current:
			err = d.discard(d.state(index))
		case index > current:
			err = d.adoptFinished(index)
		}
		if err != nil {
			return nil, 0, err
		}
	}
	if !found {
		if err := os.Mkdir(d.state(0), 0o700); err != nil {
			return nil, 0, err
		}
	}
	if p, err := readProgress(d.partialDir()); err == nil {
		d.partialIndex = p.image.Index
	}
	if err := d.discardStale(); err != nil {
		return nil, 0, err
	}
	return d, current, errors.Join(checkfile.SyncDir(dir), checkfile.SyncDir(filepath.Dir(dir)))
}

// state returns the directory of the state that was created at index.
func (d *stateDirs) state(index id.Index) string {
	return filepath.Join(d.dir, fmt.Sprintf("%s%020d", statePrefix, index))
}

func (d *stateDirs) partialDir() string { return filepath.Join(d.dir, partialName) }

// states returns the indexes of all states in ascending order.
func (d *stateDirs) states() ([]id.Index, error) {
	names, err := os.ReadDir(d.dir)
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
		if err != nil || d.state(id.Index(index)) != filepath.Join(d.dir, name.Name()) {
			return nil, fmt.Errorf("%s in %s is not a valid state directory name", name.Name(), d.dir)
		}
		list = append(list, id.Index(index))
	}
	slices.Sort(list)
	return list, nil
}

// lock acquires d.sem, and returns the function that releases it.
func (d *stateDirs) lock() (unlock func()) {
	<-d.sem
	return func() { d.sem <- struct{}{} }
}

// errSnapshotObsolete means that a snapshot is obsolete, because the checkpoint has reached its index.
var errSnapshotObsolete = errors.New("snapshot is obsolete: the replica has already caught up from the log")

// finishedSnapshot returns the image of the finished snapshot, and whether there is one.
func (d *stateDirs) finishedSnapshot() (consensus.SnapshotMeta, bool) {
	defer d.lock()()
	return d.finished, d.finished.Index > 0
}

// receive starts or resumes receiving a snapshot. Only one can be open at a time. It discards any
// finished snapshot, which the log will then never install.
func (d *stateDirs) receive(index id.Index) error {
	defer d.lock()()
	switch {
	case d.open:
		return errors.New("another snapshot is being received")
	case index <= d.maxCheckpoint:
		return errSnapshotObsolete
	}
	if err := d.discardFinished(); err != nil {
		return err
	}
	d.open, d.partialIndex = true, index
	return nil
}

// closePartial marks the partial snapshot as closed, and discards it if it is obsolete.
func (d *stateDirs) closePartial() error {
	defer d.lock()()
	d.open = false
	return d.discardStale()
}

// discardPartial discards the partial snapshot, if there is one.
func (d *stateDirs) discardPartial() error {
	err := d.discard(d.partialDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// discardStale discards the partial snapshot if it is closed and obsolete. The caller holds d.sem.
func (d *stateDirs) discardStale() error {
	if d.open || d.partialIndex > d.maxCheckpoint {
		return nil
	}
	d.partialIndex = 0
	return d.discardPartial()
}

// markFinished promotes the received snapshot, which must be complete and synced, to the finished one.
func (d *stateDirs) markFinished(image consensus.SnapshotMeta) error {
	defer d.lock()()
	if image.Index <= d.maxCheckpoint {
		return errSnapshotObsolete
	}
	if err := os.Rename(d.partialDir(), d.state(image.Index)); err != nil {
		return err
	}
	if err := checkfile.SyncDir(d.dir); err != nil { // not durable, so the log must not install it
		return errors.Join(err, os.Rename(d.state(image.Index), d.partialDir()))
	}
	d.partialIndex, d.finished = 0, image
	return nil
}

// discardObsolete discards the snapshots that a checkpoint at index makes obsolete. The log may set
// its checkpoint to index only after discardObsolete has succeeded.
func (d *stateDirs) discardObsolete(index id.Index) error {
	defer d.lock()()
	d.maxCheckpoint = max(d.maxCheckpoint, index)
	if d.finished.Index <= index {
		if err := d.discardFinished(); err != nil {
			return err
		}
	}
	return d.discardStale()
}

// install is called once the log has recorded the snapshot at index. It checks that this is the
// finished snapshot, and discards an obsolete partial one.
func (d *stateDirs) install(index id.Index) error {
	defer d.lock()()
	if d.finished.Index != index {
		return errors.New("snapshot not found")
	}
	d.finished = consensus.SnapshotMeta{}
	d.maxCheckpoint = max(d.maxCheckpoint, index)
	return d.discardStale()
}

// discardFinished durably discards the finished snapshot, if there is one. The caller holds d.sem.
func (d *stateDirs) discardFinished() error {
	if d.finished.Index == 0 {
		return nil
	}
	err := d.discard(d.state(d.finished.Index))
	if errors.Is(err, fs.ErrNotExist) { // an earlier attempt has renamed it
		err = nil
	}
	if err == nil {
		err = checkfile.SyncDir(d.dir)
	}
	if err != nil {
		return err
	}
	d.finished = consensus.SnapshotMeta{}
	return nil
}

// adoptFinished adopts the state at index, which is above the log's checkpoint, as the finished snapshot,
// in place of an older one. It discards the state if that has no record of a matching image.
func (d *stateDirs) adoptFinished(index id.Index) error {
	if err := d.discardFinished(); err != nil {
		return err
	}
	p, err := readProgress(d.state(index))
	if errors.Is(err, errNoPartialSnapshot) || err == nil && p.image.Index != index {
		return d.discard(d.state(index))
	}
	d.finished = p.image
	return err
}

// discard renames a directory for later deletion, so that a partly deleted one is not mistaken for
// a state after a crash. It uses a single rename: with two steps, removeDiscarded could run between
// them.
func (d *stateDirs) discard(dir string) error {
	if err := os.Rename(dir, filepath.Join(d.dir, discardedPrefix+rand.Text())); err != nil {
		return err
	}
	d.discarded.Wake()
	return nil
}

// removeDiscarded deletes the discarded directories, with throttling, until ctx ends.
func (d *stateDirs) removeDiscarded(ctx context.Context) error {
	names, err := os.ReadDir(d.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasPrefix(name.Name(), discardedPrefix) {
			err = errors.Join(err, removeThrottled(ctx, filepath.Join(d.dir, name.Name())))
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
