package hosttest

import (
	"fmt"
	"maps"
	"math"
	"slices"
)

// A window splits a partition, which is in time order, into one group for each result row.
type window struct {
	sql   string
	split func(partition []row) []group
	fill  func(result [][]any) // optional
	from  float64              // the start of the range to fill
}

type group struct {
	row  row // provides the partition keys and pseudo columns
	rows []row
}

func (r row) time() float64 { return r["ts"].(float64) }

func (r row) with(more row) row {
	r = maps.Clone(r)
	maps.Copy(r, more)
	return r
}

// spanning returns a group whose window reaches from its first row to its last.
func spanning(rows []row) group {
	return group{rows[0].with(row{"_wstart": rows[0].time(), "_wend": rows[len(rows)-1].time()}), rows}
}

// wholePartition is the window of an aggregate query without a window clause.
var wholePartition = window{split: func(rows []row) []group {
	if len(rows) == 0 {
		return []group{{}}
	}
	return []group{{rows[0], rows}}
}}

// interval returns time windows, in milliseconds. The windows that start at the times in always
// exist even without rows.
func interval(width, offset, step float64, always ...float64) window {
	text := fmt.Sprintf("INTERVAL(%vs)", width/second)
	if offset > 0 {
		text = fmt.Sprintf("INTERVAL(%vs, %vs)", width/second, offset/second)
	}
	if step != width {
		text += fmt.Sprintf(" SLIDING(%vs)", step/second)
	}
	return window{sql: text, split: func(rows []row) []group {
		byStart := map[float64][]row{}
		for _, start := range always {
			byStart[start] = nil
		}
		for _, r := range rows {
			for start := r.time() - math.Mod(r.time()-offset, step); start+width > r.time(); start -= step {
				byStart[start] = append(byStart[start], r)
			}
		}
		return each(slices.Sorted(maps.Keys(byStart)), func(start float64) group {
			return group{rows[0].with(row{"_wstart": start, "_wend": start + width}), byStart[start]}
		})
	}}
}

// filledInterval returns all windows that overlap [from, to), and fills the last result column.
// That column must be NULL only in windows without rows.
func filledInterval(width, from, to float64, mode string) window {
	var starts []float64
	for start := from - math.Mod(from, width); start < to; start += width {
		starts = append(starts, start)
	}
	w := interval(width, 0, width, starts...)
	w.sql += " FILL(" + mode + ")"
	w.from = from
	w.fill = func(result [][]any) {
		values := each(result, func(r []any) any { return r[len(r)-1] })
		for i, r := range result {
			if values[i] == nil {
				r[len(r)-1] = fillValue(mode, values, i)
			}
		}
	}
	return w
}

func fillValue(mode string, values []any, i int) any {
	prev, next := i, i
	for prev > 0 && values[prev] == nil {
		prev--
	}
	for next < len(values)-1 && values[next] == nil {
		next++
	}
	switch a, b := values[prev], values[next]; {
	case mode == "VALUE, -1", mode == "VALUE_F, -1":
		return -1.0
	case mode == "PREV":
		return a
	case mode == "NEXT":
		return b
	case mode == "LINEAR" && a != nil && b != nil:
		return a.(float64) + (b.(float64)-a.(float64))*float64(i-prev)/float64(next-prev)
	}
	return nil
}

// splitBetween returns windows that end wherever boundary is true for two adjacent rows.
func splitBetween(text string, boundary func(a, b row) bool) window {
	return window{sql: text, split: func(rows []row) (groups []group) {
		for start, end := 0, 1; end <= len(rows); end++ {
			if end == len(rows) || boundary(rows[end-1], rows[end]) {
				groups, start = append(groups, spanning(rows[start:end])), end
			}
		}
		return groups
	}}
}

func sessionWindow(gap float64) window {
	return splitBetween(fmt.Sprintf("SESSION(ts, %vs)", gap/second), func(a, b row) bool { return b.time()-a.time() > gap })
}

func stateWindow(state term) window {
	return splitBetween("STATE_WINDOW("+state.sql+")", func(a, b row) bool { return state.eval(a, nil) != state.eval(b, nil) })
}

func eventWindow(opens, closes term) window {
	return window{sql: "EVENT_WINDOW START WITH " + opens.sql + " END WITH " + closes.sql, split: func(rows []row) (groups []group) {
		var open []row
		for _, r := range rows {
			if open != nil || opens.eval(r, nil) == true {
				open = append(open, r)
			}
			if open != nil && closes.eval(r, nil) == true {
				groups, open = append(groups, spanning(open)), nil
			}
		}
		return groups
	}}
}

func countWindow(count, step int) window {
	return window{sql: fmt.Sprintf("COUNT_WINDOW(%d, %d)", count, step), split: func(rows []row) (groups []group) {
		for i := 0; i < len(rows); i += step {
			groups = append(groups, spanning(rows[i:min(i+count, len(rows))]))
		}
		return groups
	}}
}

// series returns a call of CSUM or DIFF that skips NULL, and the window that computes it.
func series(template string, arg term) (term, window) {
	call := fmt.Sprintf(template, arg.sql)
	return column(call), window{split: func(rows []row) (groups []group) {
		var total, previous float64
		for i, r := range filter(rows, apply("%s IS NOT NULL", arg)) {
			v := arg.eval(r, nil).(float64)
			total += v
			if template == "CSUM(%s)" {
				groups = append(groups, group{row: r.with(row{call: total})})
			} else if i > 0 {
				groups = append(groups, group{row: r.with(row{call: v - previous})})
			}
			previous = v
		}
		return groups
	}}
}
