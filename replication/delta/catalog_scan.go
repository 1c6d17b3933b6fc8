package delta

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// A resync and Summarize both need checksums of the rows of a vgroup, which are too many to read at
// once. This file reads them in steps of bounded size, in order of table ID and then of time. For
// example, a step that runs out of budget in table 7, before the row with timestamp 500, leaves
// Cursor{Table: 7, Begun: true, Time: 500}, and the next step starts at that row.
//
// A catalogScan lasts for one step, and only reads the replica. The caller owns the Cursor, which is
// the only state between steps.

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

// catalogScan is one bounded step of a scan of the data that a vgroup had at the log entry resyncStart.
// A resync calls scanDrops until the table tombstones are done, and only then step.
type catalogScan struct {
	Cursor      // provides Drop, Table, Begun, Time, Tables and End, which the scan advances
	view        *apply.LiveView
	spans       block.Ranges // timestamps of the rows to visit
	resyncStart op.Position  // later writes are excluded; Summarize sets it to the maximum
	budget      int          // bytes that this step may still read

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
func (scanner *catalogScan) scanDrops(addTableState func(name string)) bool {
	if len(scanner.Drop) == 0 {
		scanner.Drop = catalog.AllDrops
	}
	return catalog.WalkDrops(scanner.view.Records(), scanner.Drop, catalog.AllDrops, func(r catalog.DropRecord) error {
		scanner.Drop = r.Key()
		if scanner.budget <= 0 {
			return scan.ErrStop
		}
		addTableState(r.Name)
		scanner.budget -= tableCost
		return nil
	}) == nil
}

// step visits tables and super tables in order of id, starting at the cursor. It stops when the budget
// is spent or after maxTablesPerStep, and leaves the cursor where the next step must resume.
func (scanner *catalogScan) step(ctx context.Context) error {
	s, stables := scanner.view, scanner.view.Catalog().StablesByID()
	var bounds block.Range
	if n := len(scanner.spans); n > 0 {
		bounds = block.Range{From: scanner.spans[0].From, To: scanner.spans[n-1].To}
	}

	page := s.OpenPage(catalog.ObjectID(scanner.Table), maxTablesPerStep, scanner.resyncStart.Index, bounds)
	defer page.Rows.Close()
	spans := scanner.spans.Within(page.Span.From, page.Span.To)
	from := scan.NewReader(page.Rows)
	from.SkipNewerThan = scanner.resyncStart.HLCTime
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
			if err := scanner.scanTable(ctx, from, catalog.WithCurrentSchema(t), spans); err != nil || scanner.Begun {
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

// scanTable resumes the scan of one table. If the budget runs out before its end, it sets scanner.Begun,
// and scanner.Time is the next row's timestamp.
func (scanner *catalogScan) scanTable(ctx context.Context, from *scan.Reader, t catalog.TableWithSchema, spans block.Ranges) error {
	if scanner.Begun {
		spans = spans.Within(scanner.Time, math.MaxInt64)
	} else {
		scanner.onTable(t)
	}

	scanner.Begun = false
	for _, span := range spans {
		if err := scanner.scanRows(ctx, from, t, span); err != nil || scanner.Begun {
			return err
		}
	}
	return nil
}

// scanRows reports a checksum for about every scan.ChecksumRows rows of t in span. It stops as scanTable does.
func (scanner *catalogScan) scanRows(ctx context.Context, from *scan.Reader, t catalog.TableWithSchema, span block.Range) error {
	sum, rowRange := scan.NewRowHasher(t.Name, scanner.resyncStart.HLCTime), block.Range{}
	// end reports the current row range, unless it is empty, and starts the next.
	end := func() {
		if sum.RowSum != (block.RowSum{}) {
			scanner.onRowRange(t, rowRange, sum.RowSum)
		}
		sum.RowSum = block.RowSum{}
	}

	err := from.ReadRows(ctx, t.Frozen(), span, func(r scan.RowRun) error {
		times, before := r.Cursor.Values.Timestamps, sum.RowSum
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

	scanner.Begun = errors.Is(err, scan.ErrStop)
	if err != nil && !scanner.Begun {
		return fmt.Errorf("table %s: %w", t.Name, err)
	}
	end()
	return nil
}
