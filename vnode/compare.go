package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file implements the source side of a resync, which finds the data that a sink lacks from
// before the stream's resync start. A resync visits the table tombstones and then the tables in
// order of id, in bounded steps. ResyncStep sends the state of each table and a checksum for each
// row range. Fetch sends the rows of the ranges that differ.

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
func (v *Vnode) ResyncStep(ctx context.Context, at *Cursor, anchor Position, bytes int, to Sink) (b *Batch, read int, err error) {
	err = v.reading(ctx, func(ctx context.Context, s *state) (err error) {
		x := s.newDispatch(to)
		x.comparing, x.entry = true, anchor.Index
		w := walk{Cursor: *at, state: s, span: Range{to.Oldest, math.MaxInt64}, anchor: anchor, left: bytes, stretch: x.addStretch}
		w.stable = func(s *Stable) { x.addName(s.Name) }
		w.table = func(t tableAs) { x.addName(t.Name) }
		if w.Table > 0 || w.drops(x.addName) {
			if err := w.step(ctx); err != nil {
				return err
			}
		}
		if b, err = x.end(anchor.Index); err == nil {
			*at, read = w.Cursor, bytes-w.left
		}
		return err
	})
	return b, read, err
}

func (x *batchBuilder) addStretch(t tableAs, span Range, sum rowSum) {
	if x.skips(t.identity()) {
		x.Skipped += int64(sum.rows)
		return
	}
	p, n := x.place(x.VgroupOf(t.Name), t)
	p.addChecksum(n, RowRange{t.id, span}, sum)
}

// Fetch returns a batch with the rows in the given ranges, as of resyncStart. It returns ErrGap if
// the resync must restart.
func (v *Vnode) Fetch(ctx context.Context, stretches []RowRange, anchor Position, to Sink) (b *Batch, err error) {
	err = v.reading(ctx, func(ctx context.Context, s *state) (err error) {
		x, tables := s.newDispatch(to), map[objectID]*Table{}
		x.comparing, x.entry, x.erasedAfter = true, anchor.Index, math.MaxUint64
		s.store.Lock()
		for _, stretch := range stretches {
			if t := s.catalog.tableOf(stretch.table); t != nil {
				tables[t.id] = t
			}
		}
		view := s.store.View(seriesOf(s.store.Records(), slices.Collect(maps.Values(tables))), store.Always)
		s.store.Unlock()
		defer view.Close()
		from, build := &Export{r: newReader(view), cut: anchor.Stamp}, &builder{width: s.cfg.window(s.position())}
		defer from.close()
		for _, stretch := range stretches {
			if t := tables[stretch.table]; t != nil {
				if err := x.fetch(ctx, from, build, withCurrentSchema(t), stretch.Range, anchor.Stamp); err != nil {
					return err
				}
			}
		}
		b, err = x.end(anchor.Index)
		return err
	})
	return b, err
}

// fetch adds the rows in span that have a version at or before cut. Newer rows are shipped from
// the log.
func (x *batchBuilder) fetch(ctx context.Context, from *Export, build *builder, t tableAs, span Range, cut hlc.Timestamp) error {
	path := []id.Cluster{resyncPathFlag | id.Cluster(x.state.position().stamp), x.Stream.Source}
	build.begin(store.Series(t.id), t.schema, func(b *store.Block) error {
		x.addBlock(x.VgroupOf(t.Name), t, pipedBlock{shippedBlock{newest: versionOf(b), block: b.Data, head: blockHeader{rows: b.Rows}}, path})
		return nil
	})
	err := from.runs(ctx, t.frozen(), span, func(r run) error {
		return build.addIf(r, func(row int) bool { return !r.block.stamps.allAbove(row, cut) })
	})
	return cmp.Or(err, build.flush())
}

// allAbove reports whether a row and all its values are newer than cut.
func (s *rowVersions) allAbove(row int, cut hlc.Timestamp) bool {
	older := func(cells []version) bool { return len(cells) > 0 && cells[row] != absent && cells[row].stamp <= cut }
	return s.at(row).stamp > cut && !slices.ContainsFunc(s.cells, older)
}

// catalogScan is one bounded step of a scan of the data that a vgroup had at resyncStart.
type walk struct {
	Cursor
	state  *state
	span   Range
	anchor Position
	left   int // remaining budget in bytes

	stable  func(*Stable)
	table   func(tableAs) // called before the table's first row range
	stretch func(tableAs, Range, rowSum)
}

const (
	// tableCost is the budget, in bytes, charged for a table or table tombstone. A plain table
	// is also charged columnCost for each column.
	tableCost, columnCost = 512, 32
	// walkTables bounds how many tables a step opens while it blocks Apply.
	walkTables = 1024
)

// drops resumes the scan of the table tombstones, and reports whether it is complete.
func (w *walk) drops(mention func(name string)) bool {
	if len(w.Drop) == 0 {
		w.Drop = allDrops
	}
	return walkDrops(w.state.records(), w.Drop, allDrops, func(r dropRecord) error {
		if w.Drop = r.key(); w.left <= 0 {
			return errStop
		}
		mention(r.name)
		w.left -= tableCost
		return nil
	}) == nil
}

// step resumes the scan of the tables.
func (w *walk) step(ctx context.Context) error {
	s, stables := w.state, w.state.catalog.stablesByID()
	var ids []objectID
	tables := map[objectID]*Table{}
	s.store.Lock()
	_ = s.store.Records().WalkFrom(objectKey(keyObject, objectID(w.Table)), []byte{keyObject}, func(key, _ []byte) error { // the only error is errStop
		of := objectID(binary.BigEndian.Uint64(key[1:]))
		if len(ids) == walkTables || dedup.Position(of).Index() > w.anchor.Index {
			return errStop
		}
		if ids = append(ids, of); s.catalog.tableOf(of) != nil {
			tables[of] = s.catalog.tableOf(of)
		}
		return nil
	})
	span := s.cfg.kept(s.position(), w.span)
	view := s.store.View(seriesOf(s.store.Records(), slices.Collect(maps.Values(tables))), store.Span(span))
	s.store.Unlock()
	defer view.Close()
	from := &Export{r: newReader(view), cut: w.anchor.Stamp}
	defer from.close()

	for _, of := range ids {
		if w.Drop, w.Table, w.Begun = nil, uint64(of), w.Begun && w.Table == uint64(of); w.left <= 0 {
			return nil
		}
		if t := tables[of]; t != nil {
			if err := w.rows(ctx, from, withCurrentSchema(t), span); err != nil || w.Begun {
				return err
			}
			if w.Tables++; t.Stable == nil {
				w.left -= columnCost * len(t.Schema().Columns)
			}
		} else if stable := stables[of]; stable != nil && s.catalog.stable(stable.Name) == stable {
			w.stable(stable)
		}
		w.Table, w.Begun, w.left = w.Table+1, false, w.left-tableCost
	}
	w.End = len(ids) < walkTables
	return nil
}

// rows resumes the scan of one table. It leaves w.Begun set if rows remain.
func (w *walk) rows(ctx context.Context, from *Export, t tableAs, span Range) error {
	if w.Begun {
		span.From = max(span.From, w.Time)
	} else {
		w.table(t)
	}
	sum, stretch := newSummer(t.Name, t.schema, w.anchor.Stamp), Range{}
	end := func() {
		if sum.rowSum != (rowSum{}) {
			w.stretch(t, stretch, sum.rowSum)
		}
		sum.rowSum = rowSum{}
	}
	err := from.runs(ctx, t.frozen(), span, func(r run) error {
		times, before := r.block.rows.Timestamps, sum.rowSum
		if w.Time = times[r.lo]; w.left <= 0 {
			return errStop
		}
		// Rows newer than the resync start cost no budget. Otherwise the scan might never catch
		// up with a writer.
		if sum.add(r); sum.rowSum == before {
			return nil
		}
		if before == (rowSum{}) {
			stretch.From = times[r.lo]
		}
		if stretch.To, w.left = times[r.hi-1]+1, w.left-readCost(r); sum.rows >= checksumRows {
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
