package delta

import (
	"cmp"
	"context"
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
//  3. FetchRows returns the rows of those ranges.
//
// Writes continue meanwhile, so one log entry, resyncStart, divides the work. The resync covers the
// writes up to that entry, and later ones are sent from the log (extract.go).
//
// Both functions only read the replica. The caller owns the Cursor, which holds the progress
// (catalog_scan.go).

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
// table. It also records the range, which FetchRows needs if the sink reports a difference.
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
