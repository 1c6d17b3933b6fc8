package rollup

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file divides a layout among queries, and adds the bookkeeping columns to each. It performs no I/O.
//
// One query computes at most maxFields fields, so a super table with 300 fields needs three projections. Each writes
// its own columns of the same rows. The pump in doc.go needs one:
//
//	index    0   1     2           3     4   5
//	columns  ts  flow  flow__last  _end  _n  _n_flow
//
// Here, results is 3 and rowCount is 4. The only hold has the mean 1 and the last value 2. The only measure is column 5,
// and its dependents are 1 and 2: if a query counts fewer values of flow than _n_flow, those two keep their stored values.

// A projection is the part of a target's row that one query computes.
type projection struct {
	columns  []column // the start of the window, the results, the previous times, _end, _n and the other counts
	results  int      // the index after the last result
	rowCount int      // the index of _n
	measures []measure
	holds    []hold
	// sharesRows is set if another projection may hold a value in a window for which this one has no result.
	sharesRows bool
}

// A measure is a bookkeeping column that must not fall: the count of a source column, or the time of the
// previous value of an interpolation.
type measure struct {
	column     int
	dependents []int // the columns that it protects, a result first
}

// projections yields the projections that cover the named items and some fields. There is at least one.
func (l *layout) projections(fields []field) iter.Seq[*projection] {
	sharesRows := l.holdLimit > 0 && len(fields) > maxFields
	return func(yield func(*projection) bool) {
		for {
			n := min(len(fields), maxFields)
			p := l.project(fields[:n])
			p.sharesRows = sharesRows
			if !yield(p) || n == len(fields) {
				return
			}
			fields = fields[n:]
		}
	}
}

// project returns the projection for the named items and the given fields.
func (l *layout) project(fields []field) *projection {
	p := &projection{columns: slices.Clone(l.named)}
	for _, f := range fields {
		p.columns = append(p.columns, f.columns...)
	}
	l.addHolds(p)
	p.results = len(p.columns)

	l.addPreviousTimes(p)
	p.add(column{name: fit.WindowEndColumn, expr: ref("_wend")})
	p.rowCount = p.add(column{name: fit.RowCountColumn, expr: call("count", &sql.Star{})})
	p.addCounts()

	// A held mean is protected by the counts of the columns that it reads.
	for i, h := range p.holds {
		p.holds[i].counts = slices.DeleteFunc(slices.Clone(p.measures), func(m measure) bool {
			return !slices.Contains(m.dependents, h.mean)
		})
	}

	// A result that is kept also keeps its previous time.
	for i, in := range l.interpolated {
		for j, m := range p.measures {
			if slices.Contains(m.dependents, in.item) {
				p.measures[j].dependents = append(m.dependents, p.results+i)
			}
		}
	}
	return p
}

// add appends a column, and returns its index.
func (p *projection) add(c column) int {
	p.columns = append(p.columns, c)
	return len(p.columns) - 1
}

// addHolds finds the calls of HELD_AVG and HELD_TOTAL. For one in the column x, it adds x__last unless another result has
// the last value of the argument.
func (l *layout) addHolds(p *projection) {
	for mean, c := range p.columns {
		held := sql.HeldCall(c.expr)
		if held == nil {
			continue
		}

		lastValue := call("last", held.Args[0])
		last := slices.IndexFunc(p.columns, func(other column) bool { return sql.Equal(other.expr, lastValue) })
		if last < 0 {
			last = p.add(column{fit.ResultColumn(c.name, "last"), lastValue, c.reads})
		}
		h := hold{mean: mean, last: last, value: held.Args[0], limit: expr.HoldLimit(held, l.precision)}
		if held.Name == sql.HeldTotal {
			h.unit = expr.HoldUnit(held, l.precision)
		} else {
			h.extremes = l.extremesOf(p, h.value)
		}
		p.holds = append(p.holds, h)
	}
}

// addPreviousTimes adds a measure for each interpolation: x_prev_ts for the first in the item x, then x_prev_ts2.
func (l *layout) addPreviousTimes(p *projection) {
	calls := map[int]int{} // by item
	for _, in := range l.interpolated {
		item := l.named[in.item].name
		name := item + "_prev_ts"
		calls[in.item]++
		if calls[in.item] > 1 {
			name += fmt.Sprint(calls[in.item])
		}
		previous := p.add(column{fit.DerivedName(item, name), call("prev_ts", in.value), l.columnsIn(in.value)})
		p.measures = append(p.measures, measure{previous, []int{in.item}})
	}
}

// addCounts adds a measure for each source column on which a result depends.
func (p *projection) addCounts() {
	counted := map[string]int{} // by source column, the index in p.measures
	for result := 1; result < p.results; result++ {
		for _, name := range p.columns[result].reads {
			if _, ok := counted[name]; !ok {
				counted[name] = len(p.measures)
				count := p.add(column{fit.CountColumn(name), call("count", ref(name)), []string{name}})
				p.measures = append(p.measures, measure{column: count})
			}
			m := &p.measures[counted[name]]
			m.dependents = append(m.dependents, result)
		}
	}
}

// setWindow makes row the result of a window. It sets a missing count of rows to zero.
func (p *projection) setWindow(row []col.Value, window block.Range) {
	end := p.rowCount - 1 // _end precedes _n
	row[0] = col.Value{Type: col.TypeTimestamp, Int: window.From}
	row[end] = col.Value{Type: col.TypeTimestamp, Int: window.To}
	row[p.rowCount] = integer(row[p.rowCount].Int)
}

// setZeroCounts replaces NULL with zero in the counts of the values that row holds.
func (p *projection) setZeroCounts(row []col.Value) {
	for _, h := range p.holds {
		if row[h.mean].IsNull() {
			continue
		}
		for _, m := range h.counts {
			row[m.column] = integer(row[m.column].Int)
		}
	}
}
