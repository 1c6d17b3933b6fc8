package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// state is what a replica holds: a store, and what is kept in memory of it. A
// copy that takes its place is another state, in another directory.
//
// It is in use from enter to leave. Once it has ended nobody enters it any more,
// those who are in it are told, and when the last one has left it is closed.
type state struct {
	cfg   Config
	log   *slog.Logger
	dir   string
	start id.Index // of a copy: everything up to here was in it; zero for a state that began empty
	// store is locked by Apply, and for a moment by who needs catalog and store as of one entry.
	store *store.Store

	catalog   *catalog                   // written by Apply
	redefined atomic.Uint64              // counts the calls of Apply that have changed the catalog
	dedup     *dedupWindow               // written by Apply
	executed  []executed                 // owned by Apply
	tails     packer                     // owned by Apply
	single    []singleRow                // likewise: memory
	changes   changes                    // guarded by the store's lock
	split     atomic.Pointer[splitState] // written by Apply
	applied   atomic.Pointer[position]   // written by Apply

	piping piping // guarded by the store's lock
	owners seriesOwners
	piped  atomic.Pointer[pipingView] // written by Apply

	openedAt id.Index // last entry that the store held when it was opened; Apply skips entries up to it

	repairs repairs

	life   context.Context // ends with the state; its cause is why
	finish context.CancelCauseFunc
	idle   chan struct{} // closed once the state has ended and nobody is in it
	use    struct {
		sync.Mutex
		users     int
		ended     bool
		snapshots map[*snapshot]struct{} // open ones: close lets go of their views
	}
}

// openState opens the state in dir. start is the index of the snapshot that the
// state was created from, or zero if it began empty.
func (v *Vnode) openState(dir string, start id.Index) (_ *state, err error) {
	s := &state{cfg: v.cfg, log: v.log, dir: dir, start: start, dedup: newDedupWindow(), idle: make(chan struct{})}
	s.repairs.turn = make(chan struct{}, 1)
	s.use.snapshots = make(map[*snapshot]struct{})
	if s.store, err = store.Open(store.Config{Dir: dir, Disk: s.cfg.Disk, Catalog: s.cfg.storeCatalog, Log: s.log, RecordMemory: recordMemory}); err != nil {
		return nil, err
	}
	if err := s.load(s.store.Records()); err != nil {
		s.close()
		return nil, fmt.Errorf("open state in %s: %w", dir, err)
	}
	s.life, s.finish = context.WithCancelCause(context.Background())
	return s, nil
}

// load reads what is kept in memory from the records, and proves that the others can be read.
func (s *state) load(records store.Records) error {
	p, err := readPosition(records)
	if err != nil {
		return err
	}
	if durable, err := s.store.Durable(); err != nil || durable < s.start {
		return cmp.Or(err, fmt.Errorf("%w: the manifest is gone", ErrDamaged))
	}
	if p.skips, err = readSkips(records); err != nil {
		return err
	}
	s.openedAt = p.index
	// Entries without data for a state machine may stand before the copy's index.
	p.index = max(p.index, s.start)
	s.setPosition(p)
	split, err := loadSplit(records)
	if err != nil {
		return err
	}
	s.split.Store(split)
	if s.catalog, err = loadCatalog(records); err != nil {
		return err
	}
	s.catalog.writtenUpTo(p.stamp)
	if s.executed, err = loadExecuted(records); err != nil {
		return err
	}
	checkErasures := func(_ objectID, record []byte) error {
		_, err := parseErasures(record)
		return err
	}
	s.owners, err = readSeriesOwners(records)
	return errors.Join(err, s.loadPiping(records),
		walkObjects(records, []byte{keyErased}, checkErasures),
		walkObjects(records, []byte{keySharedErased}, checkErasures),
		walkObjects(records, []byte{keyDedup}, func(index objectID, record []byte) error {
			return loadOutcomes(s.dedup, id.Index(index), record)
		}))
}

// enter uses the current state, until leave.
func (v *Vnode) enter() (*state, error) {
	for {
		s := v.current.Load()
		if s.enter() {
			return s, nil
		}
		if v.current.Load() == s {
			return nil, ErrClosed
		} // else it was replaced in this moment
	}
}

// withState calls use with the current state. The context that it passes also ends when the
// state is replaced or closed.
func (v *Vnode) withState(ctx context.Context, use func(context.Context, *state) error) error {
	s, err := v.enter()
	if err != nil {
		return err
	}
	defer s.leave()
	ctx, done := s.during(ctx)
	defer done()
	return use(ctx, s)
}

// reading is like withState, but calls read again after the damage that it met was repaired.
func (v *Vnode) reading(ctx context.Context, read func(context.Context, *state) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		return s.despiteDamage(ctx, func() error { return read(ctx, s) })
	})
}

// enter counts a user of the state, unless it has ended.
func (s *state) enter() bool {
	s.use.Lock()
	defer s.use.Unlock()
	if s.use.ended {
		return false
	}
	s.use.users++
	return true
}

func (s *state) leave() {
	s.use.Lock()
	defer s.use.Unlock()
	s.use.users--
	s.restLocked()
}

// end lets nobody in any more, and tells those who are in it why.
func (s *state) end(why error) {
	s.finish(why)
	s.use.Lock()
	defer s.use.Unlock()
	s.use.ended = true
	s.restLocked()
}

func (s *state) restLocked() {
	if s.use.ended && s.use.users == 0 {
		close(s.idle)
	}
}

// during is ctx until the state ends. done is to be called when what it is for
// is over.
func (s *state) during(ctx context.Context) (during context.Context, done func()) {
	during, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.life, func() { cancel(context.Cause(s.life)) })
	return during, func() {
		stop()
		cancel(nil)
	}
}

// close closes the store of a state that has ended and is idle.
func (s *state) close() {
	for snap := range s.use.snapshots {
		snap.dump.Close()
	}
	s.store.Close()
}

// position is how far the log is applied.
func (s *state) position() position { return *s.applied.Load() }

func (s *state) setPosition(p position) { s.applied.Store(&p) }

// Size returns about how many bytes the rows take on the disk once they are flushed, and how many
// bytes of entries were applied since Open.
func (v *Vnode) Size() (stored, applied uint64) {
	if s, err := v.enter(); err == nil { // a closed replica stores nothing
		defer s.leave()
		stored = s.store.Size()
	}
	return stored, v.appliedBytes.Load()
}
