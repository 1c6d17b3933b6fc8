package rollup

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file compiles a CREATE STREAM, and builds the queries of a pass from it. It performs no I/O.

// A definition is a compiled rollup. It is immutable. Its Query lacks the items such as AVG(*).
type definition struct {
	*sql.CreateStream
	grid
	source       sql.TableName
	precision    col.Precision
	session      access.Session // of the owner
	interpolated []interpolation
	columns      []string // the names that the query uses
	functions    []string // those with the argument *, AVG first
	wildcard     bool     // the statement has db.*

	heldStar *sql.Call // the item HELD_AVG(*), which functions lists as AVG; nil without one
	holds    bool      // an item is HELD_AVG or HELD_TOTAL

	isNew bool // see chain.isNew
}

// An interpolation is a call of TWA or ELAPSED, whose result depends on the nearest value on each side
// of the window. Each has a further column in the target, with the time of the previous value.
type interpolation struct {
	value sql.Expr
	item  int // its place in the select list
}

// sessionFunctions are the functions whose result does not follow from the rows.
var sessionFunctions = []string{"now", "today", "rand", "database", "current_user", "server_version", "server_status"}

// compile checks the parts of q that do not depend on the schemas. q must have qualified tables, an
// owner and a zone. local is the zone that the name "Local" stands for.
func compile(q *sql.CreateStream, precision col.Precision, local *time.Location) (*definition, error) {
	zone, err := timezone.Load(q.Zone)
	if err != nil {
		return nil, invalid("unknown time zone %.64q: use a name such as Europe/Berlin", q.Zone)
	}
	if zone == time.Local {
		zone = local
	}

	d := &definition{CreateStream: q, source: q.Query.From.Table, precision: precision, wildcard: q.Target.IsWildcard()}
	if err := d.separateStars(); err != nil {
		return nil, err
	}

	d.session = access.Session{User: q.Owner, Address: "stream " + q.Name, Database: q.Target.Database, Zone: zone}
	d.session.Reading, d.session.Copies, d.session.Stream = sql.ReadAsStored, true, true
	env := &expr.Env{Time: sql.TimeContext{Zone: zone}, Precision: precision}
	if d.grid.Grid, err = exec.NewGrid(q.Query.Window, env, math.MinInt64); err != nil {
		return nil, err
	}

	var item int
	visit := func(e sql.Expr) bool {
		if err == nil {
			err = d.inspect(e, item)
		}
		c, isCall := e.(*sql.Call)
		// The star of COUNT(*) is skipped, because inspect refuses every other star.
		return !isCall || !isCountAll(c)
	}
	for item = range d.Query.Items {
		sql.Walk(d.Query.Items[item].Expr, visit)
	}
	sql.Walk(q.Query.Where, visit)
	return d, err
}

// separateStars moves the items such as AVG(*) from the query to d.functions.
func (d *definition) separateStars() error {
	items := d.Query.Items
	hasAvgStar := false
	// The statement belongs to the caller, so the items are removed from a copy.
	d.CreateStream = new(*d.CreateStream)
	d.Query = new(*d.Query)
	d.Query.Items = nil
	for _, item := range items {
		i := slices.IndexFunc(starFunctions, func(name string) bool { return sql.Equal(item.Expr, call(name, &sql.Star{})) })
		held := sql.HeldCall(item.Expr)
		d.holds = d.holds || held != nil
		switch {
		case held != nil && held.Name == sql.HeldAvg && item.Alias == "" && sql.Equal(held.Args[0], &sql.Star{}):
			d.heldStar = held
			d.functions = slices.Insert(d.functions, 0, "avg")
		case i < 0 || item.Alias != "":
			d.Query.Items = append(d.Query.Items, item)
		case starFunctions[i] == "avg":
			hasAvgStar = true
			d.functions = slices.Insert(d.functions, 0, "avg")
		default:
			d.functions = append(d.functions, starFunctions[i])
		}
	}

	switch {
	case d.heldStar == nil:
	case hasAvgStar:
		return sql.UnsupportedInStream("AVG(*) beside HELD_AVG(*)", "both write the column with the name of the field; choose one")
	case expr.HoldLimit(d.heldStar, d.precision) <= 0: // the planner sees no call until the source has a field
		return invalid("the limit of HELD_AVG must be a duration of fixed length, such as 30d")
	}
	return nil
}

// holdsFields reports whether the means of the fields of a source are HELD_AVG. HELD_AVG(*) stands for AVG(*)
// in a summary, whose windows weigh the same, and for remote write, whose series end with their last sample.
func (d *definition) holdsFields(columns, tags []col.Column) bool {
	return d.heldStar != nil && !d.readsRemoteWrite(tags) && !fit.IsSummary(columns)
}

// readsRemoteWrite reports whether a source with these tags has the samples of Prometheus.
func (d *definition) readsRemoteWrite(tags []col.Column) bool {
	hasLabels := len(tags) == 1 && tags[0].Type == col.TypeJSON
	return hasLabels && strings.HasPrefix(d.source.Name, fit.MetricsTable)
}

// longestHold returns the longest time for which a value of a source is held, or zero.
func (d *definition) longestHold(columns, tags []col.Column) (limit int64) {
	if d.holdsFields(columns, tags) {
		limit = expr.HoldLimit(d.heldStar, d.precision)
	}
	for _, item := range d.Query.Items {
		if c := sql.HeldCall(item.Expr); c != nil {
			limit = max(limit, expr.HoldLimit(c, d.precision))
		}
	}
	return limit
}

// readsOtherWindows reports whether a result can depend on the rows around its window.
func (d *definition) readsOtherWindows() bool { return d.holds || len(d.interpolated) > 0 }

// forStable returns the definition for one of the super tables that d reads.
func (d *definition) forStable(name string) *definition {
	if !d.wildcard {
		return d
	}
	one := *d
	one.CreateStream = new(*d.CreateStream)
	one.Query = new(*d.Query)
	one.source.Name, one.Target.Name = name, name
	one.Query.From = &sql.Source{Table: one.source, Alias: d.Query.From.Alias}
	return &one
}

func isCountAll(c *sql.Call) bool {
	return c.Name == "count" && len(c.Args) == 1 && sql.Equal(c.Args[0], &sql.Star{})
}

// inspect checks one node of an expression, and records its columns and interpolated values.
func (d *definition) inspect(e sql.Expr, item int) error {
	switch e := e.(type) {
	case *sql.Star:
		return sql.UnsupportedInStream("this use of *",
			"write HELD_AVG(*, 1h), AVG(*), MIN(*), MAX(*), SUM(*), SPREAD(*), STDDEV(*), FIRST(*) or LAST(*) "+
				"as an item without AS, or name each column")
	case *sql.Ref:
		if slices.Contains([]string{"_qstart", "_qend", "_qduration"}, e.Name) {
			return sql.UnsupportedInStream(e.Name, "a stream has no time range; use _wstart, _wend or _wduration")
		}
		d.columns = append(d.columns, e.Name)
	case *sql.Call:
		switch f := expr.Lookup(e.Name); {
		case f == nil: // the planner reports it
		case slices.Contains(sessionFunctions, f.Name):
			return sql.UnsupportedInStream(strings.ToUpper(e.Name), "the result of a window must depend only on its rows")
		case f.MultiRow:
			return sql.UnsupportedInStream(strings.ToUpper(e.Name), "a window must have one row of results")
		case f.Name == sql.HeldAvg, f.Name == sql.HeldTotal:
			if e != d.Query.Items[item].Expr {
				return sql.UnsupportedInStream(strings.ToUpper(f.Name)+" within an expression",
					"select it by itself, and compute the rest when you query the target")
			}
		case f.Name == previousHeld:
			return sql.UnsupportedInStream("PREV_HELD", "select HELD_AVG with MIN and MAX, which then include that value")
		case f.Holds, f.Name == sql.Held:
			return sql.UnsupportedInStream(strings.ToUpper(f.Name),
				"use it in a query of the raw rows, or store HELD_AVG, HELD_TOTAL, MIN, MAX, FIRST and LAST, and query those")
		case f.Interpolates && len(e.Args) > 0:
			d.interpolated = append(d.interpolated, interpolation{e.Args[0], item})
		}
	}
	return nil
}

// checkSource refuses a source that the rollup cannot read.
func (d *definition) checkSource(tags []col.Column) error {
	if len(tags) == 0 {
		return sql.UnsupportedInStream("a source that is not a super table",
			"select from a super table; WHERE tbname = 'name' picks one table")
	}
	for _, tag := range tags {
		if slices.Contains(d.columns, tag.Name) {
			return sql.UnsupportedInStream("the tag "+tag.Name,
				"tags can change, and the target has them all; use them when you query the target")
		}
	}

	// After its rows have expired, a mean is continued from one stored value (held.go).
	for _, item := range d.Query.Items {
		if c := sql.HeldCall(item.Expr); c != nil && readsSeveralColumns(c) {
			return sql.UnsupportedInStream(strings.ToUpper(c.Name)+" of several columns",
				"each may change in a row of its own; store a result for each, or use it in a query of the raw rows")
		}
	}
	return nil
}

// readsSeveralColumns reports whether e, which has no tags, names more than one column. The row time counts as one.
func readsSeveralColumns(e sql.Expr) bool {
	columns := map[string]bool{}
	sql.Walk(e, func(e sql.Expr) bool {
		if r, ok := e.(*sql.Ref); ok && r.Name != "tbname" {
			columns[r.Name] = true
		}
		return true
	})
	return len(columns) > 1
}

// width returns the length of the window at a time.
func (d *definition) width(at time.Time) time.Duration {
	w := d.window(d.precision.Of(at))
	return time.Duration(w.To-w.From) * d.precision.Unit()
}

// nestsIn reports whether each window of d lies within one of outer. It samples each day of a year,
// because time zones may differ only in summer.
func (d *definition) nestsIn(outer *definition, now time.Time) bool {
	for day := range 366 {
		w := outer.window(d.precision.Of(now.AddDate(0, 0, day)))
		if d.ceil(w.From) != w.From || d.ceil(w.To) != w.To {
			return false
		}
	}
	return true
}

// checkDatabases refuses the databases that the rollup cannot read or write.
func (d *definition) checkDatabases(source, target meta.Database, now time.Time) error {
	width := d.width(now)
	needed := 2
	if len(d.interpolated) > 0 {
		needed++ // the result is final only when the next window has closed
	}
	if target.Options.TimeUnit() != d.precision {
		remedy := fmt.Sprintf("name a new database, which the stream creates with PRECISION '%s', like %s; "+
			"if %s is still empty, you may drop it", source.Options.Precision, source.Name, target.Name)
		return sql.UnsupportedInStream("a target with another PRECISION", remedy)
	}

	for _, db := range []meta.Database{source, target} {
		if meta.KeepOf(db.Options.KeepMinutes)/time.Duration(needed) < width {
			return invalid("the KEEP of database %s is shorter than %d windows of %s: "+
				"lengthen it, or summarize the target of a stream with a shorter INTERVAL", db.Name, needed, d.Query.Window.Width)
		}
	}
	return nil
}

// affixes returns what the name of a table gains in the target.
func (d *definition) affixes() sql.Subtable {
	switch {
	case d.Subtable != nil:
		return *d.Subtable
	case d.wildcard:
		return sql.Subtable{}
	}
	return sql.Subtable{Prefix: d.Target.Name + "_"}
}

// childName returns the name of the table that holds the results of a source table.
func (d *definition) childName(table string) string {
	affixes := d.affixes()
	name := affixes.Prefix + table + affixes.Suffix
	if len(name) > catalog.MaxNameBytes {
		return fit.HashedName(name, catalog.MaxNameBytes)
	}
	return name
}

// childNames returns the childName of each table.
func (d *definition) childNames(tables []string) []string {
	children := make([]string, len(tables))
	for i, name := range tables {
		children[i] = d.childName(name)
	}
	return children
}

var (
	tbname  = &sql.Ref{Name: "tbname"}
	rowTime = &sql.Ref{Name: "_rowts"}
)

// windowed returns the query for columns in each window of the source, followed by tbname.
func (d *definition) windowed(columns []column, where sql.Expr) *sql.Select {
	q := *d.Query
	q.Items, q.Where = nil, where
	for _, c := range columns {
		q.Items = append(q.Items, sql.Item{Expr: c.expr})
	}
	q.Items = append(q.Items, sql.Item{Expr: tbname})
	return &q
}

// stored returns the query for the rows of the target, in the form of windowed.
func (d *definition) stored(columns []column, children []string, span block.Range) *sql.Select {
	q := &sql.Select{From: &sql.Source{Table: d.Target}, Where: restrict(nil, children, span)}
	for _, c := range columns {
		q.Items = append(q.Items, sql.Item{Expr: ref(c.name)})
	}
	q.Items = append(q.Items, sql.Item{Expr: tbname})
	return q
}

// outermost returns the query for the time of each table's first or last value in span, and its name.
// function is "first" or "last". filter may be nil.
func (d *definition) outermost(function string, value, filter sql.Expr, tables []string, span block.Range) *sql.Select {
	return &sql.Select{
		Items:       []sql.Item{{Expr: rowTime}, {Expr: call(function, value)}, {Expr: tbname}},
		From:        d.Query.From,
		Where:       restrict(filter, tables, span),
		PartitionBy: []sql.Expr{tbname},
	}
}

// restrict returns filter, which may be nil, with conditions for the tables and the time range.
func restrict(filter sql.Expr, tables []string, span block.Range) sql.Expr {
	names := &sql.In{X: tbname}
	for _, name := range tables {
		names.List = append(names.List, &sql.Literal{Value: text(name)})
	}
	return and(within(names, span), filter)
}

// within returns filter, which may be nil, with conditions for the time range.
func within(filter sql.Expr, span block.Range) sql.Expr {
	if span.From != math.MinInt64 {
		filter = and(filter, compare(rowTime, sql.OpGe, span.From))
	}
	if span.To != math.MaxInt64 {
		filter = and(filter, compare(rowTime, sql.OpLt, span.To))
	}
	return filter
}

func compare(x sql.Expr, op sql.Op, ts int64) sql.Expr {
	return &sql.Binary{Op: op, X: x, Y: &sql.Literal{Value: integer(ts)}}
}

// and joins two conditions, which may be nil.
func and(x, y sql.Expr) sql.Expr {
	if x == nil || y == nil {
		return cmp.Or(x, y)
	}
	return &sql.Binary{Op: sql.OpAnd, X: x, Y: y}
}

func ref(name string) sql.Expr { return &sql.Ref{Name: name} }

func call(function string, argument sql.Expr) sql.Expr {
	return &sql.Call{Name: function, Args: []sql.Expr{argument}}
}

func text(s string) col.Value   { return col.Value{Type: col.TypeVarchar, Text: s} }
func integer(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }

func invalid(format string, args ...any) error {
	return meta.Errorf(errcode.Invalid, "Invalid parameters: "+format, args...)
}

// grid has the arithmetic of a rollup's windows.
type grid struct{ *exec.Grid }

// window returns the window that contains ts.
func (g grid) window(ts int64) block.Range {
	from, to := g.Bounds(ts)
	return block.Range{From: from, To: to}
}

// ceil returns the start of the first window that starts at or after ts.
func (g grid) ceil(ts int64) int64 { return g.window(ts - 1).To }

// align returns the windows that overlap ranges.
func (g grid) align(ranges block.Ranges) (aligned block.Ranges) {
	for _, r := range ranges {
		aligned = aligned.Add(block.Range{From: g.window(r.From).From, To: g.ceil(r.To)})
	}
	return aligned
}

// lastWindows returns up to limit windows at the end of an aligned range, and their number.
func (g grid) lastWindows(r block.Range, limit int) (part block.Range, n int) {
	part = block.Range{From: r.To, To: r.To}
	for ; n < limit && part.From > r.From; n++ {
		part.From = g.window(part.From - 1).From
	}
	return part, n
}

// firstWindows returns up to limit windows at the start of an aligned range.
func (g grid) firstWindows(r block.Range, limit int) block.Range {
	part := block.Range{From: r.From, To: r.From}
	for n := 0; n < limit && part.To < r.To; n++ {
		part.To = g.window(part.To).To
	}
	return part
}

// count returns the number of windows in aligned ranges. It is an estimate if their lengths differ.
func (g grid) count(ranges block.Ranges) (n int64) {
	for _, r := range ranges {
		w := g.window(r.From)
		width := w.To - w.From
		n += (r.To - r.From + width/2) / width
	}
	return n
}
