package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// Table is a table that a query reads. Exactly one of Open and List is set.
type Table struct {
	Name sql.TableName // with its database
	route.Schema

	// Open returns the leaders that run a fragment on a stored table. leaf is the
	// compiled fragment. star is true if the query may depend on the table's whole list of columns.
	Open func(fragment *sql.Select, groups route.Groups, leaf *exec.Leaf, star bool) []exec.Fetch
	// List returns the rows of a system table. It may omit rows that fail one of the conditions.
	List func(conditions []sql.Expr) *exec.Node
	// ListHasTime makes the first column of List the row time.
	ListHasTime bool
}

// isSingle reports whether t is one plain or child table.
func (t *Table) isSingle() bool { return !t.Super && !t.Merged }

// Build plans q. tables has an entry for each name in q.Tables(). The columns of the result have the
// names that the client sees. Unless the query is cancelled, all errors are of type *sql.Error.
func Build(q *sql.Select, env *expr.Env, tables map[sql.TableName]*Table) (*exec.Node, error) {
	r, err := (&planner{env: env, tables: tables, statement: q}).query(q, false)
	if err != nil {
		return nil, err
	}
	named := *r.Node
	named.Columns = r.columns
	return &named, nil
}

// planner is the state of one call of Build.
type planner struct {
	env       *expr.Env
	tables    map[sql.TableName]*Table
	statement *sql.Select // the whole query
	star      bool        // a * has been expanded

	randoms int // calls of RAND() in select lists

	// A short statement can expand to a large plan. These counters bound that.
	columns        int // of all sources and select lists
	regexps        int // each takes tens of KiB when compiled
	expandedBytes  int // see resolver.substitute
	replannedBytes int // see mayReplan
	extraColumns   int // that the widest source has beyond sql.NarrowColumns; they raise the limits
}

// Limits on the size of a plan.
const (
	// MaxColumns bounds the columns of all tables, subqueries and select lists of a statement.
	// It is higher for a statement that reads all columns of a wide super table.
	MaxColumns       = 32_000
	maxRegexps       = 64
	maxExpandedBytes = 32 << 10
	// maxRowWidth bounds the declared width of a row. It admits the longest literal, and 25 times the
	// widest row of a super table. One row is the least that a query can hold at a time.
	maxRowWidth = 2 << 20
)

func errorf(code sql.Code, format string, args ...any) *sql.Error {
	return &sql.Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error {
	return errorf(errcode.Invalid, "Invalid parameters: "+format, args...)
}

// errorAt is like errorf, and points at a position in the statement.
func errorAt(pos int, code sql.Code, format string, args ...any) error {
	err := errorf(code, format, args...)
	err.Pos = pos
	return err
}

func (p *planner) countColumns(n int) error {
	const uses = 4 // the table, SELECT *, and a query of that
	limit := MaxColumns + uses*p.extraColumns
	p.columns += n
	if p.columns > limit {
		return invalid("the tables and subqueries of the statement have more than %d columns in all", limit)
	}
	return nil
}

func checkWidth(columns []col.Column) error {
	if width := exec.RowWidth(columns); width > maxRowWidth {
		return invalid("a row of the result may take %d bytes, and the limit is %d: select fewer or shorter columns", width, maxRowWidth)
	}
	return nil
}

// exprList is a list of distinct expressions, which become the columns of an operator.
type exprList struct {
	memory *alloc.Allocator
	exprs  []sql.Expr
	byNode map[sql.Expr]int // saves printing or comparing an expression that is used again
	byText map[string]int
}

// add returns the index of e, and appends e if it is new.
func (l *exprList) add(e sql.Expr) int {
	if i, ok := l.byNode[e]; ok {
		return i
	}
	if l.byNode == nil {
		l.byNode, l.byText = map[sql.Expr]int{}, map[string]int{}
	}
	text := e.String()
	i, ok := l.byText[text]
	if !ok {
		i = len(l.exprs)
		l.memory.Charge(int64(len(text)))
		alloc.Put(l.memory, l.byText, text, i)
		l.exprs = alloc.Append(l.memory, l.exprs, e)
	}
	alloc.Put(l.memory, l.byNode, e, i)
	return i
}

func (l *exprList) addAll(exprs []sql.Expr) []int {
	indexes := make([]int, len(exprs))
	for i, e := range exprs {
		indexes[i] = l.add(e)
	}
	return indexes
}

// index returns the index of e, or -1. It is called for every node of a tree, so it prints only names.
func (l *exprList) index(e sql.Expr) int {
	if i, ok := l.byNode[e]; ok {
		return i
	}
	if _, isName := e.(*sql.Ref); !isName {
		return slices.IndexFunc(l.exprs, func(other sql.Expr) bool { return sql.Equal(e, other) })
	}
	if i, ok := l.byText[e.String()]; ok {
		return i
	}
	return -1
}

func listOf(m *alloc.Allocator, lists ...[]sql.Expr) *exprList {
	l := &exprList{memory: m}
	l.addAll(slices.Concat(lists...))
	return l
}

// stage is an operator, with the expression that each of its columns holds.
type stage struct {
	*exec.Node
	holds *exprList
}

// scope lets an expression use the columns of the stage.
func (s stage) scope(e sql.Expr) (int, col.Column, error) {
	if i := s.holds.index(e); i >= 0 {
		return i, s.Columns[i], nil
	}
	return -1, col.Column{}, nil
}

func compileAll(env *expr.Env, exprs []sql.Expr, scope expr.Scope) (compiled []*expr.Expr, err error) {
	width := 0
	for _, e := range exprs {
		c, err := env.Compile(e, scope)
		if err != nil {
			return nil, err
		}
		compiled = alloc.Append(env.Memory, compiled, c)
		width += expr.Width(c.Column)
		if width > maxRowWidth { // stop early, because constants take memory
			return nil, checkWidth(exec.ColumnsOf(compiled))
		}
	}
	return compiled, nil
}

// project computes a list of expressions from the columns of in.
func (p *planner) project(in stage, list *exprList) (stage, error) {
	compiled, err := compileAll(p.env, list.exprs, in.scope)
	if err != nil {
		return stage{}, err
	}
	return stage{describe(exec.Project(in.Node, compiled), list.exprs...), list}, nil
}

// filter keeps the rows that meet all conditions.
func (p *planner) filter(in stage, conditions []sql.Expr) (stage, error) {
	if len(conditions) == 0 {
		return in, nil
	}
	compiled, err := p.env.CompileCondition(and(conditions), in.scope)
	if err != nil {
		return stage{}, err
	}
	return stage{describe(exec.Filter(in.Node, compiled), conditions...), in.holds}, nil
}

// sortBy sorts rows whose columns hold exprs. A positive limit is the number of rows needed.
func sortBy(in *exec.Node, exprs []sql.Expr, keys []exec.SortKey, limit int) *exec.Node {
	if len(keys) == 0 {
		return in
	}
	by := make([]sql.Expr, len(keys))
	for i, k := range keys {
		by[i] = exprs[k.Column]
	}
	return describe(exec.Sort(in, keys, limit), by...)
}

// ascending returns the sort order of the given columns.
func ascending(columns ...int) []exec.SortKey {
	keys := make([]exec.SortKey, len(columns))
	for i, c := range columns {
		keys[i].Column = c
	}
	return keys
}

// describe makes EXPLAIN show exprs as the arguments of n.
func describe(n *exec.Node, exprs ...sql.Expr) *exec.Node {
	const maxShown = 16
	if len(exprs) == 0 {
		return n
	}
	n.Detail = func() string {
		var texts []string
		for _, e := range exprs[:min(len(exprs), maxShown)] {
			texts = append(texts, sql.Brief(e))
		}
		if len(exprs) > maxShown {
			texts = append(texts, "...")
		}
		return strings.Join(texts, ", ")
	}
	return n
}

// contains reports whether match is true for a node of one of the expressions.
func contains(match func(sql.Expr) bool, exprs ...sql.Expr) (found bool) {
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			found = found || match(e)
			return !found
		})
	}
	return found
}

// kindOf returns the kind of function that e calls. All other expressions count as scalar.
func kindOf(e sql.Expr) expr.Kind {
	if c, ok := e.(*sql.Call); ok {
		if f := expr.Lookup(c.Name); f != nil {
			return f.Kind
		}
	}
	return expr.KindScalar
}

// isCallOf reports whether e is a call of one of the named functions.
func isCallOf(e sql.Expr, names ...string) bool {
	c, ok := e.(*sql.Call)
	return ok && slices.Contains(names, c.Name)
}

// calls reports whether one of the expressions calls a function of the given kind.
func calls(kind expr.Kind, exprs ...sql.Expr) bool {
	return contains(func(e sql.Expr) bool { return kindOf(e) == kind }, exprs...)
}

// dissect returns the outermost calls of one kind in exprs, and the names outside these calls. It
// skips the subexpressions that are in known. If the query is cancelled, the lists are incomplete.
func dissect(env *expr.Env, exprs []sql.Expr, kind expr.Kind, known *exprList) (found, names *exprList) {
	found, names = listOf(env.Memory), listOf(env.Memory)
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			_, isName := e.(*sql.Ref)
			switch _, isLiteral := e.(*sql.Literal); {
			case isLiteral, env.Err() != nil, known.index(e) >= 0:
			case isName:
				names.add(e)
			case kindOf(e) == kind:
				found.add(e)
			default:
				return true
			}
			return false
		})
	}
	return found, names
}

func integer(n int64) sql.Expr { return &sql.Literal{Value: col.Value{Type: col.TypeBigInt, Int: n}} }
