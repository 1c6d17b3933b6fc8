package rollup

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file weights the means in a chain of rollups. It performs no I/O.
//
// An hour with one reading of 100, and an hour with 59 readings of 0, have the mean 1.67 and not 50. So AVG of a column
// that the first rollup has computed with AVG is weighted by the stored counts. A mean over time needs no weights.
//
// The target stores the sum of the weights of flow in _n_flow__weight. A third rollup uses it, because _n_flow counts hours.
// That column also records the decision, so that backups and pipes carry it along:
//
//	the target has        the mean is
//	neither column        weighted if the first rollup computes AVG
//	both columns          the same, but it stays weighted when the first rollup is dropped
//	only the mean         not weighted; only a new statement changes the meaning of stored results

// A chain is what decides the weights of one layout. Its source is a summary.
type chain struct {
	first  *definition  // writes the source; nil unless it runs in this cluster
	tags   []col.Column // of the source
	stored []col.Column // of the target; nil if it does not exist

	isNew bool // the statement is being created, and is not one from SHOW STREAMS or a backup
}

// weightColumn returns the column that has the sum of the weights of a mean.
func weightColumn(mean string) string { return fit.ResultColumn(fit.CountColumn(mean), "weight") }

// computesAvg reports whether a result of d can depend on weights.
func (d *definition) computesAvg() bool {
	return slices.Contains(d.functions, "avg") || slices.ContainsFunc(d.Query.Items, func(i sql.Item) bool { return hasAvg(i.Expr) })
}

func hasAvg(e sql.Expr) (found bool) {
	sql.Walk(e, func(e sql.Expr) bool {
		found = found || avgArgument(e) != nil
		return !found
	})
	return found
}

// avgArgument returns the argument of e if e is a call of AVG, and otherwise nil.
func avgArgument(e sql.Expr) sql.Expr {
	if c, ok := e.(*sql.Call); ok && c.Name == "avg" && len(c.Args) == 1 {
		return c.Args[0]
	}
	return nil
}

// weigh replaces the calls of AVG in l with weighted means, and adds the columns for their weights.
func (l *layout) weigh(c chain) (err error) {
	if l.named, err = l.weighColumns(c, l.named, false); err != nil {
		return err
	}
	for i := range l.fields {
		if l.fields[i].columns, err = l.weighColumns(c, l.fields[i].columns, l.heldStar != nil); err != nil {
			return err
		}
	}
	return nil
}

// weighColumns returns the weighted form of columns, followed by their weights. byTime says that their calls of AVG
// stand for HELD_AVG.
func (l *layout) weighColumns(c chain, columns []column, byTime bool) (_ []column, err error) {
	var weights []column
	for i, result := range columns {
		hasWeight := sql.FindColumn(c.stored, nil, weightColumn(result.name)) > 0
		hasMean := sql.FindColumn(c.stored, nil, result.name) > 0
		if hasMean && !hasWeight && !c.isNew {
			continue
		}

		var total sql.Expr
		columns[i].expr = sql.Rewrite(result.expr, func(e sql.Expr) sql.Expr {
			value := avgArgument(e)
			if value == nil || err != nil {
				return nil
			}

			var count string
			if !byTime {
				count, err = l.countOf(c, value, hasWeight)
			}
			if count == "" {
				if hasWeight && total == nil { // a third rollup must not use the weights of an earlier statement
					total = call("count", value)
				}
				return e
			}

			mean, weight := weightedMean(value, count)
			if total == nil {
				total = weight
			}
			return mean
		})
		if total != nil {
			weights = append(weights, column{weightColumn(result.name), total, result.reads})
		}
	}

	return append(columns, weights...), err
}

// weightedMean returns the mean of value with the weights in a column, and the sum of those weights. A summary without
// a count weighs as one value.
func weightedMean(value sql.Expr, count string) (mean, total sql.Expr) {
	one := &sql.Literal{Value: integer(1)}
	weight := &sql.Call{Name: "if", Args: []sql.Expr{compare(ref(count), sql.OpGt, 0), ref(count), one}}
	total = call("sum", &sql.Call{Name: "nvl2", Args: []sql.Expr{value, weight, &sql.Literal{}}})
	return &sql.Binary{Op: sql.OpDiv, X: call("sum", &sql.Binary{Op: sql.OpMul, X: value, Y: weight}), Y: total}, total
}

// countOf returns the column of the source that has the weights for AVG(value), or "" if all windows weigh the same.
// wasWeighted says that the stored results are weighted.
func (l *layout) countOf(c chain, value sql.Expr, wasWeighted bool) (count string, _ error) {
	for _, name := range l.columnsIn(value) {
		own, problem := l.countOfColumn(c, name, wasWeighted)
		if problem == "" && count != "" && own != "" && own != count {
			problem = "it is combined with another mean, which may have other counts"
		}

		switch {
		case problem != "" && (c.isNew || wasWeighted):
			return "", sql.UnsupportedInStream(fmt.Sprintf("AVG of the column %s of %s", name, l.source),
				fmt.Sprintf("its weights are unknown, because %s. If all windows weigh the same, as with HELD_AVG in the first stream, "+
					"write HELD_AVG(*, 1h) or SUM(%[2]s) / COUNT(%[2]s). Otherwise read the raw rows, "+
					"or weight by a stored count, as in SUM(flow * _n_flow) / SUM(_n_flow)", problem, ref(name)))
		case problem != "":
			return "", nil
		case own != "":
			count = own
		}
	}
	return count, nil
}

// countOfColumn is like countOf for one column. It returns a problem if the column may be a result of AVG whose counts
// are unknown.
func (l *layout) countOfColumn(c chain, name string, wasWeighted bool) (count, problem string) {
	if l.exists(weightColumn(name)) {
		return weightColumn(name), ""
	}
	if c.first != nil {
		if i := slices.IndexFunc(c.first.Query.Items, func(i sql.Item) bool { return i.Name() == name }); i >= 0 {
			return l.countOfItem(c.first, c.first.Query.Items[i].Expr)
		}
	}

	// The column is a result of a function with *, or its rollup is unknown.
	field := summarizedField(name)
	mayBeMean := (name == field || name == fit.ResultColumn(field, "avg")) && kindOf(l.types[name]) == numberField
	if !mayBeMean || fit.IsBookkeeping(name) {
		return "", ""
	}
	count = fit.CountColumn(name)
	if !l.exists(count) {
		count = fit.CountColumn(field)
	}

	switch {
	case c.first == nil && wasWeighted && l.exists(count):
		return count, ""
	case c.first == nil:
		return "", "no stream of this cluster writes it"
	case !slices.Contains(c.first.functions, "avg") || c.first.heldStar != nil && !c.first.readsRemoteWrite(c.tags):
		return "", ""
	}
	return l.checkCount(c.first, count)
}

// countOfItem is countOfColumn for an item of the first rollup.
func (l *layout) countOfItem(first *definition, item sql.Expr) (count, problem string) {
	if !hasAvg(item) {
		return "", ""
	}
	value := avgArgument(item)
	if cast, ok := value.(*sql.Call); ok && cast.Name == "cast" { // of a boolean
		value = cast.Args[0]
	}
	field, isPlain := value.(*sql.Ref)
	if !isPlain {
		return "", "stream " + first.Name + " computes it from an expression"
	}
	return l.checkCount(first, fit.CountColumn(field.Name))
}

// checkCount returns count if that column has the number of values behind a mean of the first rollup.
func (l *layout) checkCount(first *definition, count string) (_, problem string) {
	// A condition on tbname omits only whole tables.
	dropsRows := false
	sql.Walk(first.Query.Where, func(e sql.Expr) bool {
		r, isRef := e.(*sql.Ref)
		dropsRows = dropsRows || isRef && r.Name != tbname.Name
		return true
	})

	switch {
	case dropsRows:
		return "", "the counts of stream " + first.Name + " ignore its WHERE"
	case !l.exists(count):
		return "", "the column " + count + " is missing"
	}
	return count, ""
}
