package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// state is the data of a replica: a store, and the in-memory structures derived from it.
// Installing a snapshot replaces it with a new state in another directory.
//
// A state is reference counted by enter and leave. After end, enter fails and the contexts of its
// users are cancelled. The state is closed after its last user has left.
type state struct {
	*machine
	cfg   Config
	log   *slog.Logger
	dir   string
	start id.Index     // index of the snapshot that it was created from; zero if it began empty
	store *store.Store // Run flushes, compacts and repairs it; the embedded State reads and writes it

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
	s := &state{cfg: v.cfg, log: v.log, dir: dir, start: start, idle: make(chan struct{})}
	s.repairs.sem = make(chan struct{}, 1)
	s.use.snapshots = make(map[*snapshot]struct{})
	keep := s.cfg.retention()
	storeCatalog := func(records store.Records) (store.Catalog, error) { return newStoreCatalog(keep, records) }
	if s.store, err = store.Open(store.Config{Dir: dir, Disk: s.cfg.Disk, Catalog: storeCatalog, Log: s.log, RecordMemory: recordMemory}); err != nil {
		return nil, err
	}
	if s.machine, err = loadMachine(machineConfig{s.cfg.Group, s.cfg.Cluster, keep}, s.store, start, s.log); err != nil {
		s.close()
		return nil, fmt.Errorf("open state in %s: %w", dir, err)
	}
	s.lifetime, s.cancel = context.WithCancelCause(context.Background())
	return s, nil
}

// load builds the in-memory state from the records, and checks that the other records decode.
func (s *machine) load(records store.Records, start id.Index) error {
	p, err := readPosition(records)
	if err != nil {
		return err
	}
	if durable, err := s.store.Durable(); err != nil || durable < start {
		return cmp.Or(err, fmt.Errorf("%w: the manifest is missing", ErrDamaged))
	}
	if p.skips, err = readSkips(records); err != nil {
		return err
	}
	s.openedAt = p.index
	// The snapshot's index may be that of a later entry without data for the state machine.
	p.index = max(p.index, start)
	s.setPosition(p)
	split, err := loadSplit(records)
	if err != nil {
		return err
	}
	s.split.Store(split)
	if s.editor, err = loadCatalog(records); err != nil {
		return err
	}
	s.catalog = s.editor.catalog
	s.editor.writtenUpTo(p.hlcTime)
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

// WithRepair is like WithView, but if read encounters damage, it repairs it and calls read again.
func (v *Vnode) WithRepair(ctx context.Context, read func(context.Context, *View) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		return s.retryAfterRepair(ctx, func() error { return read(ctx, &s.View) })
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
func (s *View) position() position { return *s.applied.Load() }

func (s *machine) setPosition(p position) { s.applied.Store(&p) }

// Size returns the approximate disk size in bytes of the rows once they are flushed, and the bytes
// of entries that were applied since Open.
func (v *Vnode) Size() (stored, applied uint64) {
	if s, err := v.enter(); err == nil { // a closed replica stores nothing
		defer s.leave()
		stored = s.store.Size()
	}
	return stored, v.appliedBytes.Load()
}
