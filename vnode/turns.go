package vnode

import (
	"container/list"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file orders the writes that may change the same value, so that changes.go can read what each one replaces. It runs
// on the leader, in the writers' goroutines. Apply and the log know nothing of it.
//
// Reading before every write would cost more than the write. But nearly all rows are newer than their table's last, and
// can replace nothing. So each write takes a turn, and claims the timestamps of its tables up to its last row
// (catalog.Claim). A table with a row that is claimed already is late. Only a write with late tables waits: for the
// earlier turns that may have one of those tables, one of its times and one of its columns. It then reads.
//
// A claim says nothing about the rows of an earlier term, or of a table that Apply has just created or cloned. Such
// a table counts as late until a write has waited for all its earlier turns, and has looked up its newest row.
//
// Invariants:
//
//   - If two writes have a row and a column in common, the second reads after the first is applied or has failed.
//   - A write waits only for earlier turns, so there is no deadlock.
//   - A write is proposed only in the term of its turn, after the entries of all earlier terms are applied.

// A claim is one table of a write.
type claim struct {
	table       *catalog.Table   // nil if the write may create it
	stable      catalog.ObjectID // if not zero, the write finds the table by name, and needs a child of this super table
	name        string
	first, last int64 // the timestamps of its rows; both are tagTime for a change of tags

	offset, blocks int32         // where its length-prefixed blocks begin in the statement's body, and their number
	version        block.Version // of the blocks; block.Absent if they get that of the statement
	merges         bool          // the statement replaces some of its own values, so it is always late
	unbounded      bool          // set by take: the newest stored row of the table is unknown
}

// tagTime stands for the tags of a table. It is older than any row, so a change of tags is always late.
const tagTime = math.MinInt64

// allColumns is the turn.columns of a write that may have any column.
const allColumns = math.MaxUint64

// A turn is the place of one write among the others. Its fields are constant once take has returned.
type turn struct {
	term        id.Term
	tables      []uint32 // the hashes of their names
	first, last int64    // of all claims
	columns     uint64   // has the bit id%64 of each column

	element *list.Element
	holders atomic.Int32  // the writer, and the batcher for each statement in flight
	ended   chan struct{} // closed when no holder is left
}

// turns holds the turns of a replica that have not ended.
type turns struct {
	caughtUp atomic.Uint64 // the last term in which this leader has applied the entries of earlier ones

	mu struct {
		sync.Mutex           // also guards the catalog.Claim of all tables; the catalog's lock may be acquired under it
		open       list.List // of *turn, the oldest first
	}
}

// takeTurn returns a new turn, and those of claims that are late. The caller must release the turn.
func (v *Vnode) takeTurn(ctx context.Context, claims []claim, columns uint64) (_ *turn, late []claim, _ error) {
	q, term := &v.turns, v.LeaderTerm()
	if term == 0 {
		return nil, nil, &consensus.NotLeaderError{Group: v.cfg.Group}
	}
	if q.caughtUp.Load() != uint64(term) {
		if err := v.ReadIgnoringSeal(ctx); err != nil {
			return nil, nil, notProposedError(ctx, err)
		}
		q.caughtUp.Store(uint64(term))
	}

	t := &turn{
		term: term, tables: make([]uint32, len(claims)), first: math.MaxInt64, last: math.MinInt64, columns: columns,
		ended: make(chan struct{}),
	}
	t.holders.Store(1)
	late, err := q.take(t, claims, v.current.Load().Catalog())
	if err != nil {
		q.release(t)
		return nil, nil, err
	}
	return t, late, nil
}

// notProposedError returns the error of a statement that has failed with err before it was queued.
func notProposedError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("statement not proposed: %w", context.Cause(ctx))
	}
	return err
}

// take appends t to the open turns, and returns the late claims. It fails if a table has been dropped since the write was
// prepared: an UNDROP could bring its rows back before the write is applied.
func (q *turns) take(t *turn, claims []claim, tables *catalog.Catalog) (late []claim, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t.element = q.mu.open.PushBack(t)

	for i := range claims {
		c := &claims[i]
		if c.table == nil {
			c.table = tables.Table(c.name)
		} else {
			c.table = tables.Refresh(c.table) // a clone has its own Claim
			if c.table == nil {
				return nil, fmt.Errorf("%w: %s", fault.ErrNoTable, c.name)
			}
		}
		t.tables[i] = catalog.HashName(c.name, c.table)
		t.first, t.last = min(t.first, c.first), max(t.last, c.last)

		c.unbounded = c.table == nil || c.table.Claim.Term != t.term
		if c.unbounded || c.merges || c.first <= c.table.Claim.Newest {
			late = append(late, *c)
		}
		if c.table != nil {
			c.table.Claim.Newest = max(c.table.Claim.Newest, c.last)
		}
	}
	return late, nil
}

// bound includes the stored rows of a table in its claim. The caller has waited for the table's earlier turns.
func (q *turns) bound(table *catalog.Table, term id.Term, newest int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	table.Claim = catalog.Claim{Newest: max(table.Claim.Newest, newest), Term: term}
}

// release gives up one hold of t, which may be nil.
func (q *turns) release(t *turn) {
	if t == nil || t.holders.Add(-1) > 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.open.Remove(t.element)
	close(t.ended)
}

// await waits for the earlier turns that may write a value of the late claims of t.
func (q *turns) await(ctx context.Context, t *turn, late []claim) error {
	earlier := q.overlapping(t, late)
	if len(earlier) == 0 {
		return nil
	}

	isLate := make(map[uint32]bool, len(late))
	for i := range late {
		isLate[catalog.HashName(late[i].name, late[i].table)] = true
	}
	for _, other := range earlier {
		if !slices.ContainsFunc(other.tables, func(hash uint32) bool { return isLate[hash] }) {
			continue
		}
		select {
		case <-other.ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// overlapping returns the open turns before t that have a time of the late claims, and a column of t. It returns
// all of them if a table is unbounded.
func (q *turns) overlapping(t *turn, late []claim) (earlier []*turn) {
	first, last, all := int64(math.MaxInt64), int64(math.MinInt64), false
	for i := range late {
		c := &late[i]
		first, last, all = min(first, c.first), max(last, c.last), all || c.unbounded && c.table != nil
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	for e := t.element.Prev(); e != nil; e = e.Prev() {
		other, _ := e.Value.(*turn)
		if all || other.first <= last && first <= other.last && other.columns&t.columns != 0 {
			earlier = append(earlier, other)
		}
	}
	return earlier
}
