package scan

import (
	"context"
	"errors"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file turns the runs of an Export into batches for a backup. A stored block is copied without
// being decoded if all its rows are live and lie in the day, it overlaps no other block, and it has
// the table's current columns. All other rows are collected and encoded again.

const (
	// minBlockRows is the number of rows from which a block, with its header and aggregates, is smaller
	// than the backup's own encoding.
	minBlockRows = 64
	// interleavedTables is the number of tables whose turns alternate. A row file shares timestamps
	// between as many blocks.
	interleavedTables = 64
)

// ExportBatch is consecutive rows of one table. Its size is that of a block at most.
type ExportBatch struct {
	Table *catalog.Table
	// Rows has the rows or, if Block is set, only their columns. If a super table has many columns, it
	// may omit the absent ones.
	Rows *col.Rows
	// HLCTimes and Origins hold the version of each row in Rows.
	HLCTimes []hlc.Timestamp
	Origins  []id.Cluster
	Block    block.Standalone
}

// exportTurn is a table with the time range that is still to be exported.
type exportTurn struct {
	table  *catalog.Table
	unread block.Range
}

// batcher is the state of one call of Export.Rows.
type batcher struct {
	r    *Reader
	take func(*ExportBatch) error

	table    *catalog.Table
	rows     *col.Rows         // collected for the next batches
	versions block.RowVersions // of rows, but not of single values
	layout   *layout           // of rows
	maxRows  int
	enc      block.Encoder
}

// takeTurn exports rows of a table, up to the first block that it copies, and removes them from turn.unread.
func (b *batcher) takeTurn(ctx context.Context, turn *exportTurn) error {
	if b.table == nil || turn.table.Schema() != b.table.Schema() {
		b.rows = nil
	}
	b.table = turn.table
	b.r.SelectAllColumns(b.table.Schema())
	err := b.r.readTable(ctx, b.table, turn.unread, func(run RowRun) error {
		copied, err := b.copyBlock(run)
		if err != nil {
			return err
		}
		if !copied {
			return b.add(run)
		}
		turn.unread.From = run.Cursor.Last + 1
		return errTurnOver
	})
	if errors.Is(err, errTurnOver) {
		return nil
	}
	if err != nil {
		return err
	}
	turn.unread = block.Range{}
	return b.flush()
}

var errTurnOver = errors.New("end of a table's turn")

// copyBlock exports a run without decoding it, if that is possible.
func (b *batcher) copyBlock(run RowRun) (copied bool, _ error) {
	c := run.Cursor
	if !run.whole || c.Rows < minBlockRows {
		return false, nil
	}
	if err := b.r.load(c); err != nil {
		return false, err
	}
	stored := c.mapping.layout
	if !c.mapping.matchesLayout() || b.exportedLayout(stored).compare(stored) != 0 {
		return false, nil
	}
	columns := stored.columnsOf(b.r.wanted)
	detached, ok := b.r.dec.Detach(&c.Header, block.VersionOf(&c.Block), columns)
	if !ok {
		return false, nil
	}
	if err := b.flush(); err != nil {
		return false, err
	}
	return true, b.takeBlock(detached, columns)
}

func (b *batcher) takeBlock(s block.Standalone, columns []col.Column) error {
	return b.take(&ExportBatch{Table: b.table, Rows: col.NewRows(columns, 0), Block: s})
}

// exportedLayout returns the layout in which a run with layout l is exported.
func (b *batcher) exportedLayout(l *layout) *layout {
	return copyLayout(catalog.WithCurrentSchema(b.table), l)
}

// setLayout flushes the batch, unless it already has the columns in which a run with layout l is exported.
func (b *batcher) setLayout(l *layout) error {
	l = b.exportedLayout(l)
	if b.rows != nil && b.layout.compare(l) == 0 {
		return nil
	}
	err := b.flush()
	columns := l.columnsOf(b.r.wanted)
	b.rows, b.layout, b.maxRows = col.NewRows(columns, 0), l, batchRows(columns)
	return err
}

// add decodes a run and collects its rows.
func (b *batcher) add(run RowRun) error {
	if err := b.r.decode(run.Cursor); err != nil {
		return err
	}
	if err := b.setLayout(run.Cursor.layout); err != nil {
		return err
	}
	for run.Lo < run.Hi {
		if b.rows.Len() == b.maxRows {
			if err := b.flush(); err != nil {
				return err
			}
		}
		hi := min(run.Hi, run.Lo+b.maxRows-b.rows.Len())
		appendValues(b.rows, b.layout, RowRun{Cursor: run.Cursor, Lo: run.Lo, Hi: hi})
		for ; run.Lo < hi; run.Lo++ {
			b.versions.Add(run.Cursor.Version(run.Lo))
		}
	}
	return nil
}

// flush exports the collected rows.
func (b *batcher) flush() error {
	if b.rows == nil {
		return nil
	}
	defer b.rows.Reset()
	defer b.versions.Reset()
	at := block.Boundaries(b.rows, len(b.rows.Columns), math.MaxInt64)
	for i, hi := range at[1:] {
		if err := b.takeRows(at[i], hi); err != nil {
			return err
		}
	}
	return nil
}

// takeRows exports the collected rows [lo, hi) as one batch.
func (b *batcher) takeRows(lo, hi int) error {
	columns := b.layout.columnsOf(b.r.wanted)
	if hi-lo >= minBlockRows {
		encoded, err := b.enc.EncodeStandalone(b.rows, &b.versions, lo, hi, columns)
		if err != nil {
			return err
		}
		return b.takeBlock(encoded, columns)
	}
	rows := b.rows
	if hi-lo < rows.Len() {
		rows = col.NewRows(columns, hi-lo)
		rows.Append(b.rows, lo, hi)
	}
	hlcTimes, origins := b.versions.Lists(lo, hi)
	return b.take(&ExportBatch{Table: b.table, Rows: rows, HLCTimes: hlcTimes, Origins: origins})
}
