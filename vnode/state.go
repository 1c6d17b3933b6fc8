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

// state is the data of a replica: a store, and the in-memory structures derived from it.
// Installing a snapshot replaces it with a new state in another directory.
//
// A state is reference counted by enter and leave. After end, enter fails and the contexts of its
// users are cancelled. The state is closed after its last user has left.
type state struct {
	cfg   Config
	log   *slog.Logger
	dir   string
	start id.Index // index of the snapshot that it was created from; zero if it began empty
	// store is locked by Apply, and briefly by readers that need the catalog and the store as of
	// the same entry.
	store *store.Store

	catalog        *catalog                   // written by Apply
	catalogChanges atomic.Uint64              // counts the calls of Apply that have changed the catalog
	dedup          *dedupWindow               // written by Apply
	executed       []executed                 // owned by Apply
	tails          packer                     // owned by Apply
	single         []singleRow                // scratch buffer; owned by Apply
	changes        changes                    // guarded by the store's lock
	split          atomic.Pointer[splitState] // written by Apply
	applied        atomic.Pointer[position]   // written by Apply

	pipes     pipeState // guarded by the store's lock
	owners    seriesOwners
	pipesView atomic.Pointer[pipeStateView] // written by Apply

	openedAt id.Index // last entry that the store held when it was opened; Apply skips entries up to it

	repairs repairs

	lifetime context.Context // cancelled by end, with the reason as its cause
	cancel   context.CancelCauseFunc
	idle     chan struct{} // closed once the state has ended and has no users
	use      struct {
		sync.Mutex
		users     int
		ended     bool
		snapshots map[*snapshot]struct{} // open snapshots; close releases their views
	}
}

// openState opens the state in dir. start is the index of the snapshot that the
// state was created from, or zero if it began empty.
func (v *Vnode) openState(dir string, start id.Index) (_ *state, err error) {
	s := &state{cfg: v.cfg, log: v.log, dir: dir, start: start, dedup: newDedupWindow(), idle: make(chan struct{})}
	s.repairs.sem = make(chan struct{}, 1)
	s.use.snapshots = make(map[*snapshot]struct{})
	if s.store, err = store.Open(store.Config{Dir: dir, Disk: s.cfg.Disk, Catalog: s.cfg.storeCatalog, Log: s.log, RecordMemory: recordMemory}); err != nil {
		return nil, err
	}
	if err := s.load(s.store.Records()); err != nil {
		s.close()
		return nil, fmt.Errorf("open state in %s: %w", dir, err)
	}
	s.lifetime, s.cancel = context.WithCancelCause(context.Background())
	return s, nil
}

// load builds the in-memory state from the records, and checks that the other records decode.
func (s *state) load(records store.Records) error {
	p, err := readPosition(records)
	if err != nil {
		return err
	}
	if durable, err := s.store.Durable(); err != nil || durable < s.start {
		return cmp.Or(err, fmt.Errorf("%w: the manifest is missing", ErrDamaged))
	}
	if p.skips, err = readSkips(records); err != nil {
		return err
	}
	s.openedAt = p.index
	// The snapshot's index may be that of a later entry without data for the state machine.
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
	s.catalog.writtenUpTo(p.hlcTime)
	if s.executed, err = loadExecuted(records); err != nil {
		return err
	}
	checkTombstones := func(_ objectID, record []byte) error {
		_, err := parseRangeTombstones(record)
		return err
	}
	s.owners, err = readSeriesOwners(records)
	return errors.Join(err, s.loadPipeState(records),
		walkObjects(records, []byte{keyRangeTombstones}, checkTombstones),
		walkObjects(records, []byte{keySharedRangeTombstones}, checkTombstones),
		walkObjects(records, []byte{keyDedup}, func(index objectID, record []byte) error {
			return loadOutcomes(s.dedup, id.Index(index), record)
		}))
}

// enter returns the current state with a reference, which the caller releases with leave. It
// returns ErrClosed after Close.
func (v *Vnode) enter() (*state, error) {
	for {
		s := v.current.Load()
		if s.enter() {
			return s, nil
		}
		if v.current.Load() == s {
			return nil, ErrClosed
		} // otherwise it was just replaced; retry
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
	ctx, done := s.withLifetime(ctx)
	defer done()
	return use(ctx, s)
}

// readWithRepair is like withState, but if read encounters damage, it repairs it and calls read again.
func (v *Vnode) readWithRepair(ctx context.Context, read func(context.Context, *state) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		return s.retryAfterRepair(ctx, func() error { return read(ctx, s) })
	})
}

// enter takes a reference to the state. It returns false if the state has ended.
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
	s.signalIdleLocked()
}

// end rejects new users, and cancels the contexts of the current users with reason as the cause.
func (s *state) end(reason error) {
	s.cancel(reason)
	s.use.Lock()
	defer s.use.Unlock()
	s.use.ended = true
	s.signalIdleLocked()
}

// signalIdleLocked closes s.idle if the state has ended and has no users.
func (s *state) signalIdleLocked() {
	if s.use.ended && s.use.users == 0 {
		close(s.idle)
	}
}

// withLifetime returns a child of ctx that is also cancelled when the state ends. The caller must call
// done to release it.
func (s *state) withLifetime(ctx context.Context) (stateCtx context.Context, done func()) {
	stateCtx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.lifetime, func() { cancel(context.Cause(s.lifetime)) })
	return stateCtx, func() {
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

// position returns the applied log position.
func (s *state) position() position { return *s.applied.Load() }

func (s *state) setPosition(p position) { s.applied.Store(&p) }

// Size returns the approximate disk size in bytes of the rows once they are flushed, and the bytes
// of entries that were applied since Open.
func (v *Vnode) Size() (stored, applied uint64) {
	if s, err := v.enter(); err == nil { // a closed replica stores nothing
		defer s.leave()
		stored = s.store.Size()
	}
	return stored, v.appliedBytes.Load()
}
