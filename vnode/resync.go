package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// When the log cannot bring the sink of a pipe up to date, as for a new pipe or after a gap, the
// source compares its stored data with the sink's and sends the difference. That is a resync, and
// this file is its source side. The resync start is a log entry (see StartResync): the resync
// covers the versions up to that entry, and log shipping (extract.go) covers the later ones.
//
// A resync visits the table tombstones and then the tables in order of id, in bounded steps.
// ResyncStep returns the state of each table and a checksum for each row range. Fetch returns the
// rows of the ranges that differ at the sink. Both only read; the caller keeps the Cursor.

// Cursor is the position of an incremental scan of a vgroup. It is valid on any replica of the
// vgroup. The zero value is the start.
type Cursor struct {
	Drop   []byte `json:",omitempty"` // the key of the next table tombstone
	Table  uint64 `json:",omitzero"`  // a lower bound on the id of the next table
	Begun  bool   `json:",omitzero"`  // that table's rows before Time are done
	Time   int64  `json:",omitzero"`
	Tables int    `json:",omitzero"` // the number of tables that are done
	End    bool   `json:",omitzero"`
}

// RowRange is a range of consecutive rows of one table.
type RowRange struct {
	table objectID
	Range
}

// ResyncStep returns the batch for the next step of a resync, and advances the cursor. It stops after
// reading approximately the given number of bytes, and returns the amount read. It returns ErrGap
// if the resync must restart.
func ResyncStep(ctx context.Context, v Source, at *Cursor, resyncStart Position, bytes int, to Sink) (b *Batch, read int, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, s *View) (err error) {
		x := newBatchBuilder(s, to)
		x.isResync, x.entry = true, resyncStart.Index
		w := catalogScan{Cursor: *at, state: s, span: Range{to.Oldest, math.MaxInt64}, resyncStart: resyncStart, budget: bytes, rowRange: x.addRangeChecksum}
		w.stable = func(s *Stable) { x.addName(s.Name) }
		w.table = func(t tableWithSchema) { x.addName(t.Name) }
		if w.Table > 0 || w.drops(x.addName) {
			if err := w.step(ctx); err != nil {
				return err
			}
		}
		if b, err = x.end(resyncStart.Index); err == nil {
			*at, read = w.Cursor, bytes-w.budget
		}
		return err
	})
	return b, read, err
}

func (x *batchBuilder) addRangeChecksum(t tableWithSchema, span Range, sum rowSum) {
	if x.skips(t.identity()) {
		x.Skipped += int64(sum.rows)
		return
	}
	p, n := x.writerForTable(x.VgroupOf(t.Name), t)
	p.addChecksum(rangeChecksum{uint64(n), span, sum})
	p.ranges = append(p.ranges, RowRange{t.id, span})
}

// Fetch returns a batch with the rows in the given ranges, as of resyncStart. It returns ErrGap if
// the resync must restart.
func Fetch(ctx context.Context, v Source, ranges []RowRange, resyncStart Position, to Sink) (b *Batch, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, s *View) (err error) {
		x := newBatchBuilder(s, to)
		x.isResync, x.entry, x.tombstonesAfter = true, resyncStart.Index, math.MaxUint64
		ids := make([]objectID, len(ranges))
		for i := range ranges {
			ids[i] = ranges[i].table
		}
		tables, view := s.openTables(ids)
		defer view.Close()
		from, build := newReader(view), &builder{width: s.cfg.window(s.position())}
		from.cut = resyncStart.HLCTime
		defer from.close()
		for _, rowRange := range ranges {
			if t := tables[rowRange.table]; t != nil {
				if err := x.fetch(ctx, from, build, withCurrentSchema(t), rowRange.Range, resyncStart.HLCTime); err != nil {
					return err
				}
			}
		}
		b, err = x.end(resyncStart.Index)
		return err
	})
	return b, err
}

// fetch adds the rows in span that have a version at or before cut. Newer rows are shipped from
// the log.
func (x *batchBuilder) fetch(ctx context.Context, from *reader, build *builder, t tableWithSchema, span Range, cut hlc.Timestamp) error {
	path := []id.Cluster{resyncPathFlag | id.Cluster(x.state.position().hlcTime), x.Stream.Source}
	build.begin(store.Series(t.id), t.schema, func(b *store.Block) error {
		x.addBlock(x.VgroupOf(t.Name), t, pipedBlock{shippedBlock{newest: versionOf(b), block: b.Data, header: blockHeader{rows: b.Rows}}, path})
		return nil
	})
	err := from.runs(ctx, t.frozen(), span, func(r run) error {
		return build.addIf(r, func(row int) bool { return !r.block.versions.allNewerThan(row, cut) })
	})
	return cmp.Or(err, build.flush())
}

// allNewerThan reports whether a row and all its values are newer than cut.
func (s *rowVersions) allNewerThan(row int, cut hlc.Timestamp) bool {
	older := func(cells []version) bool { return len(cells) > 0 && cells[row] != absent && cells[row].hlcTime <= cut }
	return s.at(row).hlcTime > cut && !slices.ContainsFunc(s.cells, older)
}

// catalogScan is one bounded step of a scan of the data that a vgroup had at resyncStart.
type catalogScan struct {
	Cursor
	state       *View
	span        Range
	resyncStart Position
	budget      int // remaining budget in bytes

	stable   func(*Stable)
	table    func(tableWithSchema) // called before the table's first row range
	rowRange func(tableWithSchema, Range, rowSum)
}

const (
	// tableCost is the budget, in bytes, charged for a table or table tombstone. A plain table
	// is also charged columnCost for each column.
	tableCost, columnCost = 512, 32
	// maxTablesPerStep bounds how many tables a step opens while it blocks Apply.
	maxTablesPerStep = 1024
)

// drops resumes the scan of the table tombstones, and reports whether it is complete.
func (w *catalogScan) drops(addName func(name string)) bool {
	if len(w.Drop) == 0 {
		w.Drop = allDrops
	}
	return walkDrops(w.state.records(), w.Drop, allDrops, func(r dropRecord) error {
		if w.Drop = r.key(); w.budget <= 0 {
			return errStop
		}
		addName(r.name)
		w.budget -= tableCost
		return nil
	}) == nil
}

// step resumes the scan of the tables.
func (w *catalogScan) step(ctx context.Context) error {
	s, stables := w.state, w.state.catalog.stablesByID()
	page := s.openPage(objectID(w.Table), maxTablesPerStep, w.resyncStart.Index, w.span)
	defer page.Rows.Close()
	from := newReader(page.Rows)
	from.cut = w.resyncStart.HLCTime
	defer from.close()

	for _, of := range page.IDs {
		if w.Drop, w.Table, w.Begun = nil, uint64(of), w.Begun && w.Table == uint64(of); w.budget <= 0 {
			return nil
		}
		if t := page.Tables[of]; t != nil {
			if err := w.rows(ctx, from, withCurrentSchema(t), page.Span); err != nil || w.Begun {
				return err
			}
			if w.Tables++; t.Stable == nil {
				w.budget -= columnCost * len(t.Schema().Columns)
			}
		} else if stable := stables[of]; stable != nil && s.catalog.stable(stable.Name) == stable {
			w.stable(stable)
		}
		w.Table, w.Begun, w.budget = w.Table+1, false, w.budget-tableCost
	}
	w.End = len(page.IDs) < maxTablesPerStep
	return nil
}

// rows resumes the scan of one table. It leaves w.Begun set if rows remain.
func (w *catalogScan) rows(ctx context.Context, from *reader, t tableWithSchema, span Range) error {
	if w.Begun {
		span.From = max(span.From, w.Time)
	} else {
		w.table(t)
	}
	sum, rowRange := newRowHasher(t.Name, t.schema, w.resyncStart.HLCTime), Range{}
	end := func() {
		if sum.rowSum != (rowSum{}) {
			w.rowRange(t, rowRange, sum.rowSum)
		}
		sum.rowSum = rowSum{}
	}
	err := from.runs(ctx, t.frozen(), span, func(r run) error {
		times, before := r.block.rows.Timestamps, sum.rowSum
		if w.Time = times[r.lo]; w.budget <= 0 {
			return errStop
		}
		// Rows newer than the resync start cost no budget. Otherwise the scan might never catch
		// up with a writer.
		if sum.add(r); sum.rowSum == before {
			return nil
		}
		if before == (rowSum{}) {
			rowRange.From = times[r.lo]
		}
		if rowRange.To, w.budget = times[r.hi-1]+1, w.budget-readCost(r); sum.rows >= checksumRows {
			end()
		}
		return nil
	})
	if w.Begun = errors.Is(err, errStop); err != nil && !w.Begun {
		return fmt.Errorf("table %s: %w", t.Name, err)
	}
	end()
	return nil
}
