package shipper

import (
	"cmp"
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file has the Shipper, which copies a vgroup to its successors, the new vgroups of a split.
// It runs on the old vgroup's leader while clients keep writing, so one copy is not enough. The
// caller repeats Pass, which takes a snapshot and sends each successor the data that it lacks. For
// the final pass, the caller first seals the old vgroup, so that it accepts no more writes.
//
// A round is the number that the mnode gives to each phase of a split (meta.Split). It tells one
// attempt to seal from the next. "View" here means the replica's state (apply.LiveView), not the
// cluster's metadata, and a snapshot is an apply.SplitSnapshot, not a Raft snapshot.
//
// Calls of Pass must not overlap. Within a pass, each successor has its own goroutine
// (successor.go). Those goroutines change only their own successor and the atomic counters.

// Source is the replica that a Shipper copies. *vnode.Vnode implements it, and documents the methods.
type Source interface {
	View() (view *apply.LiveView, release func(), err error)
	WithView(ctx context.Context, use func(context.Context, *apply.LiveView) error) error
	ReadIgnoringSeal(ctx context.Context) error
	Group() id.Group
	LeaderTerm() id.Term
	NextSplitSequence() uint64
}

// Route connects a Shipper to the successors of a split. Its functions are called concurrently.
type Route struct {
	Successors int
	// SuccessorOf returns the index of the successor that receives a table. Super tables go to all.
	SuccessorOf func(table string) int
	// Send delivers a request to Adopt on the leader of a successor, and returns its response.
	Send func(ctx context.Context, successor int, request []byte) ([]byte, error)
	// Throttle is the rate limiter. It blocks until the given number of bytes may be read.
	Throttle func(ctx context.Context, bytes int) error
}

// Shipper copies a vgroup to its successors in repeated passes, during one term of its leader. The
// first pass compares with the successors, so it resumes the work of any earlier Shipper. Later
// passes read only the changes.
//
// A replica can have only one Shipper at a time. A Shipper must not be used after an error.
type Shipper struct {
	replica    Source
	view       *apply.LiveView // the state whose changes are tracked; nil if the replica was closed
	term       id.Term
	route      Route
	successors []successor

	done, tables atomic.Int64 // progress of the current pass
	bytes        atomic.Int64 // total of all passes
}

// New returns a Shipper for the current term. The caller must close it.
func New(v Source, route Route) *Shipper {
	s := &Shipper{replica: v, route: route}
	if view, release, err := v.View(); err == nil { // otherwise Pass fails
		s.view, s.term = view, v.LeaderTerm()
		release() // Pass acquires the view again, and checks that it is the same one
	}
	for i := range route.Successors {
		s.successors = append(s.successors, successor{Shipper: s, number: i})
	}
	return s
}

// Close stops the tracking of changes.
func (s *Shipper) Close() {
	if s.view != nil {
		s.view.StopTracking()
	}
}

// Progress returns the finished and total tables of the current pass, and the bytes of rows that
// all passes have sent. It is safe for concurrent use.
func (s *Shipper) Progress() (done, tables, bytes int64) {
	return s.done.Load(), s.tables.Load(), s.bytes.Load()
}

// maxConcurrentSuccessors limits the successors that a pass sends to concurrently.
const maxConcurrentSuccessors = 8

// Pass ships every write that was acknowledged before the call. The pass is final if the group is
// sealed for round. The successors then have all data, and reject further batches of that round.
func (s *Shipper) Pass(ctx context.Context, round uint64) (final bool, err error) {
	if err := s.replica.ReadIgnoringSeal(ctx); err != nil {
		return false, err
	}
	started := false
	err = s.replica.WithView(ctx, func(ctx context.Context, view *apply.LiveView) (err error) {
		started = s.term != 0 && s.replica.LeaderTerm() == s.term && view == s.view
		if started {
			final, err = s.shipSnapshot(ctx, round)
		}
		return err
	})
	if !started { // the term has ended, or the state was closed or replaced
		return false, &consensus.NotLeaderError{Group: s.replica.Group()}
	}
	return final, err
}

// shipSnapshot takes a snapshot, and brings all successors up to date with it.
func (s *Shipper) shipSnapshot(ctx context.Context, round uint64) (final bool, err error) {
	snapshot := s.view.SplitSnapshot(round)
	defer snapshot.View.Close()
	stables, tables := s.partition(snapshot.Items)

	all, passCtx := errgroup.WithContext(ctx)
	all.SetLimit(maxConcurrentSuccessors)
	for i := range s.successors {
		all.Go(func() error { return s.successors[i].pass(passCtx, snapshot, stables, tables[i]) })
	}
	err = all.Wait()
	err = cmp.Or(context.Cause(ctx), err)
	return snapshot.Final && err == nil, err
}

// partition divides items into the super tables and the tables of each successor, and resets the
// progress.
func (s *Shipper) partition(items []catalog.Item) (stables []catalog.Item, tables [][]catalog.Item) {
	tables = make([][]catalog.Item, len(s.successors))
	for _, it := range items {
		if it.Table == nil {
			stables = append(stables, it)
		} else {
			to := s.route.SuccessorOf(it.Table.Name)
			tables[to] = append(tables[to], it)
		}
	}
	s.done.Store(0)
	s.tables.Store(int64(len(items) - len(stables)))
	return stables, tables
}

// The limits of one request. It is full once it reaches any of them.
const (
	batchBytes      = 128 << 10
	batchItems      = 2048    // tables, blocks, range tombstones or row ranges
	maxComparedRows = 1 << 18 // rows in all ranges
)
