package rollup

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file keeps a held mean between the minimum and the maximum that are stored beside it. MIN and MAX see only
// the rows of a window, whereas the mean also has the value from before. For an oven that is set to 220 on Monday,
// and to 20 on Wednesday at 18:00:
//
//	ts         mean  MAX of the rows  stored maximum
//	Tuesday    220   NULL             220
//	Wednesday  170   20               220
//
// An extreme that already encloses the mean stays, so that of a polled device is one of the window's own readings.

// An extreme is a column with MIN or MAX of a numeric field that has a held mean.
type extreme struct {
	column int
	sign   float64 // 1 for MAX, -1 for MIN
	of     sql.Type
}

// extremesOf returns the columns of p that have MIN or MAX of value.
func (l *layout) extremesOf(p *projection, value sql.Expr) (found []extreme) {
	r, isField := value.(*sql.Ref)
	if !isField || !l.types[r.Name].Numeric() {
		return nil
	}
	for function, sign := range map[string]float64{"min": -1, "max": 1} {
		wanted := call(function, value)
		for i, c := range p.columns {
			if sql.Equal(c.expr, wanted) {
				found = append(found, extreme{i, sign, l.types[r.Name]})
			}
		}
	}
	return found
}

// encloseMeans calls encloseMean for each new result.
func (c *comparison) encloseMeans() {
	if len(c.pr.holds) == 0 {
		return
	}
	for _, windows := range c.results {
		for start, row := range windows {
			before := windows[c.window(start-1).From]
			for _, h := range c.pr.holds {
				previous := row[h.mean]
				if hasValue(before, h.last) {
					previous = before[h.last]
				} else if hasValue(before, h.mean) { // a window without values has the held value as its mean
					previous = before[h.mean]
				}
				h.encloseMean(row, expr.HeldValue(previous))
			}
		}
	}
}

// encloseMean corrects the extremes of row that its mean exceeds. Only previous, the value that is held at the start
// of the window, can have moved the mean there.
func (h hold) encloseMean(row []sql.Value, previous float64) {
	if !hasValue(row, h.mean) {
		return
	}
	mean := row[h.mean].Float
	roundingError := 1e-9 * math.Abs(mean)
	for _, e := range h.extremes {
		own := row[e.column]
		switch {
		case own.IsNull():
			row[e.column] = e.valueOf(mean)
		case e.sign*(mean-expr.HeldValue(own)) > roundingError:
			row[e.column] = e.valueOf(e.sign * max(e.sign*mean, e.sign*previous))
		}
	}
}

// valueOf returns x with the type of the column. It rounds a maximum up to an integer, and a minimum down.
func (e extreme) valueOf(x float64) sql.Value {
	whole := e.sign * math.Ceil(e.sign*x)
	switch e.of {
	case sql.TypeDouble:
		return sql.Value{Type: e.of, Float: x}
	case sql.TypeFloat:
		return sql.Value{Type: e.of, Float: float64(float32(x))}
	case sql.TypeUBigInt: // as a float64, the largest integer is rounded out of its range
		return sql.Value{Type: e.of, Int: int64(uint64(min(whole, math.Nextafter(1<<64, 0))))}
	}
	return sql.Value{Type: e.of, Int: int64(min(whole, math.Nextafter(1<<63, 0)))}
}
