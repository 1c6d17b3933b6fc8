package exec

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file computes the pages of a Leaf with a Reducer.

// A Reducer computes rows of its own from the Outputs of one table after another, in ascending time.
// It divides its result for a table by positions, at which a page can end. math.MinInt64 is the first.
// A row that has NULL in all stored columns must not affect the result, because it may be omitted.
type Reducer interface {
	// Range returns the timestamps on which the result depends from a position on.
	Range(position int64) block.Range
	// Needs reports whether the result may depend on a row with a timestamp from first to last.
	Needs(first, last int64) bool
	// Begin starts the result of a table at a position.
	Begin(table string, position int64)
	// Add takes the next rows of the table. End follows the last of them.
	Add(rows *Batch, emit EmitUpTo) error
	End(emit EmitUpTo) error
}

// EmitUpTo receives the rows of a Reducer, possibly none, that complete its result before a position.
// That position must be later than the one at which the Reducer began.
type EmitUpTo func(rows *Batch, position int64) error

// reduce fills the page with the result of the Reducer, in table order.
func (s *pageScan) reduce(ctx context.Context) error {
	var current *catalog.Table // nil unless the Reducer has begun a table
	emit := func(rows *Batch, position int64) error {
		Append(s.out, rows, 0, rows.Rows)
		if s.full() {
			return s.endPage(current, position-1)
		}
		return cpu.Yield(ctx)
	}

	// moveTo ends the current table, and begins t unless it is nil.
	moveTo := func(t *catalog.Table) error {
		if current != nil {
			if err := s.Reducer.End(emit); err != nil {
				return err
			}
		}
		current = t
		if t != nil {
			s.Reducer.Begin(t.Name, s.startOf(t))
		}
		return nil
	}

	return s.inTableOrder(ctx, s.full, func(tables []*catalog.Table, _ *Batch) error {
		err := s.read(ctx, tables, tableReader{
			begin: func(i int) block.Range { return s.Reducer.Range(s.startOf(tables[i])) },
			block: func(_ int, b *scan.Summary) bool { return !s.Reducer.Needs(b.First, b.Last) },
			needs: func(column int) bool { return column != scan.Timestamp },
			rows: func(i int, rows *Batch, _ int64) error {
				if tables[i] != current {
					if err := moveTo(tables[i]); err != nil {
						return err
					}
				}
				return s.Reducer.Add(rows, emit)
			},
		})
		if err != nil {
			return err
		}
		return moveTo(nil)
	})
}
