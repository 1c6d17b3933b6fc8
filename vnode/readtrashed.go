package vnode

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// TrashedRows is one batch of the rows of a table in the trash.
type TrashedRows struct {
	Table  *Table
	Schema *Schema // of Rows; a child table has the current schema of its super table
	Rows   *sql.Rows
	More   bool // later rows may follow
}

// ReadTrashed returns the first rows with timestamps of at least from that UNDROP would bring back
// for a plain or child table. A batch has at most BatchRows rows and about 2 MiB. Like Scan, it
// shows what this replica has applied. It returns ErrNotInTrash or ErrStableInTrash as Undrop does.
func (v *Vnode) ReadTrashed(ctx context.Context, name string, dropped, from int64) (out TrashedRows, err error) {
	err = v.reading(ctx, func(ctx context.Context, on *state) error {
		in, err := on.openTrashed(name, dropped, Range{From: from, To: math.MaxInt64})
		if err != nil {
			return err
		}
		defer in.view.Close()
		source := in.reader()
		defer source.close()
		out = TrashedRows{Table: in.tables[0], Schema: in.schema, Rows: sql.NewRows(source.wanted, 0)}
		limit := batchRows(source.wanted)
		return source.readDecoded(ctx, out.Table, in.span, func(r run) error {
			out.Rows.Append(r.block.rows, r.lo, min(r.hi, r.lo+limit-out.Rows.Len()))
			if out.More = out.Rows.Len() == limit; out.More {
				return errEnough
			}
			return nil
		})
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return out, err
}

// openTrashed is state.read for a table in the trash. The caller closes the view.
func (s *state) openTrashed(name string, dropped int64, span Range) (*reading, error) {
	s.store.Lock()
	defer s.store.Unlock()
	t := s.catalog.findTrashed(name, dropped)
	if t == nil || t.Table == nil {
		return nil, ErrNotInTrash
	}
	if of := t.Table.Stable; of != nil && s.catalog.stable(of.Name) != of {
		return nil, ErrStableInTrash
	}
	r := &reading{tables: []*Table{t.Table}, schema: t.Table.Schema(), span: s.cfg.kept(s.position(), span)}
	r.columns = r.schema.liveColumns()
	r.view = s.store.View(seriesOf(s.store.Records(), r.tables), store.Span(r.span))
	return r, nil
}

// DropTime returns when the DROP was run, on whichever cluster. It is meaningless for a local drop.
func (t *Trashed) DropTime() time.Time { return t.shared.Time() }

// HidesNewerRows reports whether t has rows that were written more than margin after its DROP.
// That happens if the DROP came from another cluster and arrived late. It reads block indexes only.
func (v *Vnode) HidesNewerRows(t *Trashed, margin time.Duration) (bool, error) {
	on, err := v.enter()
	if err != nil {
		return false, err
	}
	defer on.leave()
	if t.shared == 0 {
		return false, nil
	}
	limit := t.shared + hlc.Stamp(margin)
	view, series := on.viewWrittenAfter(t, limit)
	defer view.Close()
	view.IgnoreGaps()
	r := view.Reader()
	defer r.Close()
	for _, of := range series {
		r.Begin(of, store.Always)
		for b, err := r.Next(); b != nil || err != nil; b, err = r.Next() {
			if err != nil || b.Stamp > limit {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// viewWrittenAfter opens the series of t that may have a stamp above limit. The caller closes the view.
func (s *state) viewWrittenAfter(t *Trashed, limit hlc.Stamp) (*store.View, []store.Series) {
	s.store.Lock()
	defer s.store.Unlock()
	tables := []*Table{t.Table}
	if t.Stable != nil {
		tables = slices.Collect(maps.Values(s.catalog.children[t.Stable.id]))
	}
	series := seriesOf(s.store.Records(), slices.DeleteFunc(tables, func(t *Table) bool { return t.written != 0 && t.written <= limit }))
	return s.store.View(series, store.Always), series
}
