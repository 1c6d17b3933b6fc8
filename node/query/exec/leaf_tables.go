package exec

import (
	"context"
	"errors"
	"hash/crc32"
	"iter"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file lists the tables that a Leaf reads. It evaluates conditions on tags for a chunk of
// tables at a time, as a batch with one row for each table.

// maxChunkTables bounds the tables that are read from one view of the store.
const maxChunkTables = 1024

// valueOf returns the value of a field that is constant within t.
func (l *Leaf) valueOf(f *Field, schema *catalog.Schema, t *catalog.Table) col.Value {
	switch f.Kind {
	case FieldTableName:
		return col.Value{Type: col.TypeVarchar, Text: t.Name}
	case FieldDatabaseName:
		return col.Value{Type: col.TypeVarchar, Text: l.database}
	case FieldAbsent:
		return col.Value{}
	}
	return schema.Tag(t, f.Index)
}

// loadTables sets b to the TableFields of tables.
func (l *Leaf) loadTables(b *Batch, schema *catalog.Schema, tables ...*catalog.Table) {
	Reset(b)
	for _, t := range tables {
		for i := range l.TableFields {
			b.Columns[i].AppendValue(l.valueOf(&l.TableFields[i], schema, t))
		}
	}
	b.Rows = len(tables)
}

// TablePredicate returns TableFilter as a function, or nil if there is no filter. The function is
// not safe for concurrent use.
func (l *Leaf) TablePredicate(m *alloc.Allocator, schema *catalog.Schema) func(*catalog.Table) bool {
	if l.TableFilter == nil {
		return nil
	}
	b := NewBatch(m, columnsOfFields(l.TableFields))
	return func(t *catalog.Table) bool {
		l.loadTables(b, schema, t)
		return l.TableFilter.Eval(b).Value(0).Int != 0
	}
}

// candidates returns the tables that may pass the filter, in name order, starting at the name from.
func (s *pageScan) candidates(from string) iter.Seq[*catalog.Table] {
	switch {
	case s.src.Table != nil:
		return slices.Values([]*catalog.Table{s.src.Table})
	case s.Names == nil:
		selection := catalog.Selection{From: from, Tags: s.TagMatches, Omit: s.omission}
		if s.src.Vnode.RetaggedSince(s.horizon) { // the index has only the current values
			selection = catalog.Selection{From: from}
		}
		return s.src.Vnode.SelectChildren(s.src.Stable, selection)
	}
	first, _ := slices.BinarySearch(s.Names, from)
	return func(yield func(*catalog.Table) bool) {
		for _, name := range s.Names[first:] {
			if t := s.src.Vnode.Table(name); t != nil && t.StableID() == s.src.Stable.ID && !yield(t) {
				return
			}
		}
	}
}

// inSlice reports whether t is among the tables that the request covers. The hash differs from the
// one that assigns tables to vgroups, which would put all tables of a vgroup into one slice.
func (s *pageScan) inSlice(t *catalog.Table) bool {
	r := s.request
	return r.Slices <= 1 || int(crc32.ChecksumIEEE([]byte(t.Name))%uint32(r.Slices)) == r.Slice
}

// chunkFunc receives tables that passed the filter, and a row of TableKeys for each.
type chunkFunc func(tables []*catalog.Table, keys *Batch) error

// listTables passes the selected tables to visit, starting at the name from. It ends the page if full
// returns true between two chunks.
func (s *pageScan) listTables(ctx context.Context, from string, full func() bool, visit chunkFunc) error {
	columns, m := columnsOfFields(s.TableFields), s.scratch.Fork(ctx)
	defer m.Release()
	width := 2*RowWidth(columns) + evalWidth(s.TableFilter) + evalWidth(s.TableKeys...)
	if s.EmptyGroups { // a page cannot end within the tables that have no rows
		width += RowWidth(s.Columns)
	}
	size := min(batchRows(width), maxChunkTables)

	fields, selected, keys := NewBatch(m, columns), newSelection(m, columns), NewBatch(m, ColumnsOf(s.TableKeys))
	flush := func(tables []*catalog.Table) error {
		b := fields
		s.loadTables(b, s.src.Schema, tables...)
		if s.TableFilter != nil {
			b = selected.filter(b, s.TableFilter)
			tables = pick(tables, selected.rows)
		}
		if s.listedValues != nil {
			tables = s.dropListed(tables)
			b = fields
			s.loadTables(b, s.src.Schema, tables...)
		}
		if err := cpu.Yield(ctx); err != nil || len(tables) == 0 {
			return err
		}
		return visit(tables, eval(keys, s.TableKeys, b))
	}

	var chunk []*catalog.Table
	for t := range s.candidates(from) {
		if len(chunk) == size {
			if err := flush(chunk); err != nil {
				return err
			}
			chunk = chunk[:0]
			if full() {
				s.next = &route.Position{Table: t.Name, Time: math.MinInt64, Tables: s.tableSet()}
				return nil
			}
		}

		if !s.inSlice(t) {
			continue
		}
		t = s.atHorizon(t)
		if t != nil {
			chunk = alloc.Append(m, chunk, t)
		}
	}
	return flush(chunk)
}

// inTableOrder passes the tables of a page in table order to visit, until the page ends.
func (s *pageScan) inTableOrder(ctx context.Context, full func() bool, visit chunkFunc) error {
	resumed := false // the table within which the previous page ended has been found
	err := s.listTables(ctx, s.from.Table, full, func(tables []*catalog.Table, keys *Batch) error {
		if s.startOf(tables[0]) != math.MinInt64 {
			resumed = true
			if err := s.checkResumed(tables[:1]); err != nil {
				return err
			}
		}
		return visit(tables, keys)
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	if err != nil || resumed {
		return err
	}
	return s.checkResumed()
}
