package plan

import (
	"cmp"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file resolves the names of one SELECT. In a resolved expression, every sql.Ref is the unique
// name of a field, so equal expressions have equal trees. A pseudo column that the query itself
// produces, such as _wstart, is an sql.Call without arguments. It cannot be mistaken for a column of
// that name in a subquery.

// query is a SELECT with resolved expressions.
type query struct {
	*sql.Select
	src *source

	items         []sql.Expr
	names         []string // of items
	where, having []sql.Expr
	span          block.Range // the timestamps that where allows
	partitionBy   []sql.Expr
	groupBy       []sql.Expr
	orderBy       []sql.Expr // the expression of each element of OrderBy
	windowInputs  []sql.Expr // the column or the conditions of the window clause

	// Planning sets these fields.
	kind expr.Kind
	// separateWindows are the windows of INTERVAL, if each depends only on the rows within it.
	separateWindows *exec.Grid
}

// pseudoColumns returns the resolved expressions for columns that an operator produces.
func pseudoColumns(columns []col.Column) []sql.Expr {
	exprs := make([]sql.Expr, len(columns))
	for i, c := range columns {
		exprs[i] = &sql.Call{Name: c.Name}
	}
	return exprs
}

var windowColumns, interpColumns = pseudoColumns(exec.WindowColumns), pseudoColumns(exec.InterpColumns)

// clause determines what a name can mean, in order of preference.
type clause uint8

const (
	inRow    clause = iota // a field
	inKey                  // a field or an alias
	inItem                 // a pseudo column or a field
	inResult               // an alias, a pseudo column or a field
)

// resolver builds a query. It keeps the first error, so that its methods need not return any.
type resolver struct {
	*planner
	q         *query
	err       error
	spanKnown bool // WHERE has been resolved
}

// resolve resolves all clauses of s against src.
func (p *planner) resolve(s *sql.Select, src *source) (*query, error) {
	if err := src.checkQuotes(s); err != nil {
		return nil, err
	}

	// WHERE comes first, because _qstart and _qend in the other clauses stand for the ends of its time range.
	q := &query{Select: new(*s), src: src, span: allTime}
	r := &resolver{planner: p, q: q}
	q.where = conjuncts(nil, r.expr(s.Where, inRow))
	if r.err == nil {
		q.span, _, r.err = splitTimeRange(p.env, src, q.where)
	}
	r.spanKnown = true

	for _, item := range s.Items {
		r.addItem(item)
		if r.err != nil {
			return nil, r.err
		}
	}

	q.partitionBy, q.groupBy = r.keys(s.PartitionBy), r.keys(s.GroupBy)
	having := r.expr(s.Having, inResult)
	q.having = conjuncts(nil, having)
	q.OrderBy = nil
	for _, o := range s.OrderBy {
		if key := r.key(o.Expr, inResult); !slices.Contains(q.orderBy, key) { // a repeated item only costs time
			q.OrderBy, q.orderBy = append(q.OrderBy, o), append(q.orderBy, key)
		}
	}

	if w := s.Window; w != nil {
		for _, e := range []sql.Expr{w.Column, w.Start, w.End} {
			if e != nil {
				q.windowInputs = append(q.windowInputs, r.expr(e, inRow))
			}
		}
	}
	q.restoreHeld(having)
	return q, cmp.Or(r.err, p.countColumns(len(q.items)))
}

// fail records err, and returns a placeholder for the expression that caused it.
func (r *resolver) fail(err error) sql.Expr {
	r.err = cmp.Or(r.err, err)
	return &sql.Literal{}
}

func (r *resolver) add(e sql.Expr, name string) {
	widestStar := sql.NarrowColumns + r.extraColumns + catalog.MaxTags
	if limit := widestStar + sql.NarrowColumns; len(r.q.items) == limit { // a select list may name that many beside *
		r.fail(invalid("more than %d columns in a result", limit))
	}
	r.env.Memory.Charge(copyBytes(e) + int64(len(name)))
	r.q.items = alloc.Append(r.env.Memory, r.q.items, e)
	r.q.names = alloc.Append(r.env.Memory, r.q.names, name)
}

// addItem adds an element of the select list. *, LAST(*), LAST(a, b) and HELD_AVG(*) yield several items.
func (r *resolver) addItem(item sql.Item) {
	if star, ok := item.Expr.(*sql.Star); ok {
		selected := func(f *field) bool {
			if r.q.Tags {
				return f.perTable()
			}
			return !f.hidden
		}
		for _, f := range r.expand(star, selected) {
			r.add(r.substitute(f.expr()), f.Name)
		}
		return
	}

	c, ok := item.Expr.(*sql.Call)
	if ok && sql.IsHeldFigure(c.Name) && len(c.Args) > 0 {
		if star, isStar := c.Args[0].(*sql.Star); isStar {
			r.err = cmp.Or(r.err, sql.CheckHoldLimit(c))
			r.addHeldFigures(c, star)
			return
		}
	}
	if !ok || !takesColumnList(c) {
		r.add(r.expr(item.Expr, inItem), item.Name())
		return
	}

	addCall := func(arg sql.Expr, name string) {
		r.add(&sql.Call{Name: c.Name, Args: []sql.Expr{arg}, Pos: c.Pos}, c.Name+"("+name+")")
	}
	for _, arg := range c.Args {
		if r.err != nil {
			return
		}
		if star, ok := arg.(*sql.Star); !ok {
			addCall(r.expr(arg, inRow), sql.Item{Expr: arg, Text: sql.Brief(arg)}.Name())
		} else {
			for _, f := range r.expand(star, func(f *field) bool { return !f.hidden && !f.perTable() }) {
				addCall(r.substitute(f.expr()), f.Name)
			}
		}
	}
}

// addHeldFigures adds a call like c for each number and boolean among the columns of star.
func (r *resolver) addHeldFigures(c *sql.Call, star *sql.Star) {
	isSignal := func(f *field) bool {
		hasMean := f.Type.Numeric() || f.Type == col.TypeBool
		return hasMean && !f.hidden && !f.perTable()
	}
	for _, f := range r.expand(star, isSignal) {
		args := append([]sql.Expr{r.substitute(f.expr())}, c.Args[1:]...)
		r.add(&sql.Call{Name: c.Name, Args: args, Pos: c.Pos}, c.Name+"("+f.Name+")")
	}
}

// takesColumnList reports whether c stands for one call for each of several columns.
func takesColumnList(c *sql.Call) bool {
	if c.Name != "first" && c.Name != "last" && c.Name != "last_row" || len(c.Args) == 0 {
		return false
	}
	_, star := c.Args[0].(*sql.Star)
	return star || len(c.Args) > 1
}

// expand returns those fields of * or t.* for which include is true.
func (r *resolver) expand(star *sql.Star, include func(*field) bool) (fields []*field) {
	r.star = true
	for i := range r.q.src.fields {
		if f := &r.q.src.fields[i]; include(f) && f.hasQualifier(star.Database, star.Table) {
			fields = append(fields, f)
		}
	}
	if len(fields) == 0 {
		r.fail(errorf(errcode.ColumnName, "Invalid column name: %s", star))
	}
	return fields
}

func (f *field) hasQualifier(database, table string) bool {
	return table == "" || slices.Contains(f.qualifiers, sql.TableName{Database: database, Name: table})
}

// keys resolves GROUP BY or PARTITION BY, and drops repeated keys.
func (r *resolver) keys(exprs []sql.Expr) []sql.Expr {
	list := listOf(r.env.Memory)
	for _, e := range exprs {
		list.add(r.key(e, inKey))
	}
	return list.exprs
}

// key resolves a grouping or sort key, which may be the position of an item.
func (r *resolver) key(e sql.Expr, in clause) sql.Expr {
	l, ok := e.(*sql.Literal)
	switch {
	case !ok || l.Value.Type != col.TypeBigInt:
		return r.expr(e, in)
	case l.Value.Int < 1 || l.Value.Int > int64(len(r.q.items)):
		return r.fail(errorf(errcode.Position, "There is no column %d in a select list of %d", l.Value.Int, len(r.q.items)))
	}
	return r.q.items[l.Value.Int-1] // the callers drop repeated items
}

// expr resolves an expression, which may be nil.
func (r *resolver) expr(e sql.Expr, in clause) sql.Expr {
	return sql.Rewrite(e, func(e sql.Expr) sql.Expr {
		r.err = cmp.Or(r.err, r.env.Err())
		if r.err != nil {
			return e
		}
		r.env.Memory.Charge(copyBytes(e))
		switch e := e.(type) {
		case *sql.Ref:
			return r.name(e, in)
		case *sql.Binary:
			if e.Op == sql.OpMatch || e.Op == sql.OpNotMatch {
				r.regexps++
				if r.regexps > maxRegexps {
					return r.fail(invalid("more than %d regular expressions in one statement", maxRegexps))
				}
			}
		case *sql.Call:
			if err := sql.CheckHoldLimit(e); err != nil {
				return r.fail(err)
			}
			if len(e.Args) == 0 && (e.Name == "tbname" || e.Name[0] == '_') {
				return r.name(&sql.Ref{Name: e.Name, Pos: e.Pos}, in)
			}
			if countsRows(e) {
				return r.countRows(e)
			}
			if in == inItem && isRandom(e) && len(e.Args) == 0 {
				return r.distinctRandom(e)
			}
			if in != inRow && kindOf(e) != expr.KindScalar { // its arguments come from the input rows
				return r.expr(e, inRow)
			}
		}
		return nil
	})
}

// countRows resolves COUNT(*) or COUNT(t.*). The latter skips the rows of an outer join in which t has no match.
func (r *resolver) countRows(call *sql.Call) sql.Expr {
	star, fields := call.Args[0].(*sql.Star), r.q.src.fields
	count := &sql.Call{Name: call.Name, Args: []sql.Expr{&sql.Star{}}, Pos: call.Pos}
	if star.Table == "" {
		return count
	}
	switch i := slices.IndexFunc(fields, func(f field) bool { return f.hasQualifier(star.Database, star.Table) }); {
	case i < 0:
		return r.fail(errorAt(call.Pos, errcode.ColumnName, "Invalid column name: %s", star))
	case !fields[i].optional:
	case fields[i].rowTime == nil:
		return r.fail(invalid("%s needs the timestamp of the rows of %s: count one of its columns", call, star.Table))
	default:
		count.Args[0] = r.substitute(fields[i].rowTime)
	}
	return count
}

// copyBytes returns the size of a copy of the node e, with the reference to it.
func copyBytes(e sql.Expr) int64 {
	return alloc.Size[sql.Expr](1) + int64(reflect.Indirect(reflect.ValueOf(e)).Type().Size())
}

// distinctRandom returns RAND() + 0 * n for each call of RAND() after the first. The calls must
// differ, because equal expressions are computed only once.
func (r *resolver) distinctRandom(call sql.Expr) sql.Expr {
	r.randoms++
	if r.randoms == 1 {
		return call
	}
	return &sql.Binary{Op: sql.OpAdd, X: call, Y: &sql.Binary{Op: sql.OpMul, X: integer(0), Y: integer(int64(r.randoms))}}
}

// name resolves one name.
func (r *resolver) name(ref *sql.Ref, in clause) (e sql.Expr) {
	if in == inResult {
		e = r.alias(ref)
	}
	if e == nil && in >= inItem {
		e = r.produced(ref)
	}
	if e == nil {
		e = r.field(ref)
	}
	if e == nil && in == inKey {
		e = r.alias(ref)
	}
	if e == nil {
		e = r.implicit(ref)
	}
	return r.substitute(e)
}

// substitute accounts for e, which replaces a name or *, and returns it. The uses of e
// share one tree, but later steps walk and print it once for each use. So each use is charged for its
// text, and anything larger than a field also counts towards maxExpandedBytes.
func (r *resolver) substitute(e sql.Expr) sql.Expr {
	const printCopies = 3 // a buffer, its predecessor while it grows, and the string
	if r.err != nil {
		return &sql.Literal{}
	}
	size := len(e.String())
	if _, isField := e.(*sql.Ref); !isField {
		if r.expandedBytes > maxExpandedBytes {
			return r.fail(invalid("the aliases and pseudo columns in the statement stand for more than %d KiB of SQL: use a subquery",
				maxExpandedBytes>>10))
		}
		r.expandedBytes += size
	}
	r.env.Memory.Charge(printCopies * int64(size))
	return e
}

// alias returns the item that ref names, or nil.
func (r *resolver) alias(ref *sql.Ref) sql.Expr {
	i := slices.Index(r.q.names, ref.Name)
	if i < 0 || ref.Table != "" {
		return nil
	}
	for j := i + 1; j < len(r.q.names); j++ {
		if r.q.names[j] == ref.Name && !sql.Equal(r.q.items[i], r.q.items[j]) {
			return r.fail(errorAt(ref.Pos, errcode.Ambiguous,
				"Column ambiguously defined: %s names items %d and %d of the select list: give them different aliases", ref.Name, i+1, j+1))
		}
	}
	return r.q.items[i]
}

// produced returns the pseudo column of the query's window or INTERP that ref names, or nil.
func (r *resolver) produced(ref *sql.Ref) sql.Expr {
	var columns []sql.Expr
	switch {
	case hasHeldState(r.q.Window):
		columns = append(slices.Clip(windowColumns), partialColumn)
	case r.q.Window != nil:
		columns = windowColumns
	case r.q.Interp != nil:
		columns = interpColumns
	}
	for _, c := range columns {
		if ref.Table == "" && c.(*sql.Call).Name == ref.Name {
			return c
		}
	}
	return nil
}

// field returns the field that ref names, or nil.
func (r *resolver) field(ref *sql.Ref) sql.Expr {
	s, candidates := r.q.src, r.q.src.fields
	if i, ok := s.byRef[fieldRef{name: ref.Name}]; ok && s.table != nil { // the names in a table are unique
		candidates = s.fields[i : i+1]
	}
	var found *field
	for i := range candidates {
		f := &candidates[i]
		if f.Name != ref.Name || !f.hasQualifier(ref.Database, ref.Table) {
			continue
		}
		if found != nil {
			return r.fail(errorAt(ref.Pos, errcode.Ambiguous,
				"Column ambiguously defined: %s: prefix it with its table, or give the columns different aliases", ref.Name))
		}
		found = f
	}
	if found == nil {
		return nil
	}
	e := found.expr()
	e.Pos = ref.Pos
	return e
}

// implicit resolves a name that no table or item declares.
func (r *resolver) implicit(ref *sql.Ref) sql.Expr {
	src, span := r.q.src, r.q.span
	bound := func(n int64, known bool, t col.Type) sql.Expr {
		if !r.spanKnown {
			return r.fail(errorAt(ref.Pos, errcode.NoWindow, "Invalid pseudo column: %s is not allowed in WHERE or ON", ref.Name))
		}
		value := integer(n)
		if !known {
			value = &sql.Literal{}
		}
		return &sql.Call{Name: "cast", Args: []sql.Expr{value}, Type: col.Column{Type: t, Length: t.Width()}}
	}

	switch ref.Name {
	case "_rowts", "_c0":
		if ref.Table == "" && src.time != nil {
			return src.time
		}
		for i := range src.fields {
			if f := &src.fields[i]; f.hasQualifier(ref.Database, ref.Table) && (f.Kind == exec.FieldTime || src.isTime(f.expr())) {
				return f.expr()
			}
		}
	case "_qstart":
		return bound(span.From, span.From != math.MinInt64, col.TypeTimestamp)
	case "_qend":
		return bound(span.To-1, span.To != math.MaxInt64, col.TypeTimestamp)
	case "_qduration":
		return bound(span.To-1-span.From, span.From != math.MinInt64 && span.To != math.MaxInt64, col.TypeBigInt)
	case "_wstart", "_wend", "_wduration":
		return r.fail(errorAt(ref.Pos, errcode.NoWindow,
			"Invalid window pseudo column: %s needs INTERVAL or another window, and is not allowed in WHERE or in an aggregate", ref.Name))
	case "_wpartial":
		return r.fail(errorAt(ref.Pos, errcode.NoWindow,
			"Invalid window pseudo column: _wpartial needs STATE_WINDOW(HELD(...)), and is not allowed in WHERE or in an aggregate"))
	case "_irowts", "_isfilled":
		return r.fail(errorAt(ref.Pos, errcode.NoWindow, "Invalid pseudo column: %s needs INTERP with RANGE", ref.Name))
	case "_irowts_origin":
		return r.fail(sql.Unsupported(ref.Name))
	}

	hint := src.suggestColumn(*ref)
	if hint == "" && ref.Table != "" { // the qualifiers may be the start of a name with dots
		dotted := strings.TrimPrefix(ref.Database+"."+ref.Table+"."+ref.Name, ".")
		hint = src.suggestColumn(sql.Ref{Name: dotted})
	}
	return r.fail(errorAt(ref.Pos, errcode.ColumnName, "Invalid column name: %s%s", ref, hint))
}

// suggestColumn returns the suffix of an error that names the column nearest to ref, if there is one.
func (s *source) suggestColumn(ref sql.Ref) string {
	var known []string
	for i := range s.fields {
		if f := &s.fields[i]; f.hasQualifier(ref.Database, ref.Table) {
			known = append(known, f.Name)
		}
	}
	if s.omitsColumns {
		for _, c := range s.table.Columns {
			known = append(known, c.Name)
		}
	}
	return sql.SuggestName(ref.Name, known)
}
