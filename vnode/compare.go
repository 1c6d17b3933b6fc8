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

// A comparison finds what a sink lacks of the time before a stream's anchor. It goes through the
// drops, then through the tables in order of id, a bounded step at a time: Survey sends their states
// and a sum for each stretch of rows, and Fetch the rows of the stretches that differ.

// Cursor is how far a walk through a vgroup has come, on any of its replicas. Zero is the beginning.
type Cursor struct {
	Drop   []byte `json:",omitempty"` // the key of the next last drop
	Table  uint64 `json:",omitzero"`  // the id of the next table, or less
	Begun  bool   `json:",omitzero"`  // its rows before Time are done
	Time   int64  `json:",omitzero"`
	Tables int    `json:",omitzero"` // that are done
	End    bool   `json:",omitzero"`
}

// Stretch is neighbouring rows of a table.
type Stretch struct {
	table objectID
	Range
}

// Survey makes the batch of the next step of a comparison, and moves the cursor. It reads about so
// many bytes at most, and says how many. It fails with ErrGap if the comparison has to begin again.
func (v *Vnode) Survey(ctx context.Context, at *Cursor, anchor Position, bytes int, to Sink) (b *Batch, read int, err error) {
	err = v.reading(ctx, func(ctx context.Context, s *state) (err error) {
		x := s.newDispatch(to)
		x.comparing, x.entry = true, anchor.Index
		w := walk{Cursor: *at, state: s, span: Range{to.Oldest, math.MaxInt64}, anchor: anchor, left: bytes, stretch: x.addStretch}
		w.stable = func(s *Stable) { x.mention(s.Name) }
		w.table = func(t tableAs) { x.mention(t.Name) }
		if w.Table > 0 || w.drops(x.mention) {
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

func (x *dispatch) addStretch(t tableAs, span Range, sum rowSum) {
	if x.skips(t.identity()) {
		x.Skipped += int64(sum.rows)
		return
	}
	p, n := x.place(x.Of(t.Name), t)
	p.addStretch(n, Stretch{t.id, span}, sum)
}

// Fetch makes a batch of the rows of some stretches.
func (v *Vnode) Fetch(ctx context.Context, stretches []Stretch, anchor Position, to Sink) (b *Batch, err error) {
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
				if err := x.fetch(ctx, from, build, asItIs(t), stretch.Range, anchor.Stamp); err != nil {
					return err
				}
			}
		}
		b, err = x.end(anchor.Index)
		return err
	})
	return b, err
}

// fetch adds the rows of a range that have a version up to a cut. The log brings the others.
func (x *dispatch) fetch(ctx context.Context, from *Export, build *builder, t tableAs, span Range, cut hlc.Stamp) error {
	path := []id.Cluster{foundAt | id.Cluster(x.state.position().stamp), x.Stream.Source}
	build.begin(store.Series(t.id), t.schema, func(b *store.Block) error {
		x.addBlock(x.Of(t.Name), t, pipedBlock{shippedBlock{newest: versionOf(b), block: b.Data, head: blockHead{rows: b.Rows}}, path})
		return nil
	})
	err := from.runs(ctx, t.frozen(), span, func(r run) error {
		return build.addIf(r, func(row int) bool { return !r.block.stamps.allAbove(row, cut) })
	})
	return cmp.Or(err, build.flush())
}

// allAbove reports whether a row and all its values are newer than a stamp.
func (s *rowStamps) allAbove(row int, cut hlc.Stamp) bool {
	older := func(cells []version) bool { return len(cells) > 0 && cells[row] != absent && cells[row].stamp <= cut }
	return s.at(row).stamp > cut && !slices.ContainsFunc(s.cells, older)
}

// walk is one step through what a vgroup had at an anchor.
type walk struct {
	Cursor
	state  *state
	span   Range
	anchor Position
	left   int // bytes

	stable  func(*Stable)
	table   func(tableAs) // before its first stretch
	stretch func(tableAs, Range, rowSum)
}

const (
	// tableCost is what a table or a drop counts, in bytes of rows; a plain table brings its columns.
	tableCost, columnCost = 512, 32
	// walkTables bounds how many tables a step opens while Apply waits.
	walkTables = 1024
)

// drops goes on through the last drops, and reports whether they are done.
func (w *walk) drops(mention func(name string)) bool {
	if len(w.Drop) == 0 {
		w.Drop = allDrops
	}
	return walkDrops(w.state.records(), w.Drop, allDrops, func(r dropRecord) error {
		if w.Drop = r.key(); w.left <= 0 {
			return errEnough
		}
		mention(r.name)
		w.left -= tableCost
		return nil
	}) == nil
}

// step goes on through the tables.
func (w *walk) step(ctx context.Context) error {
	s, stables := w.state, w.state.catalog.stablesByID()
	var ids []objectID
	tables := map[objectID]*Table{}
	s.store.Lock()
	_ = s.store.Records().WalkFrom(objectKey(keyObject, objectID(w.Table)), []byte{keyObject}, func(key, _ []byte) error { // it ends with errEnough
		of := objectID(binary.BigEndian.Uint64(key[1:]))
		if len(ids) == walkTables || dedup.Place(of).Index() > w.anchor.Index {
			return errEnough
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
			if err := w.rows(ctx, from, asItIs(t), span); err != nil || w.Begun {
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

// rows goes on through a table. It leaves Begun set if there are more.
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
			return errEnough
		}
		if sum.add(r); sum.rowSum == before { // newer than the anchor: if they counted, the walk could chase a writer for ever
			return nil
		}
		if before == (rowSum{}) {
			stretch.From = times[r.lo]
		}
		if stretch.To, w.left = times[r.hi-1]+1, w.left-surveyCost(r); sum.rows >= stretchRows {
			end()
		}
		return nil
	})
	if w.Begun = errors.Is(err, errEnough); err != nil && !w.Begun {
		return fmt.Errorf("table %s: %w", t.Name, err)
	}
	end()
	return nil
}
