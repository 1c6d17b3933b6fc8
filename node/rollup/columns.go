package rollup

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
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
	name    string // in a summary, the first of the field's columns
	columns []column
}

// A layout is a definition applied to one schema of its source. It is immutable.
type layout struct {
	*definition
	named  []column // one for each of Query.Items
	fields []field
	types  map[string]col.Type // of the columns of the source, without the timestamp

	starCalls []string // definition.functions, and LAST if HELD_AVG(*) needs it
	holdLimit int64    // the result of longestHold
}

// newLayout returns the layout for the columns and tags of a source. names has the name of each of d.Query.Items.
func newLayout(d *definition, source, tags []col.Column, names []string) (*layout, error) {
	l := &layout{definition: d, types: map[string]col.Type{}, starCalls: d.functions, holdLimit: d.longestHold(source, tags)}
	for _, c := range source[1:] {
		l.types[c.Name] = c.Type
	}

	for i, item := range d.Query.Items {
		l.named = append(l.named, column{names[i], item.Expr, l.columnsIn(item.Expr, d.Query.Where)})
	}

	if fit.IsSummary(source) {
		return l, l.addSummarizedFields(source[1:])
	}
	if !d.holdsFields(source, tags) {
		l.addRawFields(source[1:], averageOf)
		return l, nil
	}

	// A held value must outlive its row, so the target needs the last value of each window (held.go).
	if !slices.Contains(l.starCalls, "last") {
		l.starCalls = append(slices.Clip(l.starCalls), "last")
	}
	l.addRawFields(source[1:], l.heldAverageOf)
	return l, nil
}

// exists reports whether the source has a column of this name, other than its timestamp.
func (l *layout) exists(name string) bool { return l.types[name] != col.TypeNull }

// A fieldKind decides which functions apply to a field, and what their results are called.
type fieldKind int

const (
	numberField fieldKind = iota
	booleanField
	otherField
)

func kindOf(t col.Type) fieldKind {
	switch {
	case t.Numeric() || t == col.TypeDecimal:
		return numberField
	case t == col.TypeBool:
		return booleanField
	}
	return otherField
}

// An output is one result of a field, such as flow__max.
type output struct {
	name, function string
	input          string // the column that a second stream reads to compute this output
}

// outputsOf returns the results of a field. The field's own name always holds a typical value, the mean or
// else the last, so a changed stream mixes no sums or peaks into it.
func (l *layout) outputsOf(name string, kind fieldKind) (outputs []output) {
	for _, function := range l.starCalls {
		result := fit.ResultColumn(name, function)
		switch {
		case function == "avg" && kind == numberField, function == "last" && kind != numberField:
			result = name
		case function == "avg" && kind == booleanField: // the share of true
		case function == "last" && !slices.Contains(l.starCalls, "avg"):
			outputs = append(outputs, output{name, function, result})
		case kind != numberField && slices.Contains(numericFunctions, function):
			continue
		}
		outputs = append(outputs, output{result, function, result})
	}
	return outputs
}

// addRawFields adds a field for each column of a source that is not a summary. meanOf returns the call
// for the mean of a column.
func (l *layout) addRawFields(source []col.Column, meanOf func(col.Column) sql.Expr) {
	for _, c := range source {
		// Remote write stores the bits of a NaN in this column. They are no measurement.
		holdsNaN := strings.HasPrefix(l.source.Name, fit.MetricsTable) && c.Name == "bits" && c.Type == col.TypeUBigInt
		if holdsNaN {
			continue
		}

		f := field{name: c.Name}
		for _, o := range l.outputsOf(c.Name, kindOf(c.Type)) {
			result := call(o.function, ref(c.Name))
			if o.function == "avg" {
				result = meanOf(c)
			}
			f.columns = append(f.columns, column{name: o.name, expr: result})
		}
		l.addField(f)
	}
}

func averageOf(c col.Column) sql.Expr {
	if c.Type == col.TypeBool {
		return call("avg", &sql.Call{Name: "cast", Args: []sql.Expr{ref(c.Name)}, Type: fixed("", col.TypeInt)})
	}
	return call("avg", ref(c.Name))
}

func (l *layout) heldAverageOf(c col.Column) sql.Expr {
	return &sql.Call{Name: l.heldStar.Name, Args: append([]sql.Expr{ref(c.Name)}, l.heldStar.Args[1:]...)}
}

// addSummarizedFields adds the fields of a source that another stream writes. Each function reads its own
// result: the maximum of a day is that of the hours' maximums.
func (l *layout) addSummarizedFields(source []col.Column) error {
	covered := map[string]bool{} // the columns of the fields so far
	for _, c := range source {
		name := summarizedField(c.Name)
		if covered[c.Name] || fit.IsBookkeeping(name) {
			continue
		}

		covered[name] = true
		for _, function := range starFunctions {
			covered[fit.ResultColumn(name, function)] = true
		}

		kind := otherField
		// Only the mean of a boolean has the suffix __avg; see outputsOf.
		if l.exists(fit.ResultColumn(name, "avg")) {
			kind = booleanField
		} else if kindOf(c.Type) == numberField {
			kind = numberField
		}

		f := field{name: c.Name}
		for _, o := range l.outputsOf(name, kind) {
			if !l.exists(o.input) || o.function == "spread" || o.function == "stddev" {
				return invalid("%s(*) of %s does not follow from the summaries in %s: read the raw rows, name the columns in place of *, "+
					"or use the same functions in both streams, except SPREAD and STDDEV", strings.ToUpper(o.function), name, l.source)
			}
			f.columns = append(f.columns, column{name: o.name, expr: call(o.function, ref(o.input))})
		}
		l.addField(f)
	}
	return nil
}

// addField adds f unless it has no results, and sets the source columns on which they depend.
func (l *layout) addField(f field) {
	if len(f.columns) == 0 {
		return
	}
	reads := l.columnsIn(ref(f.name), l.Query.Where)
	for i := range f.columns {
		f.columns[i].reads = reads
	}
	l.fields = append(l.fields, f)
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

// columnsIn returns the distinct source columns of expressions, which may be nil.
func (l *layout) columnsIn(exprs ...sql.Expr) (names []string) {
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			if r, ok := e.(*sql.Ref); ok && l.exists(r.Name) && !slices.Contains(names, r.Name) {
				names = append(names, r.Name)
			}
			return true
		})
	}
	return names
}
