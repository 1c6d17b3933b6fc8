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

// What is in the directory of a replica: docs/format/vnode.md.
const (
	statePrefix = "state-" // a whole state; behind it the index that it is a copy of, or 0
	copyName    = "copy"   // a state on its way in
	gonePrefix  = "gone-"  // what is being removed
)

// stateDirs is the directory of a replica. Of the states in it one is current; others
// are old, or finished copies that the log has not named yet.
//
// Invariant: the current state is the newest one whose index the log's checkpoint
// has reached. So a finished copy must be out of the way before the log may get a
// checkpoint at or above it for another reason than that it was installed; and what is
// current goes only after another is.
type stateDirs struct {
	dir string
	// turn holds a token while nobody changes which states there are. It is no
	// mutex as the change waits for the disk.
	turn      chan struct{}
	discarded loop.Bell // there may be something to remove

	// ---- owned by whose turn it is ----
	reached  id.Index        // a checkpoint that the log may have
	finished consensus.Image // of the whole copy that the log has not named, as far as is known here; zero: none
	coming   id.Index        // of the copy on its way, open or left; zero: none
	open     bool            // somebody is writing it
}

// openStateDirs makes the directory, if there is none, and finds the current state by
// the log's checkpoint. Older states go away; a finished copy that the log has not
// named stays, as it may still be of use.
func openStateDirs(dir string, checkpointed id.Index) (d *stateDirs, current id.Index, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, 0, err
	}
	d = &stateDirs{dir: dir, turn: make(chan struct{}, 1), discarded: loop.NewBell(), reached: checkpointed}
	d.turn <- struct{}{}
	d.discarded.Ring() // for what the last run has left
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
		return nil, 0, fmt.Errorf("%s begins with entry %d, but the log was durable only up to %d: the log is not the one that belongs to it, the replica must be replaced",
			d.state(states[0]), states[0], checkpointed)
	}
	for _, index := range states {
		switch {
		case index < current:
			err = d.discard(d.state(index))
		case index > current:
			err = d.find(index)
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
	if p, err := readProgress(d.copy()); err == nil {
		d.coming = p.image.Index
	}
	if err := d.discardStale(); err != nil {
		return nil, 0, err
	}
	return d, current, errors.Join(checkfile.SyncDir(dir), checkfile.SyncDir(filepath.Dir(dir)))
}

// state is the directory of the state that began with index.
func (d *stateDirs) state(index id.Index) string {
	return filepath.Join(d.dir, fmt.Sprintf("%s%020d", statePrefix, index))
}

func (d *stateDirs) copy() string { return filepath.Join(d.dir, copyName) }

// states is the indexes of all states, rising.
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
			return nil, fmt.Errorf("%s in %s is not the name of a state", name.Name(), d.dir)
		}
		list = append(list, id.Index(index))
	}
	slices.Sort(list)
	return list, nil
}

// take waits for the turn; give hands it on.
func (d *stateDirs) take() (give func()) {
	<-d.turn
	return func() { d.turn <- struct{}{} }
}

// errOvertaken is why a copy is of no use any more.
var errOvertaken = errors.New("the log has brought this replica further meanwhile")

// finishedCopy is the image of the finished copy, if there is one.
func (d *stateDirs) finishedCopy() (consensus.Image, bool) {
	defer d.take()()
	return d.finished, d.finished.Index > 0
}

// receive begins a copy, or goes on with it. Only one is open at a time. If one is
// finished it was of no use: the log never names it.
func (d *stateDirs) receive(index id.Index) error {
	defer d.take()()
	switch {
	case d.open:
		return errors.New("another one is on its way")
	case index <= d.reached:
		return errOvertaken
	}
	if err := d.discardFinished(); err != nil {
		return err
	}
	d.open, d.coming = true, index
	return nil
}

// closeCopy lets go of the copy on its way.
func (d *stateDirs) closeCopy() error {
	defer d.take()()
	d.open = false
	return d.discardStale()
}

// discardCopy discards the copy on its way, if there is one.
func (d *stateDirs) discardCopy() error {
	err := d.discard(d.copy())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// discardStale discards a copy that nobody is writing and nobody can use.
// Whoever calls it has the turn.
func (d *stateDirs) discardStale() error {
	if d.open || d.coming > d.reached {
		return nil
	}
	d.coming = 0
	return d.discardCopy()
}

// keep makes the copy on its way, which is whole and synced, a finished one.
func (d *stateDirs) keep(image consensus.Image) error {
	defer d.take()()
	if image.Index <= d.reached {
		return errOvertaken
	}
	if err := os.Rename(d.copy(), d.state(image.Index)); err != nil {
		return err
	}
	if err := checkfile.SyncDir(d.dir); err != nil { // the log must not name it
		return errors.Join(err, os.Rename(d.state(image.Index), d.copy()))
	}
	d.coming, d.finished = 0, image
	return nil
}

// overtake puts copies that the log has brought this replica past out of the
// way. After it the log may have index as its checkpoint.
func (d *stateDirs) overtake(index id.Index) error {
	defer d.take()()
	d.reached = max(d.reached, index)
	if d.finished.Index <= index {
		if err := d.discardFinished(); err != nil {
			return err
		}
	}
	return d.discardStale()
}

// install makes sure that the finished copy of index is there, now that the log
// has named it, and puts older ones out of the way.
func (d *stateDirs) install(index id.Index) error {
	defer d.take()()
	if d.finished.Index != index {
		return errors.New("it is not there")
	}
	d.finished = consensus.Image{}
	d.reached = max(d.reached, index)
	return d.discardStale()
}

// discardFinished durably discards the finished copy, if there is one. Whoever
// calls it has the turn.
func (d *stateDirs) discardFinished() error {
	if d.finished.Index == 0 {
		return nil
	}
	err := d.discard(d.state(d.finished.Index))
	if errors.Is(err, fs.ErrNotExist) { // the last try came so far
		err = nil
	}
	if err == nil {
		err = checkfile.SyncDir(d.dir)
	}
	if err != nil {
		return err
	}
	d.finished = consensus.Image{}
	return nil
}

// find takes the state of index, which is above the log's checkpoint, for the finished
// copy, instead of an older one. If it does not say of what, it is of no use.
func (d *stateDirs) find(index id.Index) error {
	if err := d.discardFinished(); err != nil {
		return err
	}
	p, err := readProgress(d.state(index))
	if errors.Is(err, errNoCopy) || err == nil && p.image.Index != index {
		return d.discard(d.state(index))
	}
	d.finished = p.image
	return err
}

// discard takes the name from a directory that is to be removed, so that what a
// crash leaves of it is not taken for anything. It is one step: in two, clear could
// come in between.
func (d *stateDirs) discard(dir string) error {
	if err := os.Rename(dir, filepath.Join(d.dir, gonePrefix+rand.Text())); err != nil {
		return err
	}
	d.discarded.Ring()
	return nil
}

// clear removes what was discarded, gently, until ctx ends.
func (d *stateDirs) clear(ctx context.Context) error {
	names, err := os.ReadDir(d.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasPrefix(name.Name(), gonePrefix) {
			err = errors.Join(err, removeGently(ctx, filepath.Join(d.dir, name.Name())))
		}
	}
	return err
}

// removeRests is how many times as long as a file took to be removed nobody removes
// the next one.
const removeRests = 9

// removeGently removes a directory, one file after the other, until ctx ends. The
// kernel takes a processor, and the journal of the disk, for milliseconds to free a
// table; for a whole state at once it held up the writes of this host.
func removeGently(ctx context.Context, dir string) error {
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		begun := time.Now()
		if err := os.Remove(path); err != nil {
			return err
		}
		return loop.Pause(ctx, removeRests*time.Since(begun))
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(dir) // empty directories
}
