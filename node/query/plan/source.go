package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file turns a FROM clause into a source, which has named fields. Of the operators that
// reading a subquery returns, only one may run.

// field is a column, tag or pseudo column of a source.
type field struct {
	exec.Field
	qualifiers []sql.TableName // the names that may precede it, as in t.c and d.t.c
	ref        fieldRef        // identifies it in resolved expressions
	hidden     bool            // * omits it
	timing     timing

	// In a join:
	optional bool     // its table or subquery may have no match
	rowTime  sql.Expr // source.time of that table or subquery
}

// fieldRef is the unique name of a field. table is empty except in a join.
type fieldRef struct{ table, name string }

func (f *field) expr() *sql.Ref { return &sql.Ref{Table: f.ref.table, Name: f.ref.name} }

// perTable reports whether f has one value for all rows of a stored table.
func (f *field) perTable() bool { return f.Kind >= exec.FieldTag }

// source is the input of a SELECT.
type source struct {
	memory *alloc.Allocator // for the lists of a query of this source
	fields []field
	byRef  map[fieldRef]int

	time         sql.Expr // the timestamp of a row; nil if there is none
	ordered      bool     // the rows are in time order without a request for that
	table        *Table   // set for a stored table
	omitsColumns bool     // fields has only those columns of table that the statement names
	read         func(request) (*exec.Node, error)
}

// request says which rows and values to read from a source. Its expressions are resolved.
type request struct {
	columns *exprList
	where   []sql.Expr
	order   []exec.SortKey
	tags    bool // return one row for each table

	// These fields allow a source to omit rows, but do not require it to.
	distinct  bool
	limit     int // the rows needed of each partition; zero means all
	partition int // how many of the first keys of order define the partitions
}

func newSource(m *alloc.Allocator, fields []field) *source {
	s := &source{memory: m, fields: fields, byRef: make(map[fieldRef]int, len(fields))}
	for i := range fields {
		ref := &fields[i].ref
		if _, taken := s.byRef[*ref]; taken { // the columns of a subquery may have equal names
			ref.name = fmt.Sprintf("%s\x00%d", ref.name, i)
		}
		alloc.Put(m, s.byRef, *ref, i)
	}
	return s
}

// fieldOf returns the field that a resolved expression names, or nil if it names none.
func (s *source) fieldOf(e sql.Expr) *field {
	if i := s.indexOf(e); i >= 0 {
		return &s.fields[i]
	}
	return nil
}

// indexOf is like fieldOf, but returns an index in s.fields, or -1.
func (s *source) indexOf(e sql.Expr) int {
	if r, ok := e.(*sql.Ref); ok {
		if i, ok := s.byRef[fieldRef{r.Table, r.Name}]; ok {
			return i
		}
	}
	return -1
}

// scope gives the types of the fields. It maps them all to the first column of a batch.
func (s *source) scope(e sql.Expr) (int, col.Column, error) {
	if f := s.fieldOf(e); f != nil {
		return 0, f.Column, nil
	}
	return -1, col.Column{}, nil
}

// perTable reports whether the expressions have one value for all rows of a stored table.
func (s *source) perTable(exprs ...sql.Expr) bool {
	return s.table != nil && !contains(func(e sql.Expr) bool {
		f := s.fieldOf(e)
		return f != nil && !f.perTable() || isRandom(e)
	}, exprs...)
}

func isRandom(e sql.Expr) bool {
	c, ok := e.(*sql.Call)
	return ok && c.Name == "rand"
}

func (s *source) isTime(e sql.Expr) bool { return s.time != nil && sql.Equal(e, s.time) }

func (s *source) isTableName(e sql.Expr) bool {
	f := s.fieldOf(e)
	return f != nil && f.Kind == exec.FieldTableName
}

func (s *source) isDatabaseName(e sql.Expr) bool {
	f := s.fieldOf(e)
	return f != nil && f.Kind == exec.FieldDatabaseName
}

// perDatabase reports whether e depends on the database of a pattern, and on nothing else that varies.
func (s *source) perDatabase(e sql.Expr) bool {
	varies := func(e sql.Expr) bool {
		isOtherField := s.fieldOf(e) != nil && !s.isDatabaseName(e)
		return isOtherField || isRandom(e)
	}
	return contains(s.isDatabaseName, e) && !contains(varies, e)
}

// identifiesTable reports whether all rows with equal keys belong to one stored table. The databases of a
// pattern may have tables of the same name.
func (s *source) identifiesTable(keys []sql.Expr) bool {
	if s.table == nil {
		return false
	}
	oneName := !s.table.Super || slices.ContainsFunc(keys, s.isTableName)
	oneDatabase := !s.table.Merged || slices.ContainsFunc(keys, s.isDatabaseName)
	return oneName && oneDatabase
}

// source plans a FROM clause, which may be nil. joined is true for one side of a join.
func (p *planner) source(from *sql.Source, joined bool) (s *source, err error) {
	if from == nil {
		return p.derived(nil, nil, "", func(demand) (narrowed, error) { return whole(exec.Values(&exec.Batch{Rows: 1})), nil }), nil
	}

	qualifiers, prefix := []sql.TableName{{Name: from.Alias}, {Name: from.Table.Name}}, ""
	if joined {
		prefix = cmp.Or(from.Alias, from.Table.Name, fmt.Sprint("subquery ", p.columns))
		qualifiers = []sql.TableName{{Name: prefix}}
	}
	t := p.tables[from.Table]
	hiddenByAlias := joined && from.Alias != ""
	switch {
	case hiddenByAlias:
	case from.IsView():
		qualifiers = append(qualifiers, sql.TableName{Database: cmp.Or(from.Table.Database, p.env.Database), Name: from.Table.Name})
	case t != nil:
		qualifiers = append(qualifiers, t.Name)
	}

	switch {
	case from.Join != nil:
		s, err = p.join(from.Join)
	case from.Query != nil:
		s, err = p.subquery(from.Query, qualifiers, prefix)
		if from.IsView() {
			err = sql.InView(err, from.Table)
		}
	case t.List != nil:
		s = p.derived(t.Columns, qualifiers, prefix, func(d demand) (narrowed, error) { return whole(t.List(unqualified(d.where))), nil })
		if t.ListHasTime {
			s.fields[0].timing = exactTime
			s.time = s.fields[0].expr()
		}
	default:
		s = tableSource(p.env.Memory, t, p.statement, qualifiers, prefix)
		p.extraColumns = max(p.extraColumns, len(s.fields)-len(t.Tags)-1-sql.NarrowColumns)
		s.read = func(r request) (*exec.Node, error) { return p.readTable(s, r) }
	}
	if err != nil {
		return nil, err
	}

	if joined && from.Join == nil {
		for i := range s.fields {
			s.fields[i].rowTime = s.time
		}
	}
	return s, p.countColumns(len(s.fields))
}

// usedColumns returns the columns of t that a statement may refer to, without the timestamp. It omits
// others only if t has many, so that planning does not depend on their number.
func usedColumns(m *alloc.Allocator, t *Table, statement *sql.Select) []col.Column {
	finder := t.Finder()
	if finder == nil {
		return t.Columns[1:]
	}

	var indexes []int
	use := func(name string) {
		if i := finder.IndexInLive(name); i >= 0 {
			indexes = alloc.Append(m, indexes, 1+i)
		}
	}
	use("tbname") // it hides the pseudo column
	star := false
	statement.Exprs(func(e sql.Expr) {
		sql.Walk(e, func(e sql.Expr) bool {
			switch e := e.(type) {
			case *sql.Star:
				star = true
			case *sql.Ref:
				use(e.Name)
			case *sql.Literal:
				if e.DoubleQuoted { // see checkSpelledNames
					use(e.Value.Text)
				}
			case *sql.Call:
				use(e.Name) // _name() may stand for a column
				return !countsRows(e)
			}
			return true
		})
	})
	if star {
		return t.Columns[1:]
	}

	slices.Sort(indexes)
	indexes = slices.Compact(indexes)
	columns := alloc.Make[col.Column](m, len(indexes))
	for j, i := range indexes {
		columns[j] = t.Columns[i]
	}
	return columns
}

// countsRows reports whether c is COUNT(*).
func countsRows(c *sql.Call) bool {
	if c.Name != "count" || len(c.Args) != 1 {
		return false
	}
	_, star := c.Args[0].(*sql.Star)
	return star
}

// tableSource returns the source for a stored table of a statement, without its read function.
func tableSource(m *alloc.Allocator, t *Table, statement *sql.Select, qualifiers []sql.TableName, prefix string) *source {
	used := usedColumns(m, t, statement)
	fields := alloc.Make[field](m, 3+len(used)+len(t.Tags))[:0]
	newField := func(f exec.Field, hidden bool) field {
		return field{Field: f, qualifiers: qualifiers, ref: fieldRef{prefix, f.Name}, hidden: hidden}
	}
	add := func(kind exec.FieldKind, hidden bool, columns ...col.Column) {
		for i, c := range columns {
			fields = append(fields, newField(exec.Field{Column: c, Kind: kind, Index: i}, hidden))
		}
	}

	add(exec.FieldTime, false, t.Columns[0])
	fields[0].timing = exactTime
	add(exec.FieldColumn, false, used...)
	add(exec.FieldTag, !t.Super, t.Tags...)
	if !slices.ContainsFunc(fields, func(f field) bool { return f.Name == "tbname" }) {
		name := col.Column{Name: "tbname", Type: col.TypeVarchar, Length: catalog.MaxNameBytes}
		fields = slices.Insert(fields, 1+len(used), newField(exec.Field{Column: name, Kind: exec.FieldTableName}, true))
	}
	if t.Merged {
		name := exec.Field{Column: exec.DatabaseColumn, Kind: exec.FieldDatabaseName}
		fields = slices.Insert(fields, 1+len(used), newField(name, true))
	}

	s := newSource(m, fields)
	s.table, s.time, s.ordered = t, fields[0].expr(), t.isSingle()
	s.omitsColumns = 1+len(used) < len(t.Columns)
	return s
}

// subquery returns the source for a query in FROM.
func (p *planner) subquery(q *sql.Select, qualifiers []sql.TableName, prefix string) (*source, error) {
	r, err := p.query(q, true)
	if err != nil {
		return nil, err
	}
	s := p.derived(r.columns, qualifiers, prefix, r.narrow)
	s.setRowTime(r.rowTime)
	return s, nil
}

// derived returns a source for rows that the coordinator has.
func (p *planner) derived(columns []col.Column, qualifiers []sql.TableName, prefix string, rows func(demand) (narrowed, error)) *source {
	fields := alloc.Make[field](p.env.Memory, len(columns))
	for i, c := range columns {
		fields[i] = field{Field: exec.Field{Column: c, Kind: exec.FieldColumn}, qualifiers: qualifiers, ref: fieldRef{prefix, c.Name}}
	}
	s := newSource(p.env.Memory, fields)
	s.read = func(r request) (*exec.Node, error) {
		n, err := rows(s.demandOf(r))
		if err != nil {
			return nil, err
		}
		in := stage{n.Node, listOf(p.env.Memory)}
		for _, i := range n.columns {
			in.holds.add(s.fields[i].expr())
		}
		if s.ordered {
			return p.readStage(in, r, s.time)
		}
		return p.readStage(in, r)
	}
	return s
}

// readStage answers a request from the rows of in, which are sorted by each expression in sortedBy.
func (p *planner) readStage(in stage, r request, sortedBy ...sql.Expr) (*exec.Node, error) {
	in, err := p.filter(in, r.where)
	if err == nil {
		in, err = p.project(in, r.columns)
	}
	if err != nil {
		return nil, err
	}
	for _, e := range sortedBy {
		if slices.Equal(r.order, ascending(r.columns.index(e))) {
			return in.Node, nil
		}
	}
	return r.sort(in.Node), nil
}

// sort puts the requested columns into the requested order.
func (r *request) sort(in *exec.Node) *exec.Node {
	if r.distinct && len(r.order) > 0 { // duplicates must not count towards the limit
		in = exec.Distinct(in)
	}
	if r.partition > 0 {
		return sortBy(in, r.columns.exprs, r.order, 0)
	}
	return sortBy(in, r.columns.exprs, r.order, r.limit)
}

// unqualified removes the table names from expressions over one side of a join.
func unqualified(exprs []sql.Expr) []sql.Expr {
	if !contains(func(e sql.Expr) bool { r, ok := e.(*sql.Ref); return ok && r.Table != "" }, exprs...) {
		return exprs
	}
	plain := make([]sql.Expr, len(exprs))
	for i, e := range exprs {
		plain[i] = sql.Rewrite(e, func(e sql.Expr) sql.Expr {
			if r, ok := e.(*sql.Ref); ok {
				return &sql.Ref{Name: r.Name, Pos: r.Pos}
			}
			return nil
		})
	}
	return plain
}
