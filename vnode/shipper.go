package vnode

import (
	"cmp"
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Route says where the tables of a vgroup that is split go. Several goroutines call its
// functions at once.
type Route struct {
	Successors int
	// Of is the successor that gets a table. Super tables go to all.
	Of func(table string) int
	// Send has the master of a successor Adopt a request.
	Send func(ctx context.Context, successor int, request []byte) ([]byte, error)
	// Pace waits until so many bytes may be read.
	Pace func(ctx context.Context, bytes int) error
}

// Shipper makes the successors of a vgroup equal to it, pass by pass, for one term of its
// master. Its first pass asks them what they have, so it goes on where any other has stopped.
// Later passes read only what has changed.
//
// A replica has one at a time. After an error it is of no more use.
type Shipper struct {
	v          *Vnode
	state      *state
	term       id.Term
	route      Route
	successors []successor

	done, tables atomic.Int64 // of the pass at hand
	bytes        atomic.Int64 // of all passes
}

// NewShipper begins to ship. The caller closes the Shipper.
func (v *Vnode) NewShipper(route Route) *Shipper {
	s := &Shipper{v: v, state: v.current.Load(), term: v.Leads(), route: route}
	for i := range route.Successors {
		s.successors = append(s.successors, successor{Shipper: s, number: i})
	}
	return s
}

// Close ends the noting of changes.
func (s *Shipper) Close() {
	s.state.store.Lock()
	defer s.state.store.Unlock()
	s.state.changes = nil
}

// Progress is how many tables the pass at hand has done of how many, and the bytes of rows that
// all passes have sent. Any goroutine may ask.
func (s *Shipper) Progress() (done, tables, bytes int64) {
	return s.done.Load(), s.tables.Load(), s.bytes.Load()
}

// moment is a replica between two entries.
type moment struct {
	position
	view    *store.View
	items   []item
	changes changes // since the moment before
	piping  piping
	round   uint64
	final   bool // it is sealed for that round
}

func (s *state) moment(round uint64) *moment {
	s.store.Lock()
	defer s.store.Unlock()
	split := s.split.Load()
	m := &moment{
		position: s.position(), view: s.store.View(nil, store.Always), items: s.catalog.items(), changes: s.changes,
		piping: s.piping, round: round, final: split.sealed && split.round == round,
	}
	s.changes = changes{}
	return m
}

// shippedAtOnce bounds to how many successors a pass talks at a time.
const shippedAtOnce = 8

// Pass ships all that was acknowledged before the call. It is final if the group is sealed for
// this round: then the successors have everything, and take no further shipment of the round.
func (s *Shipper) Pass(ctx context.Context, round uint64) (final bool, err error) {
	if err := s.v.ReadOn(ctx); err != nil {
		return false, err
	}
	if s.term == 0 || s.v.Leads() != s.term || !s.state.enter() {
		return false, &consensus.NotLeaderError{Group: s.v.cfg.Group}
	}
	defer s.state.leave()
	ctx, done := s.state.during(ctx)
	defer done()
	m := s.state.moment(round)
	defer m.view.Close()
	stables, tables := s.deal(m.items)

	all, passCtx := errgroup.WithContext(ctx)
	all.SetLimit(shippedAtOnce)
	for i := range s.successors {
		all.Go(func() error { return s.successors[i].pass(passCtx, m, stables, tables[i]) })
	}
	err = all.Wait()
	err = cmp.Or(context.Cause(ctx), err)
	return m.final && err == nil, err
}

// deal sorts items into the super tables, and the tables of each successor.
func (s *Shipper) deal(items []item) (stables []item, tables [][]item) {
	tables = make([][]item, len(s.successors))
	for _, it := range items {
		if it.table == nil {
			stables = append(stables, it)
		} else {
			to := s.route.Of(it.table.Name)
			tables[to] = append(tables[to], it)
		}
	}
	s.done.Store(0)
	s.tables.Store(int64(len(items) - len(stables)))
	return stables, tables
}
