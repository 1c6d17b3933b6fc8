package rollup

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file decides which columns a target has, and what each is computed from. It performs no I/O.
// For AVG(*), MAX(*), LAST(*) of a number and a boolean, they are:
//
//	ts   flow  flow__max  flow__last  running__avg  running   _end  _n  _n_flow  _n_running
//	     └─────────────────── results ────────────────────┘   └──────── bookkeeping ──────┘

// These functions accept * for the numeric fields, and for all fields. AVG(*) also covers booleans.
var (
	numericFunctions = []string{"avg", "min", "max", "sum", "spread", "stddev"}
	starFunctions    = append([]string{"first", "last"}, numericFunctions...)
)

// A column is a column of the target.
type column struct {
	name  string
	expr  sql.Expr
	reads []string // the columns of the source on which it depends, without the timestamp
}

// A field is a column of the source, with its results for the items such as AVG(*).
type field struct {
	name    string
	columns []column
}

// A layout is a definition applied to one schema of its source. It is immutable.
type layout struct {
	*definition
	named  []column // one for each of Query.Items
	fields []field
	exists map[string]bool // the columns of the source, without the timestamp
}

// newLayout returns the layout for the columns of a source. names has the name of each of d.Query.Items.
func newLayout(d *definition, source []sql.Column, names []string) (*layout, error) {
	l := &layout{definition: d, exists: map[string]bool{}}
	for _, c := range source[1:] {
		l.exists[c.Name] = true
	}
	for i, item := range d.Query.Items {
		l.named = append(l.named, column{names[i], item.Expr, l.columnsIn(item.Expr, d.Query.Where)})
	}
	isSummary := fit.IsSummary(source)
	covered := map[string]bool{} // in a summary, the columns of the fields so far
	for _, c := range source[1:] {
		name := c.Name
		if isSummary {
			name = summarizedField(name)
		}
		holdsNaN := strings.HasPrefix(d.source.Name, fit.MetricsTable) && name == "bits" && c.Type == sql.TypeUBigInt // for remote write
		if holdsNaN || isSummary && (covered[c.Name] || fit.IsBookkeeping(name)) {
			continue
		}
		covered[name] = true
		for _, function := range starFunctions {
			covered[fit.ResultColumn(name, function)] = true
		}
		if err := l.addField(name, c, isSummary); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// summarizedField returns flow for a column such as flow__max.
func summarizedField(column string) string {
	for _, function := range starFunctions {
		if name, ok := strings.CutSuffix(column, fit.FunctionSeparator+function); ok && name != "" {
			return name
		}
	}
	return column
}

// addField adds the results of a field, whose first column in the source is c. The field's own name always
// holds a typical value, the mean or else the last, so a changed stream mixes no sums or peaks into it.
func (l *layout) addField(name string, c sql.Column, isChained bool) error {
	f := field{name: c.Name}
	reads := l.columnsIn(ref(c.Name), l.Query.Where)
	isNumber := c.Type.Numeric() || c.Type == sql.TypeDecimal
	if truth := l.truthOf(name, c, isChained); truth != nil {
		isNumber = false
		if slices.Contains(l.functions, "avg") {
			f.columns = append(f.columns, column{fit.ResultColumn(name, "avg"), call("avg", truth), reads})
		}
	}
	for _, function := range l.functions {
		if !isNumber && slices.Contains(numericFunctions, function) {
			continue
		}
		result, argument := fit.ResultColumn(name, function), name
		if function == "avg" || function == "last" && !isNumber {
			result = name
		}
		if isChained { // the maximum of a day is that of the hours' maximums
			argument = result
		}
		if !l.exists[argument] || isChained && (function == "spread" || function == "stddev") {
			return invalid("%s(*) of %s does not follow from the summaries in %s: read the raw rows, name the columns in place of *, "+
				"or use the same functions in both streams, except SPREAD and STDDEV", strings.ToUpper(function), name, l.source)
		}
		if function == "last" && isNumber && !slices.Contains(l.functions, "avg") {
			f.columns = append(f.columns, column{name, call(function, ref(argument)), reads})
		}
		f.columns = append(f.columns, column{result, call(function, ref(argument)), reads})
	}
	if len(f.columns) > 0 {
		l.fields = append(l.fields, f)
	}
	return nil
}

// truthOf returns a boolean field as a number from 0 to 1, or nil for any other field. Its arguments are those of addField.
func (l *layout) truthOf(name string, c sql.Column, isChained bool) sql.Expr {
	share := fit.ResultColumn(name, "avg")
	switch {
	case isChained && l.exists[share]:
		return ref(share)
	case !isChained && c.Type == sql.TypeBool:
		return &sql.Call{Name: "cast", Args: []sql.Expr{ref(name)}, Type: sql.Column{Type: sql.TypeInt, Length: sql.TypeInt.Width()}}
	}
	return nil
}

// columnsIn returns the distinct source columns of expressions, which may be nil.
func (l *layout) columnsIn(exprs ...sql.Expr) (names []string) {
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			if r, ok := e.(*sql.Ref); ok && l.exists[r.Name] && !slices.Contains(names, r.Name) {
				names = append(names, r.Name)
			}
			return true
		})
	}
	return names
}

// A projection is the part of a target's row that one query computes.
type projection struct {
	columns  []column // the start of the window, the results, the previous times, _end, _n and the other counts
	results  int      // the index after the last result
	rowCount int      // the index of _n
	measures []measure
}

// A measure is a bookkeeping column that must not fall: the count of a source column, or the time of the
// previous value of an interpolation.
type measure struct {
	column     int
	dependents []int // the columns that it protects, a result first
}

// projections yields the projections that cover the named items and some fields. There is at least one.
func (l *layout) projections(fields []field) iter.Seq[*projection] {
	return func(yield func(*projection) bool) {
		for {
			n := min(len(fields), maxFields)
			if !yield(l.project(fields[:n])) || n == len(fields) {
				return
			}
			fields = fields[n:]
		}
	}
}

func (l *layout) project(fields []field) *projection {
	p := &projection{columns: slices.Clone(l.named)}
	for _, f := range fields {
		p.columns = append(p.columns, f.columns...)
	}
	p.results = len(p.columns)
	calls := map[int]int{} // by item
	for _, in := range l.interpolated {
		item := l.named[in.item].name
		name := item + "_prev_ts"
		if calls[in.item]++; calls[in.item] > 1 {
			name += fmt.Sprint(calls[in.item])
		}
		p.measures = append(p.measures, measure{len(p.columns), []int{in.item}})
		p.columns = append(p.columns, column{fit.DerivedName(item, name), call("prev_ts", in.value), l.columnsIn(in.value)})
	}
	p.columns = append(p.columns, column{name: fit.WindowEndColumn, expr: ref("_wend")})
	p.rowCount = len(p.columns)
	p.columns = append(p.columns, column{name: fit.RowCountColumn, expr: call("count", &sql.Star{})})
	counted := map[string]int{} // by source column, the index in p.measures
	for result := 1; result < p.results; result++ {
		for _, name := range p.columns[result].reads {
			if _, ok := counted[name]; !ok {
				counted[name] = len(p.measures)
				p.measures = append(p.measures, measure{column: len(p.columns)})
				p.columns = append(p.columns, column{fit.CountColumn(name), call("count", ref(name)), []string{name}})
			}
			m := &p.measures[counted[name]]
			m.dependents = append(m.dependents, result)
		}
	}
	for i, in := range l.interpolated { // a result that is kept also keeps its previous time
		for j, m := range p.measures {
			if slices.Contains(m.dependents, in.item) {
				p.measures[j].dependents = append(m.dependents, p.results+i)
			}
		}
	}
	return p
}
