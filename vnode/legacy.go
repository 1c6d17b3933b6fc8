package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode/legacy"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A state that a program below level.Files has left is taken over (docs/format/legacy.md):
//
//	its records are read ──▶ settled ──▶ the way back closes ──▶ its blocks are moved ──▶ it is gone
//
// Invariant: while the way back is open the old store, or none, and the log are the whole replica.

// WayBack is whether programs below level.Files may start on the directory of this host.
type WayBack interface {
	IsOpen() bool
	// Close keeps them out, durably.
	Close(why string) error
}

func (c *Config) wayBackIsOpen() bool { return c.WayBack != nil && c.WayBack.IsOpen() }

func (c *Config) legacy() legacy.Config {
	return legacy.Config{Cluster: c.Cluster, Head: func(start []byte) (legacy.Head, error) {
		h, err := parseHead(start)
		return legacy.Head{Last: h.last, Rows: h.rows, Stamped: h.stamped, Partial: h.partial}, err
	}}
}

// takeover is what a state knows of its old store.
type takeover struct {
	old    atomic.Pointer[legacy.Store] // nil: there is none
	failed atomic.Pointer[error]        // of the last step
	logged atomic.Uint64                // weight of all entries that Apply has met
	raw    bool                         // the records are as the old store had them; owned by Apply
	whole  id.Index                     // and lack nothing up to here

	verdict string // see legacy.Verdict; never changes
}

func (t *takeover) view() store.Legacy {
	if old := t.old.Load(); old != nil {
		return old.View()
	}
	return nil
}

// damage is what is known to be wrong with the rows of an older program; empty: nothing.
func (t *takeover) damage() string {
	if old := t.old.Load(); old != nil {
		return cmp.Or(old.Damage(), t.verdict)
	}
	return t.verdict
}

// openStore opens the store, which begins with the records of an old one unless it has done so
// before. The log has the entries behind checkpointed.
func (s *state) openStore(cfg store.Config, checkpointed id.Index) error {
	old, err := legacy.Open(s.dir, s.cfg.legacy())
	if err != nil {
		return fmt.Errorf("open the old store: %w", err)
	}
	t := &s.takeover
	if t.verdict, err = legacy.Verdict(s.dir); err != nil {
		return err
	}
	t.old.Store(old)
	cfg.Legacy = t.view
	if s.store, err = store.Open(cfg); err != nil || old == nil || old.Precedes(s.store.Records()) {
		return err
	}
	s.store.Close()
	if t.whole, err = old.Whole(s.start, checkpointed); err != nil {
		return fmt.Errorf("open state in %s: %w", s.dir, err)
	}
	t.raw = true
	if err := store.Reset(s.dir); err != nil {
		return err
	}
	if s.store, err = store.Open(cfg); err != nil {
		return err
	}
	return old.Records(s.store.Set)
}

// beginTakeover says, once raw records are loaded, which entries are to be replayed over them.
func (s *state) beginTakeover() {
	if !s.takeover.raw {
		return
	}
	s.whole = s.takeover.whole
	for _, stone := range s.catalog.dropped { // one may have outlived the position of its entry
		s.floor = max(s.floor, id.Index(stone.dropped>>positionBits))
	}
	if at := s.position(); s.settled() {
		s.settleRecords()
		s.catalog.forgetTombstones()
		s.store.Commit(at.index, entryWeight, s.cfg.oldest(at))
	}
}

// settleRecords takes from raw records what is left of dropped tables, once the state is settled.
func (s *state) settleRecords() {
	if !s.takeover.raw {
		return
	}
	s.takeover.raw = false
	view, stables := s.store.View([]store.Series{}, store.Span{}), s.catalog.stablesByID()
	defer view.Close()
	for _, kind := range []byte{keyObject, keyDropped} {
		_ = walkObjects(view.Records, []byte{kind}, func(of objectID, _ []byte) error { // loadCatalog has read them all
			if kind == keyDropped || stables[of] == nil && s.catalog.stored(of) == nil {
				s.store.Delete(objectKey(kind, of))
			}
			return nil
		})
	}
}

// takeOver moves the old store as soon as it may, until it is gone or ctx ends.
func (s *state) takeOver(ctx context.Context) {
	t := &s.takeover
	for begun := false; t.old.Load() != nil; {
		left, _ := t.old.Load().Left()
		moved, err := s.takeStep(ctx)
		if ctx.Err() != nil {
			return
		}
		if was := t.failed.Swap(&err); err != nil && (was == nil || *was == nil) {
			s.log.Warn("the old store can't be converted now", "err", err)
		}
		if moved && !begun {
			begun = true
			s.log.Info("the old store is being converted", "bytes", left)
		}
		pause := time.Second
		if errors.Is(err, ErrDamaged) { // it rarely heals, and each try reads a whole step
			pause = time.Minute
		}
		if !moved && loop.Pause(ctx, pause) != nil {
			return
		}
	}
}

// takeStep frees what was moved, and moves some more.
func (s *state) takeStep(ctx context.Context) (moved bool, err error) {
	if !s.settled() || s.cfg.wayBackIsOpen() {
		return false, nil
	}
	old := s.takeover.old.Load()
	gone, err := old.Free()
	if gone {
		s.takeover.old.Store(nil)
		s.log.Info("the old store is converted and removed")
	}
	if _, more := old.Left(); err != nil || !more || old.Held() {
		return false, err
	}
	err = old.Move(ctx, s.store)
	return err == nil, err
}

// Takeover is how far a replica is with the store of an older program.
type Takeover struct {
	Pending   bool   // there is one
	LeftBytes uint64 // of it
	Err       error  // why it does not get on
	LogBytes  uint64 // about what an older program would replay, while the way back is open
}

// Takeover may be called at any time.
func (v *Vnode) Takeover() Takeover { return v.current.Load().takeover.report() }

func (t *takeover) report() Takeover {
	r := Takeover{LogBytes: t.logged.Load()}
	if old := t.old.Load(); old != nil {
		r.Pending = true
		r.LeftBytes, _ = old.Left()
	}
	if err := t.failed.Load(); err != nil {
		r.Err = *err
	}
	return r
}
