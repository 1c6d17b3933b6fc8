package delta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A pipe normally sends the source cluster's log to the sink cluster. That is not enough for a new
// pipe, or after a long outage, because the old entries are gone. Sending all rows would be wasteful
// if the sink has most of them. A resync sends only the difference, and this file is its source side.
// The caller repeats these steps:
//
//  1. ResyncStep reads the next tables, and returns their definitions and a checksum for about every
//     4,096 rows. The first steps return the records of dropped tables (table tombstones).
//  2. The sink replies with the row ranges whose checksums differ from its own.
//  3. Fetch returns the rows of those ranges.
//
// Writes continue meanwhile, so one log entry, resyncStart, divides the work. The resync covers the
// writes up to that entry, and later ones are sent from the log (extract.go).
//
// Both functions only read the replica. The caller owns the Cursor, which holds the progress. The
// scan behind step 1, catalogScan, also serves Summarize.

// Cursor is the position of an incremental scan of a vgroup. It is valid on any replica of the
// vgroup. The zero value is the start.
type Cursor struct {
	Drop   []byte `json:",omitempty"` // the key of the next table tombstone
	Table  uint64 `json:",omitzero"`  // a lower bound on the id of the next table
	Begun  bool   `json:",omitzero"`  // that table's rows before Time are done
	Time   int64  `json:",omitzero"`  // timestamp of the next row, if Begun
	Tables int    `json:",omitzero"`  // the number of tables that are done
	End    bool   `json:",omitzero"`  // the scan is complete
}

// RowRange is a range of consecutive rows of one table.
type RowRange struct {
	table catalog.ObjectID
	block.Range
}

// ResyncStep returns the batch for the next step of a resync, and advances the cursor. It stops after
// reading approximately the given number of bytes, and returns the amount read. It returns fault.ErrGap
// if the resync must restart.
func ResyncStep(ctx context.Context, v Source, cursor *Cursor, resyncStart op.Position, bytes int, to Sink) (b *Batch, read int, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) (err error) {
		x := newBatchBuilder(view, to)
		x.isResync, x.entry = true, resyncStart.Index
		scanner := catalogScan{Cursor: *cursor, view: view, span: block.Range{From: to.Oldest, To: math.MaxInt64}, resyncStart: resyncStart, budget: bytes, onRowRange: x.addRangeChecksum}
		scanner.onStable = func(s *catalog.Stable) { x.addName(s.Name) }
		scanner.onTable = func(t catalog.TableWithSchema) { x.addName(t.Name) }
		if scanner.Table > 0 || scanner.scanDrops(x.addName) { // tables follow once all table tombstones are done
			if err := scanner.step(ctx); err != nil {
				return err
			}
		}
		if b, err = x.end(resyncStart.Index); err == nil {
			*cursor, read = scanner.Cursor, bytes-scanner.budget
		}
		return err
	})
	return b, read, err
}

// addRangeChecksum adds the checksum of a row range to the batch, unless an operator has excluded the
// table. It also records the range, which Fetch needs if the sink reports a difference.
func (x *batchBuilder) addRangeChecksum(t catalog.TableWithSchema, span block.Range, sum block.RowSum) {
	if x.skips(t.Identity()) {
		x.Skipped += int64(sum.Rows)
		return
	}
	p, n := x.writerForTable(x.VgroupOf(t.Name), t)
	p.AddChecksum(op.RangeChecksum{Table: uint64(n), Range: span, RowSum: sum})
	p.ranges = append(p.ranges, RowRange{t.ID, span})
}

// FetchRows returns a batch with the rows in the given ranges, as of resyncStart. It returns fault.ErrGap if
// the resync must restart.
func FetchRows(ctx context.Context, v Source, ranges []RowRange, resyncStart op.Position, to Sink) (b *Batch, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) (err error) {
		x := newBatchBuilder(view, to)
		// MaxUint64 leaves out the range tombstones (DELETEs), which ResyncStep has already sent.
		x.isResync, x.entry, x.tombstonesAfter = true, resyncStart.Index, math.MaxUint64
		ids := make([]catalog.ObjectID, len(ranges))
		for i := range ranges {
			ids[i] = ranges[i].table
		}
		tables, rows := view.OpenTables(ids)
		defer rows.Close()
		from, build := scan.NewReader(rows), &scan.Builder{MaxSpan: view.Config().Window(view.Applied())}
		from.Cut = resyncStart.HLCTime
		defer from.Close()
		for _, rowRange := range ranges {
			if t := tables[rowRange.table]; t != nil {
				if err := x.fetch(ctx, from, build, catalog.WithCurrentSchema(t), rowRange.Range, resyncStart.HLCTime); err != nil {
					return err
				}
			}
		}
		b, err = x.end(resyncStart.Index)
		return err
	})
	return b, err
}

// fetch adds the rows in span that have a value written at or before cut, the HLC timestamp of
// resyncStart. Newer rows are sent from the log.
func (x *batchBuilder) fetch(ctx context.Context, from *scan.Reader, build *scan.Builder, t catalog.TableWithSchema, span block.Range, cut hlc.Timestamp) error {
	// A path lists the clusters that a block has passed through. A resync prefixes it with the send
	// time, because the versions of old rows do not show when they were sent.
	path := []id.Cluster{op.ResyncPathFlag | id.Cluster(x.view.Applied().HLCTime), x.Stream.Source}
	build.Begin(store.Series(t.ID), t.ReadSchema, func(b *store.Block) error {
		x.addBlock(x.VgroupOf(t.Name), t, op.PipedBlock{ShippedBlock: op.ShippedBlock{Newest: block.VersionOf(b), Block: b.Data, Header: block.Header{Rows: b.Rows}}, Path: path})
		return nil
	})
	err := from.ReadRows(ctx, t.Frozen(), span, func(r scan.RowRun) error {
		return build.AddIf(r, func(row int) bool { return !r.Block.Versions.AllNewerThan(row, cut) })
	})
	return cmp.Or(err, build.Flush())
}

// catalogScan is one bounded step of a scan of the data that a vgroup had at resyncStart.
type catalogScan struct {
	Cursor      // provides Drop, Table, Begun, Time, Tables and End, which the scan advances
	view        *apply.LiveView
	span        block.Range // timestamps of the rows to visit
	resyncStart op.Position
	budget      int // bytes that this step may still read

	// The scan reports each super table, table and checksummed row range to these callbacks.
	onStable   func(*catalog.Stable)
	onTable    func(catalog.TableWithSchema) // called before the table's first row range
	onRowRange func(catalog.TableWithSchema, block.Range, block.RowSum)
}

const (
	// tableCost is the budget, in bytes, charged for a table or table tombstone. A plain table
	// is also charged columnCost for each column.
	tableCost, columnCost = 512, 32
	// maxTablesPerStep bounds how many tables a step opens while it blocks Apply.
	maxTablesPerStep = 1024
)

// scanDrops resumes the scan of the table tombstones, and reports whether it is complete.
func (scanner *catalogScan) scanDrops(addName func(name string)) bool {
	if len(scanner.Drop) == 0 {
		scanner.Drop = catalog.AllDrops
	}
	return catalog.WalkDrops(scanner.view.Records(), scanner.Drop, catalog.AllDrops, func(r catalog.DropRecord) error {
		scanner.Drop = r.Key()
		if scanner.budget <= 0 {
			return scan.ErrStop
		}
		addName(r.Name)
		scanner.budget -= tableCost
		return nil
	}) == nil
}

// step visits tables and super tables in order of id, starting at the cursor. It stops when the budget
// is spent or after maxTablesPerStep, and leaves the cursor where the next step must resume.
func (scanner *catalogScan) step(ctx context.Context) error {
	s, stables := scanner.view, scanner.view.Catalog().StablesByID()
	page := s.OpenPage(catalog.ObjectID(scanner.Table), maxTablesPerStep, scanner.resyncStart.Index, scanner.span)
	defer page.Rows.Close()
	from := scan.NewReader(page.Rows)
	from.Cut = scanner.resyncStart.HLCTime
	defer from.Close()

	for _, objectID := range page.IDs {
		// Resume within a table only if the last step stopped in this one; that table may be gone.
		scanner.Begun = scanner.Begun && scanner.Table == uint64(objectID)
		scanner.Table = uint64(objectID)
		scanner.Drop = nil
		if scanner.budget <= 0 {
			return nil
		}
		if t := page.Tables[objectID]; t != nil {
			if err := scanner.scanRows(ctx, from, catalog.WithCurrentSchema(t), page.Span); err != nil || scanner.Begun {
				return err
			}
			scanner.Tables++
			if t.Stable == nil {
				scanner.budget -= columnCost * len(t.Schema().Columns)
			}
		} else if stable := stables[objectID]; stable != nil && s.Catalog().Stable(stable.Name) == stable {
			scanner.onStable(stable)
		}
		scanner.Table++
		scanner.Begun = false
		scanner.budget -= tableCost
	}
	scanner.End = len(page.IDs) < maxTablesPerStep
	return nil
}

// scanRows resumes the scan of one table, and reports a checksum for about every scan.ChecksumRows rows.
// If the budget runs out first, it sets scanner.Begun, and scanner.Time is the next row's timestamp.
func (scanner *catalogScan) scanRows(ctx context.Context, from *scan.Reader, t catalog.TableWithSchema, span block.Range) error {
	if scanner.Begun {
		span.From = max(span.From, scanner.Time)
	} else {
		scanner.onTable(t)
	}
	sum, rowRange := scan.NewRowHasher(t.Name, t.ReadSchema, scanner.resyncStart.HLCTime), block.Range{}
	// end reports the current row range, unless it is empty, and starts the next.
	end := func() {
		if sum.RowSum != (block.RowSum{}) {
			scanner.onRowRange(t, rowRange, sum.RowSum)
		}
		sum.RowSum = block.RowSum{}
	}
	err := from.ReadRows(ctx, t.Frozen(), span, func(r scan.RowRun) error {
		times, before := r.Block.Values.Timestamps, sum.RowSum
		scanner.Time = times[r.Lo]
		if scanner.budget <= 0 {
			return scan.ErrStop
		}
		// Rows newer than the resync start cost no budget. Otherwise the scan might never catch
		// up with a writer.
		sum.Add(r)
		if sum.RowSum == before {
			return nil
		}
		if before == (block.RowSum{}) {
			rowRange.From = times[r.Lo]
		}
		rowRange.To = times[r.Hi-1] + 1
		scanner.budget -= scan.ReadCost(r)
		if sum.Rows >= scan.ChecksumRows {
			end()
		}
		return nil
	})
	if scanner.Begun = errors.Is(err, scan.ErrStop); err != nil && !scanner.Begun {
		return fmt.Errorf("table %s: %w", t.Name, err)
	}
	end()
	return nil
}
