package query

import (
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file resolves the names in a statement against one table or super table ("stable") of a
// local replica. A source keeps the schema that it was created with; if the table is altered before
// the scan, the scan fails with fault.ErrSchemaChanged. A rowScope is modified only while one
// goroutine compiles the statement.

// source is the table that a query reads in one vgroup, or that vgroup's share of a super table.
type source struct {
	name   string
	alias  string
	table  *catalog.Table  // nil for a super table
	stable *catalog.Stable // set for a super table and for a child table
	schema *catalog.Schema
}

// sourceOf finds a table or super table in a replica.
func sourceOf(v *vnode.Vnode, from *sql.Source) (*source, error) {
	src := &source{name: from.Table.Name, alias: from.Alias}
	if t := v.Table(src.name); t != nil {
		src.table, src.stable, src.schema = t, t.Stable, t.Schema()
		return src, nil
	}
	if st := v.Stable(src.name); st != nil {
		src.stable, src.schema = st, st.Schema()
		return src, nil
	}
	return nil, route.NoTableError(src.name)
}

func (s *source) isSuperTable() bool { return s.table == nil }

// tags returns the tag columns of the source, if any.
func (s *source) tags() []sql.Column { return s.schema.Tags() }

// matchesQualifier reports whether the qualifier t in t.c refers to this source.
func (s *source) matchesQualifier(t string) bool { return t == "" || t == s.name || t == s.alias }

// isTime reports whether r refers to the timestamp column.
func (s *source) isTime(r *sql.Ref) bool {
	return s.matchesQualifier(r.Table) && (r.Name == s.schema.Time.Name || r.Name == "_rowts" || r.Name == "_c0")
}

// rowScope resolves names in expressions over rows, and records the columns to scan.
type rowScope struct {
	src     *source
	columns []string              // columns to scan, in batch order
	byName  map[string]int        // index of each name in columns
	live    map[string]sql.Column // all current columns of the table, except the timestamp
	perRow  bool                  // set by Ref if a name varies between the rows of a table; callers reset it
}

func newRowScope(src *source) *rowScope {
	s := &rowScope{src: src, byName: map[string]int{}, live: map[string]sql.Column{}}
	for _, c := range src.schema.Live() {
		s.live[c.Name] = c
	}
	return s
}

func noColumnError(r *sql.Ref) error {
	return &sql.Error{Code: sql.CodeColumnName, Text: "Invalid column name: " + r.Name}
}

// batchBytes estimates the memory of one scan of the wanted columns: a decoded block and a batch.
func (s *rowScope) batchBytes() int64 {
	width := 8
	for _, name := range s.columns {
		width += widthOf(s.live[name])
	}
	return 2 * int64(min(width*scan.BatchRows, pageBytes))
}

// Ref resolves the timestamp, tbname, a column or a tag, in that order. It adds a column to the
// scan.
func (s *rowScope) Ref(r *sql.Ref) (expr.Operand, error) {
	switch {
	case !s.src.matchesQualifier(r.Table):
		return expr.Operand{}, noColumnError(r)
	case isWindowName(r.Name):
		return expr.Operand{}, noWindowError(r)
	case s.src.isTime(r):
		s.perRow = true
		return expr.Operand{Column: s.src.schema.Time, Eval: func(c *expr.Cursor) sql.Value {
			return timestampValue(c.Rows.Timestamps[c.Row])
		}}, nil
	case r.Name == "tbname":
		return expr.Operand{Column: varchar("tbname", catalog.MaxNameBytes), Eval: func(c *expr.Cursor) sql.Value {
			return text(c.Table.Name)
		}}, nil
	}
	if column, ok := s.live[r.Name]; ok {
		i := s.addColumn(column.Name)
		s.perRow = true
		return expr.Operand{Column: column, Eval: func(c *expr.Cursor) sql.Value {
			return c.Rows.Columns[i].Value(c.Row)
		}}, nil
	}
	for i, tag := range s.src.tags() {
		if tag.Name == r.Name {
			return expr.Operand{Column: tag, Eval: func(c *expr.Cursor) sql.Value { return s.src.schema.Tag(c.Table, i) }}, nil
		}
	}
	return expr.Operand{}, noColumnError(r)
}

// typeOf returns the type of r, or false if the name is unknown. Unlike Ref, it does not add
// the column to the scan.
func (s *rowScope) typeOf(r *sql.Ref) (sql.Type, bool) {
	if s.src.isTime(r) {
		return sql.TypeTimestamp, true
	}
	if c, ok := s.live[r.Name]; ok {
		return c.Type, true
	}
	for _, tag := range s.src.tags() {
		if tag.Name == r.Name {
			return tag.Type, true
		}
	}
	return sql.TypeNull, false
}

// Call resolves tbname() and rejects aggregates. It returns false for any other function.
func (s *rowScope) Call(c *sql.Call) (expr.Operand, bool, error) {
	if c.Name == "tbname" && len(c.Args) == 0 {
		o, err := s.Ref(&sql.Ref{Name: "tbname"})
		return o, true, err
	}
	if isAggregate(c) {
		return expr.Operand{}, false, &sql.Error{Code: sql.CodeAggregateHere, Text: "Illegal use of an aggregate: " + sql.Brief(c) + " is not allowed here"}
	}
	return expr.Operand{}, false, nil
}

// addColumn adds a column to the scan if necessary, and returns its index in the batches.
func (s *rowScope) addColumn(name string) int {
	i, ok := s.byName[name]
	if !ok {
		i = len(s.columns)
		s.columns = append(s.columns, name)
		s.byName[name] = i
	}
	return i
}
