package vnode

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// reading is what a query reads: tables, their columns and their rows as of one entry.
type reading struct {
	view    *store.View // the query closes it
	span    Range       // without what is no longer kept
	tables  []*Table
	schema  *Schema
	columns []Column
}

// read opens a table, or those children of a super table that pick wants, for some columns; nil
// means all.
func (s *state) read(name string, shape Shape, pick func(*Table) bool, columns []string, span Range) (*reading, error) {
	// Picking may take long, so Apply goes on beside it. If that changes the catalog, all
	// children are opened and picked from afterwards.
	r, before := &reading{}, s.redefined.Load()
	r.tables, r.schema = s.catalog.targets(name)
	r.keep(pick)
	s.store.Lock()
	again := s.redefined.Load() != before
	if again {
		r.tables, r.schema = s.catalog.targets(name)
	}
	r.span = s.cfg.kept(s.position(), span)
	r.view = s.store.View(seriesOf(s.store.Records(), r.tables), store.Span(r.span))
	s.store.Unlock()
	if again {
		r.keep(pick)
	}
	slices.SortFunc(r.tables, byObject) // as they lie in files
	if err := r.choose(name, shape, columns); err != nil {
		r.view.Close()
		return nil, err
	}
	return r, nil
}

// targets is the table of a name or the children of the super table, in no order. Without either
// there is no schema.
func (c *catalog) targets(name string) ([]*Table, *Schema) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := visible(c.tables[name]); t != nil {
		return []*Table{t}, t.Schema()
	}
	if s := c.stables[name]; s != nil {
		return slices.Collect(maps.Values(c.children[s.id])), s.Schema()
	}
	return nil, nil
}

func (r *reading) keep(pick func(*Table) bool) {
	if pick != nil {
		r.tables = slices.DeleteFunc(r.tables, func(t *Table) bool { return !pick(t) })
	}
}

func (r *reading) choose(name string, shape Shape, columns []string) error {
	if r.schema == nil {
		return fmt.Errorf("%w: %s", ErrNoTable, name)
	}
	if !shape.fits(r.schema) {
		return fmt.Errorf("table %s: %w", name, ErrSchemaChanged)
	}
	if columns == nil {
		r.columns = r.schema.liveColumns()
	}
	for _, wanted := range columns {
		i := r.schema.liveIndex(wanted)
		if i < 0 {
			return fmt.Errorf("%w: %s of %s", ErrNoColumn, wanted, name)
		}
		r.columns = append(r.columns, r.schema.Columns[i])
	}
	return nil
}

func (r *reading) reader() *reader {
	rows := newReader(r.view)
	rows.want(r.schema, r.columns)
	return rows
}

func seriesOf(records store.Records, tables []*Table) []store.Series {
	list, several := make([]store.Series, 0, len(tables)), hasAny(records, keySeries)
	for _, t := range tables {
		if several {
			list = appendSeries(list, records, t.id)
		} else {
			list = append(list, store.Series(t.id))
		}
	}
	return list
}

// view opens all series as of one entry. The caller closes the view.
func (s *state) view() *store.View { return s.viewOf(nil, store.Always) }

// viewOf is store.View for a caller that does not hold the store's lock.
func (s *state) viewOf(series []store.Series, span store.Span) *store.View {
	s.store.Lock()
	defer s.store.Unlock()
	return s.store.View(series, span)
}
