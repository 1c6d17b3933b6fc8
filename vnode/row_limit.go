package vnode

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file enforces catalog.MaxRowTextBytes, so that a backup or an export can hold every row. In
// most tables the declared lengths imply the limit, and this code does not run. In the others, writes
// of different columns at one timestamp add up, so the leader reads the stored rows first.

func hasText(rows *col.Rows) bool {
	return slices.ContainsFunc(rows.Columns, func(c col.Values) bool { return c.TextBytes() > 0 })
}

// submitWideRows is submit for an insert that could make a row too large. Such inserts take turns, so
// that each sees the rows of the previous one.
func (v *Vnode) submitWideRows(ctx context.Context, stmtID op.StatementID, w *waiter) (apply.Outcome, error) {
	select {
	case v.wideInsert <- struct{}{}:
		defer func() { <-v.wideInsert }()
	case <-ctx.Done():
		return apply.Outcome{}, fmt.Errorf("statement not proposed: %w", context.Cause(ctx))
	}
	byTable := map[string][]*op.TableRows{}
	for _, t := range w.wideRows {
		byTable[t.Table] = append(byTable[t.Table], t)
	}
	for table, mentions := range byTable {
		if err := v.checkRowLimit(ctx, table, mentions); err != nil {
			return v.duplicateOrRefusal(ctx, stmtID, err)
		}
	}
	return v.submit(ctx, w)
}

// checkRowLimit returns a fault.ErrTooLarge if the new rows of a table exceed the limit, together with
// the stored values that they do not replace.
func (v *Vnode) checkRowLimit(ctx context.Context, table string, mentions []*op.TableRows) error {
	sizes := rowSizes{bytes: map[int64]int{}, written: map[textCell]int{}}
	for _, t := range mentions {
		sizes.addNew(t)
	}
	times := slices.Sorted(maps.Keys(sizes.bytes))
	if t := v.Table(table); t != nil && len(times) > 0 {
		q := scan.Query{Name: table, Tables: []*catalog.Table{t}, Range: block.Range{From: times[0], To: times[len(times)-1] + 1}}
		for _, c := range t.Schema().Live() {
			if c.Type.Storage() == col.StoreBytes {
				q.Columns = append(q.Columns, c.Name)
			}
		}
		const skipDamage = true
		if err := v.visit(ctx, q, scan.Visitor{Rows: sizes.addStored}, skipDamage); err != nil {
			return err
		}
	}
	for _, ts := range times {
		if bytes := sizes.bytes[ts]; bytes > catalog.MaxRowTextBytes {
			return fmt.Errorf("%w: the texts of table %s at timestamp %d would total %d bytes, the limit is %d; use several rows",
				fault.ErrTooLarge, table, ts, bytes, catalog.MaxRowTextBytes)
		}
	}
	return nil
}

type textCell struct {
	time   int64
	column string
}

// rowSizes computes the bytes of text that the rows of one table will have after an insert.
type rowSizes struct {
	bytes   map[int64]int    // by timestamp
	written map[textCell]int // the length of each text of the insert
}

func (s rowSizes) addNew(t *op.TableRows) {
	from, to := t.Span()
	for i := range t.Rows.Columns {
		c := &t.Rows.Columns[i]
		for row := from; row < to && c.HasTexts(); row++ {
			if t.SkipNulls && c.Nulls.Get(row) {
				continue
			}
			cell := textCell{t.Rows.Timestamps[row], c.Name}
			s.bytes[cell.time] += len(c.Bytes(row)) - s.written[cell]
			s.written[cell] = len(c.Bytes(row))
		}
	}
}

func (s rowSizes) addStored(rows *col.Rows) error {
	for row, ts := range rows.Timestamps {
		if _, changes := s.bytes[ts]; !changes {
			continue
		}
		for i := range rows.Columns {
			c := &rows.Columns[i]
			if _, replaced := s.written[textCell{ts, c.Name}]; !replaced {
				s.bytes[ts] += len(c.Bytes(row))
			}
		}
	}
	return nil
}
