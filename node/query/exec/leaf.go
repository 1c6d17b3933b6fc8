package exec

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file runs the part of a query that is pushed down to the leader of a vgroup. It reads rows
// one table after another. leaf_tables.go lists the tables, leaf_read.go scans them, leaf_merge.go merges them by time,
// leaf_aggregate.go computes partial aggregates, and leaf_reduce.go runs a Reducer.

// FieldKind says where the values of a Field come from.
type FieldKind uint8

// The kinds of field. Those from FieldTag on are constant within a table.
const (
	FieldTime FieldKind = iota
	FieldColumn
	FieldTag
	FieldTableName
	FieldDatabaseName
	FieldAbsent // NULL; see Leaf.Bind
)

// Field is an input column of the expressions of a Leaf.
type Field struct {
	col.Column
	Kind  FieldKind
	Index int // in the tags of the schema, or in Leaf.Stored
	// FilterOnly means that only Leaf.Filter reads the field.
	FilterOnly bool
}

// Leaf is a query of one table or super table within one vgroup.
type Leaf struct {
	Columns []col.Column // of the pages

	// These fields select tables. Names and TagMatches narrow the search, and TableFilter decides.
	Names       []string // sorted; nil allows any name
	TagMatches  []catalog.TagMatch
	TableFields []Field      // the input of TableFilter and TableKeys
	TableFilter *expr.Expr   // nil accepts all
	TableKeys   []*expr.Expr // divide the tables into partitions
	TagsOnly    bool         // return the TableKeys of each table, and read no rows

	// These fields serve a database pattern; see leaf_pattern.go.
	DatabaseFilter *expr.Expr // the part of TableFilter whose only input is DatabaseColumn; may be nil
	database       string

	// These fields select rows and compute their values.
	Range      block.Range
	Descending bool
	Stored     []string   // the columns to read
	Fields     []Field    // the input of Filter and Outputs
	Filter     *expr.Expr // nil accepts all
	Outputs    []*expr.Expr
	// FilterFields is the number of Fields that Filter reads. They come first.
	FilterFields int

	// Order, if set, is the order of the rows across pages: by TableKeys, and then by time.
	Order []SortKey
	// MergesTables means that a partition can have several tables, which Order interleaves.
	MergesTables bool

	// These fields let a page omit rows. The coordinator still applies DISTINCT and LIMIT itself.
	Distinct bool
	Limit    int       // the rows or windows that are needed of each partition; zero means all
	TopBy    []SortKey // if set, Limit counts in this order

	// Aggregation, if set, replaces the rows by partial states. Its input is Outputs. Its keys are
	// TableKeys if there are any.
	Aggregation *Aggregation
	// OutputFields has, for each output, its index in Fields, or -1 if it is computed.
	OutputFields []int
	// EmptyGroups gives every selected table a group, even if it has no matching rows.
	EmptyGroups bool
	// FirstValues means that a table is needed only up to its first row in scan order, and until
	// each output in NotNull has had a value.
	FirstValues bool
	NotNull     []int

	// Reducer, if set, replaces the rows of each table. Its input is Outputs. It serves one page.
	Reducer Reducer
}

// Source is a table or super table in a local replica.
type Source struct {
	Vnode  *vnode.Vnode
	Name   string
	Schema *catalog.Schema
	Table  *catalog.Table  // nil for a super table
	Stable *catalog.Stable // set for a super table and for a child table
}

// stateRowBytes bounds what a row adds to the state of an existing group.
const stateRowBytes = 16

// errPageFull ends the scan of a page.
var errPageFull = errors.New("the page is full")

// pageScan is the state of a Leaf while it computes one page.
//
// It works in scan time, which is the timestamp in an ascending scan and its bitwise complement in a
// descending one. So scan time always increases.
type pageScan struct {
	*Leaf
	src      Source
	request  *route.PageRequest
	from     route.Position
	deadline time.Time
	horizon  catalog.ObjectID // see leaf_resume.go
	usedTags []int            // the tags that the leaf reads

	omission     *catalog.Omission  // nil without a hint; see leaf_hint.go
	listedValues map[col.Value]bool // nil unless the hint asks for distinct values

	out      *Batch
	next     *route.Position // where the page has ended, if rows may follow
	rowsRead int64

	scratch      *alloc.Allocator // for the buffers below
	width        int              // their bytes for each row
	in           Batch            // the values of Fields; shares memory with the stored rows or with copies
	copies       *Batch
	shared       sharedBatch
	outputs      Batch
	decodedBytes int64              // charged for the buffers of the storage engine
	heldBytes    int64              // charged for the rows that it holds beside them
	times        scan.ColumnSummary // the summary of the timestamps of a block
	absent       scan.ColumnSummary // that of a FieldAbsent
}

// Page returns the page that r asks for, allocated from m. A page ends when it reaches r.Bytes or
// has taken r.Duration, so that a long query is a series of short requests.
func (l *Leaf) Page(ctx context.Context, m *alloc.Allocator, src Source, r *route.PageRequest) (*route.Page, error) {
	fields := columnsOfFields(l.Fields)
	scratch := m.Fork(ctx)
	defer scratch.Release()
	s := &pageScan{
		Leaf: l, src: src, request: r, deadline: time.Now().Add(r.Duration),
		from: *cmp.Or(r.After, &route.Position{Time: math.MinInt64}),
		out:  NewBatch(m, l.Columns), scratch: scratch,
		width: RowWidth(fields) + evalWidth(l.Filter) + max(evalWidth(l.Outputs...), RowWidth(l.Columns)),
		in:    *NewBatch(scratch, fields), copies: NewBatch(scratch, fields), shared: sharedBatch{Batch: NewBatch(scratch, fields)},
		outputs: Batch{Columns: alloc.Make[col.Values](scratch, len(l.Outputs))},
	}
	// A Reducer bounds its own output. Without keys and windows, a batch adds a group for each table at most.
	if a := l.Aggregation; l.Reducer != nil || a != nil && a.Grid == nil && len(a.Keys) == 0 {
		s.width = RowWidth(fields) + evalWidth(l.Filter) + evalWidth(l.Outputs...) + stateRowBytes*len(l.Columns)
	}

	s.fixHorizon()
	s.applyTagHint()
	var err error
	switch {
	case l.Range.From >= l.Range.To && !l.EmptyGroups:
	case l.Reducer != nil:
		err = s.reduce(ctx)
	case l.Aggregation != nil:
		err = s.aggregate(ctx)
	case l.MergesTables:
		err = s.mergePartitions(ctx)
	default:
		err = s.collectRows(ctx)
	}
	if err := cmp.Or(cpu.Yield(ctx), err); err != nil {
		return nil, err
	}

	return &route.Page{Columns: s.out.Columns, Rows: s.out.Rows, Next: s.next, RowsRead: s.rowsRead, Horizon: uint64(s.horizon)}, nil
}

func columnsOfFields(fields []Field) []col.Column {
	columns := make([]col.Column, len(fields))
	for i, f := range fields {
		columns[i] = f.Column
	}
	return columns
}

// scanTime converts a timestamp to scan time, or back.
func (l *Leaf) scanTime(ts int64) int64 {
	if l.Descending {
		return ^ts
	}
	return ts
}

// between returns the timestamps of l.Range whose scan times are in [from, to).
func (l *Leaf) between(from, to int64) block.Range {
	if from >= to || l.Range.From >= l.Range.To {
		return block.Range{}
	}
	first, last := from, to-1
	if l.Descending {
		first, last = ^last, ^first
	}
	return block.Range{From: max(first, l.Range.From), To: min(last, l.Range.To-1) + 1}
}

func (s *pageScan) overdue() bool { return time.Until(s.deadline) < 0 }

func (s *pageScan) full() bool { return Bytes(s.out) >= int64(s.request.Bytes) || s.overdue() }

// endPage ends the page after the row of t with the given scan time.
func (s *pageScan) endPage(t *catalog.Table, last int64) error {
	s.next = &route.Position{Table: t.Name, Time: last + 1, Tables: s.tableSet([]*catalog.Table{t})}
	return errPageFull
}

// startOf returns the scan time at which a page in table order begins to read t.
func (s *pageScan) startOf(t *catalog.Table) int64 {
	if t.Name == s.from.Table {
		return s.from.Time
	}
	return math.MinInt64
}

// collectRows fills the page with rows in table order.
func (s *pageScan) collectRows(ctx context.Context) error {
	rows := NewNode("Read", s.Columns, func(ctx context.Context, _ *alloc.Allocator, emit Emit) error {
		return s.inTableOrder(ctx, s.full, func(tables []*catalog.Table, keys *Batch) error {
			if s.TagsOnly {
				return emit(keys)
			}
			return s.emitRows(ctx, tables, emit)
		})
	})
	if s.Distinct {
		rows = Distinct(rows)
	}
	if len(s.TopBy) > 0 {
		rows = Sort(rows, s.TopBy, s.Limit)
	}
	return rows.Run(ctx, s.scratch, func(b *Batch) error {
		Append(s.out, b, 0, b.Rows)
		return nil
	})
}

// emitRows emits the rows of some tables until the page is full or has reached the limit.
func (s *pageScan) emitRows(ctx context.Context, tables []*catalog.Table, emit Emit) error {
	limit, partitionStart := s.Limit, 0
	if len(s.TopBy) > 0 {
		limit = 0
	}

	return s.read(ctx, tables, tableReader{
		firstRows: limit,
		shares:    limit == 0,
		begin: func(i int) block.Range {
			if len(s.TableKeys) > 0 { // each table is a partition
				partitionStart = s.out.Rows
			}
			return s.between(s.startOf(tables[i]), math.MaxInt64)
		},
		rows: func(_ int, b *Batch, _ int64) error { return emit(b) },
		after: func(i int, last int64, delivered bool) error {
			enough := limit > 0 && s.out.Rows-partitionStart >= limit
			switch {
			case enough && len(s.TableKeys) == 0:
				return errPageFull // without a position, because no further page is needed
			case delivered && s.full():
				return s.endPage(tables[i], last)
			case enough:
				return scan.ErrStop
			}
			return nil
		},
	})
}

// filterNeeds is scan.Visitor.Needs for a scan that needs all rows that pass the filter.
func (s *pageScan) filterNeeds(column int) bool {
	if column == scan.Timestamp {
		return s.Filter == nil || s.Filter.MayMatch(s.summaryOfNulls, 1)
	}
	return slices.ContainsFunc(s.Fields[:s.FilterFields], func(f Field) bool { return f.Kind == FieldColumn && f.Index == column })
}

// summaryOfNulls is summaryOf for one row that has NULL in all stored columns.
func (s *pageScan) summaryOfNulls(field int) *scan.ColumnSummary {
	if kind := s.Fields[field].Kind; kind != FieldColumn && kind != FieldAbsent {
		return nil
	}
	s.absent.Nulls = 1
	return &s.absent
}

// visit scans the Stored columns of tables. firstRows is as in scan.Query.
func (s *pageScan) visit(ctx context.Context, tables []*catalog.Table, firstRows int, visitor scan.Visitor) error {
	s.chargeDecoded(&col.Rows{}) // the columns of the buffers exist before the first row
	visitor.Held = func(bytes int64) { s.chargeUpTo(&s.heldBytes, bytes) }
	return s.src.Vnode.Visit(ctx, scan.Query{
		Name: s.src.Name, SchemaHash: s.src.Schema.Hash(), Tables: tables,
		Columns: s.Stored, Range: s.Range, Descending: s.Descending, FirstRows: min(firstRows, scan.BatchRows),
	}, visitor)
}

// chargeDecoded charges the buffers of the storage engine, which it recycles between queries and so
// allocates itself. They hold the largest batch so far three times: encoded, decoded and copied.
func (s *pageScan) chargeDecoded(rows *col.Rows) {
	bytes := alloc.Size[int64](rows.Len()) + alloc.Size[col.Values](len(s.Stored))
	for i := range rows.Columns {
		bytes += rows.Columns[i].Size()
	}
	s.chargeUpTo(&s.decodedBytes, 3*bytes)
}

// chargeUpTo raises the charge for recycled buffers to bytes, if it is lower.
func (s *pageScan) chargeUpTo(charged *int64, bytes int64) {
	if more := bytes - *charged; more > 0 {
		s.scratch.Charge(more)
		*charged = bytes
	}
}

// summaryOf returns the summary of a field in a block, or nil if there is none or field is negative.
func (s *pageScan) summaryOf(b *scan.Summary, field int) *scan.ColumnSummary {
	if field < 0 {
		return nil
	}
	switch f := &s.Fields[field]; f.Kind {
	case FieldColumn:
		return &b.Columns[f.Index]
	case FieldTime: // it has no sum, because no function adds timestamps
		first, last := block.Scalar{Int: b.First}, block.Scalar{Int: b.Last}
		s.times = scan.ColumnSummary{HasValues: true, Min: first, Max: last, First: first, Last: last}
		return &s.times
	case FieldAbsent:
		s.absent.Nulls = b.Rows
		return &s.absent
	}
	return nil
}

// loadField sets field i of s.in to the rows [from, to) of t. If the field is stored, column is its index in rows.
func (s *pageScan) loadField(i int, t *catalog.Table, rows *col.Rows, column, from, to int) {
	in, buffer := &s.in.Columns[i], &s.copies.Columns[i]
	switch f := &s.Fields[i]; {
	case f.Kind == FieldTime:
		in.Ints = rows.Timestamps[from:to]
	case f.Kind == FieldColumn && to-from == rows.Len():
		*in = rows.Columns[column]
	case f.Kind == FieldColumn:
		buffer.Reset()
		buffer.Append(&rows.Columns[column], from, to)
		*in = *buffer
	default:
		buffer.Reset()
		expr.Repeat(buffer, s.valueOf(f, s.src.Schema, t), to-from)
		*in = *buffer
	}
}
