package rollup

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file extends MIN and MAX beside a held mean: they include the value from before the window, if that value is held
// for any time within it. The query's MIN and MAX see only the window's rows. For an oven that is set to 220 on Monday,
// and to 20 on Wednesday at 18:00:
//
//	ts         mean  MAX of the rows  PREV_HELD  stored maximum
//	Tuesday    220   NULL             220        220
//	Wednesday  170   20               220        220

// previousHeld is the name of the function PREV_HELD.
const previousHeld = "prev_held"

// An extreme is a column with MIN or MAX of a numeric field that has a held mean.
type extreme struct {
	column int
	sign   float64 // 1 for MAX, -1 for MIN
	of     col.Type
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

// collectWithExtremes returns the results of pr for the rows that pass where. Their extremes include the held values.
func (p *pass) collectWithExtremes(ctx context.Context, m *alloc.Allocator, pr *projection, where sql.Expr) (windowRows, error) {
	// The query has one more column for each hold with extremes. The target does not store those columns.
	holds := slices.DeleteFunc(slices.Clone(pr.holds), func(h hold) bool { return len(h.extremes) == 0 })
	columns := slices.Clone(pr.columns)
	for _, h := range holds {
		mean := sql.HeldCall(pr.columns[h.mean].expr)
		columns = append(columns, column{expr: &sql.Call{Name: previousHeld, Args: mean.Args}})
	}
	rows, err := p.collect(ctx, m, p.windowed(columns, where))
	if err != nil {
		return nil, err
	}

	width := len(pr.columns)
	for _, windows := range rows {
		for start, row := range windows {
			for i, h := range holds {
				if previous := row[width+i]; !previous.IsNull() {
					h.extendExtremes(row, previous.Float)
				}
			}
			windows[start] = row[:width]
		}
	}
	return rows, nil
}

// extendExtremes makes the extremes of row include a held value.
func (h hold) extendExtremes(row []col.Value, held float64) {
	for _, e := range h.extremes {
		own := row[e.column]
		if own.IsNull() || e.sign*held > e.sign*expr.HeldValue(own) {
			row[e.column] = e.valueOf(held)
		}
	}
}

// valueOf returns x with the type of the column. It rounds a maximum up to an integer, and a minimum down.
func (e extreme) valueOf(x float64) col.Value {
	whole := e.sign * math.Ceil(e.sign*x)
	switch e.of {
	case col.TypeDouble:
		return col.Value{Type: e.of, Float: x}
	case col.TypeFloat:
		return col.Value{Type: e.of, Float: float64(float32(x))}
	case col.TypeUBigInt: // as a float64, the largest integer is rounded out of its range
		return col.Value{Type: e.of, Int: int64(uint64(min(whole, math.Nextafter(1<<64, 0))))}
	}
	return col.Value{Type: e.of, Int: int64(min(whole, math.Nextafter(1<<63, 0)))}
}
