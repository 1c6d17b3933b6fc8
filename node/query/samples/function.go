package samples

import (
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file calls Prometheus's functions of a range vector, as its engine does.

// functions holds the functions that a Sampling may name. It is a copy, because package promapi later
// changes the engine's table.
var functions = func() map[string]promql.FunctionCall {
	calls := map[string]promql.FunctionCall{}
	for name, f := range parser.Functions {
		if !f.Experimental && len(f.ArgTypes) <= 2 && slices.Contains(f.ArgTypes, parser.ValueTypeMatrix) {
			calls[name] = promql.FunctionCalls[name]
		}
	}
	return calls
}()

// CanCompute reports whether a Sampling may have a function and argument. Points cannot carry a warning,
// so the engine must evaluate a call that causes one.
func CanCompute(function string, argument float64) bool {
	if function == "quantile_over_time" {
		return argument >= 0 && argument <= 1
	}
	return functions[function] != nil
}

// maxVisitedPoints bounds the work of a function on one series.
const maxVisitedPoints = 5e8

// ErrWindows is the error of CheckWindows.
var ErrWindows = &sql.Error{
	Code: errcode.Invalid,
	Text: "a function would visit more than 500 million points of one series: use a shorter range or a longer step",
}

// CheckWindows returns an error if a function would take too long for that many windows of that many points.
func CheckWindows(windows, points float64) error {
	if windows*points > maxVisitedPoints {
		return ErrWindows
	}
	return nil
}

// function is the state of the calls for one Sampling.
type function struct {
	call         promql.FunctionCall
	scalars      []promql.Vector
	window       promql.Matrix
	args         parser.Expressions
	helper       promql.EvalNodeHelper
	offsetMillis int64

	memory       *alloc.Allocator
	windows      float64
	largest      int   // the most points of a window so far
	bytesOfPoint int64 // that a call allocates for each point of its window

	quantile *quantile // nil for other functions
	change   *change   // likewise
}

func newFunction(m *alloc.Allocator, s route.Sampling) *function {
	f := &function{
		call: functions[s.Function], scalars: []promql.Vector{{{F: s.Argument}}}, window: make(promql.Matrix, 1),
		offsetMillis: s.Offset.Milliseconds(), memory: m, windows: float64((s.Last-s.First)/s.Step + 1),
	}
	for _, t := range parser.Functions[s.Function].ArgTypes {
		if t == parser.ValueTypeMatrix {
			f.args = append(f.args, &parser.MatrixSelector{Range: s.Range, VectorSelector: &parser.VectorSelector{Offset: s.Offset}})
		} else {
			f.args = append(f.args, &parser.NumberLiteral{Val: s.Argument})
		}
	}
	if s.Function == "quantile_over_time" { // it sorts a copy
		f.bytesOfPoint = alloc.Size[promql.Sample](1)
		f.quantile = &quantile{fraction: s.Argument, memory: m}
	}
	switch s.Function {
	case "rate":
		f.change = &change{isCounter: true, rangeMillis: s.Range.Milliseconds(), divisor: s.Range.Seconds()}
	case "increase", "delta":
		f.change = &change{isCounter: s.Function == "increase", rangeMillis: s.Range.Milliseconds()}
	}
	return f
}

// begin starts a series.
func (f *function) begin() {
	if f.change != nil {
		f.change.begin()
	}
}

// evaluate returns the value for a window, which is not empty. ok is false if there is none.
func (f *function) evaluate(window []promql.FPoint, end int64) (_ float64, ok bool, _ error) {
	if len(window) > f.largest {
		if err := CheckWindows(f.windows, float64(len(window))); err != nil {
			return 0, false, err
		}
		f.memory.Charge(f.bytesOfPoint * int64(len(window)-f.largest))
		f.largest = len(window)
	}

	switch {
	case f.change != nil && len(window) == 1:
		return 0, false, nil
	case f.change != nil:
		return f.change.of(window, end), true, nil
	case f.quantile != nil:
		if value, ok := f.quantile.of(window); ok {
			return value, true, nil
		}
	}

	f.window[0].Floats = window
	f.helper.Ts = end + f.offsetMillis
	result, _ := f.call(f.scalars, f.window, f.args, &f.helper) // see CanCompute
	f.helper.Out = result[:0]
	if len(result) == 0 {
		return 0, false, nil
	}
	return result[0].F, true, nil
}
