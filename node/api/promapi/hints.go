package promapi

import (
	"cmp"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file finds the times at which the engine will look at each selector, so that the leaders can
// reduce its samples to one point for each of these times. The engine's storage.SelectHints do not suffice:
// they lack the alignment of a subquery's steps, and the arguments of a function.
//
// For an instant selector, the points are the samples that the engine would pick. For a range selector,
// they are the results of the function around it. A selector without a hint reads all its samples.

// These limits bound the points of one series that are read before evalCost can refuse a query.
const (
	maxHintedSteps = 1 << 20
	// maxOverlap bounds the windows that contain one sample, if there are more steps than in a range query.
	// Each of them has a point, so a few samples could otherwise fill the memory.
	maxOverlap = 64
)

// A hint says which points of a selector the engine needs.
type hint struct {
	route.Sampling
	window *parser.MatrixSelector // the argument of Function; nil for an instant selector

	aggregate *parser.AggregateExpr // of the results of Function, if fold.go can compute it
}

// findHints returns the hints of a statement, by the first matcher of their selector.
func findHints(s *parser.EvalStmt) map[*labels.Matcher]hint {
	hints := map[*labels.Matcher]hint{}
	parser.Inspect(s.Expr, func(node parser.Node, path []parser.Node) error {
		if selector, ok := node.(*parser.VectorSelector); ok {
			if h, ok := hintOf(s, selector, path); ok {
				hints[selector.LabelMatchers[0]] = h
			}
		}
		return nil
	})
	return hints
}

// hintOf returns the hint for a selector, whose ancestors are path.
func hintOf(s *parser.EvalStmt, selector *parser.VectorSelector, path []parser.Node) (h hint, ok bool) {
	times, ok := stepsAt(s, path)
	if !ok || selector.Anchored || selector.Smoothed { // these modifiers also use samples outside a window
		return h, false
	}

	h.Range = s.LookbackDelta
	if len(path) > 0 {
		h.window, _ = path[len(path)-1].(*parser.MatrixSelector)
	}
	if h.window != nil {
		h.Range = h.window.Range
		h.Function, h.Argument, ok = callAround(path[:len(path)-1])
		if !ok {
			return h, false
		}
		h.aggregate = aggregateAround(path[:len(path)-1])
	}

	// The engine has several special cases for @. The selector then has only one window to read anyway.
	evaluatedOnce := h.window != nil && times.first == times.last && !times.ofSubquery
	if selector.Timestamp != nil && !evaluatedOnce {
		return h, false
	}

	h.Offset = offsetOf(selector.OriginalOffset, selector.Timestamp, s)
	h.First = times.first - h.Offset.Milliseconds()
	h.Last = times.last - h.Offset.Milliseconds()
	h.Step = times.step
	return h, h.Valid() && h.hasFewPoints()
}

func (h hint) hasFewPoints() bool {
	count := (h.Last - h.First) / h.Step
	if h.window != nil && h.Range.Milliseconds()/h.Step > maxOverlap {
		return count <= maxSteps
	}
	return count < maxHintedSteps
}

// steps are the times at which the engine evaluates an expression, in milliseconds.
type steps struct {
	first, last, step int64
	ofSubquery        bool
}

// stepsAt returns the steps of the expression whose ancestors are path, and false if they are unknown.
func stepsAt(s *parser.EvalStmt, path []parser.Node) (steps, bool) {
	t := steps{first: s.Start.UnixMilli(), last: s.End.UnixMilli(), step: max(s.Interval.Milliseconds(), 1)}
	t.dropPartialStep()
	for _, node := range path {
		switch n := node.(type) {
		case *parser.StepInvariantExpr:
			t.last = t.first
		case *parser.SubqueryExpr:
			if n.Timestamp != nil {
				if t.ofSubquery {
					return t, false
				}
				t.last = t.first
			}
			t.step = cmp.Or(n.Step, subqueryStep).Milliseconds()
			if t.step <= 0 {
				return t, false
			}
			offset := offsetOf(n.OriginalOffset, n.Timestamp, s).Milliseconds()
			t.first = multipleAfter(t.first-offset-n.Range.Milliseconds(), t.step)
			t.last -= offset
			t.dropPartialStep()
			t.ofSubquery = true
		}
	}
	return t, true
}

func (t *steps) dropPartialStep() { t.last -= (t.last - t.first) % t.step }

// multipleAfter returns the least multiple of step that is greater than t.
func multipleAfter(t, step int64) int64 {
	multiple := t / step * step
	if multiple <= t {
		return multiple + step
	}
	return multiple
}

// offsetOf returns the offset by which the engine implements the modifiers offset and @ outside a subquery.
func offsetOf(offset time.Duration, at *int64, s *parser.EvalStmt) time.Duration {
	if at == nil {
		return offset
	}
	return offset + time.Duration(s.Start.UnixMilli()-*at)*time.Millisecond
}

// callAround returns the function and the scalar argument of the last node of path, and false unless
// that is a call that the leaders can compute.
func callAround(path []parser.Node) (function string, argument float64, ok bool) {
	if len(path) == 0 {
		return "", 0, false
	}
	call, ok := path[len(path)-1].(*parser.Call)
	if !ok {
		return "", 0, false
	}
	for _, arg := range call.Args {
		if arg.Type() != parser.ValueTypeScalar {
			continue
		}
		argument, ok = constantOf(arg)
		if !ok {
			return "", 0, false
		}
	}
	return call.Func.Name, argument, samples.CanCompute(call.Func.Name, argument)
}

// constantOf returns the value of a number, or of a product of numbers such as 4 * 3600.
func constantOf(e parser.Expr) (float64, bool) {
	switch n := e.(type) {
	case *parser.NumberLiteral:
		return n.Val, true
	case *parser.ParenExpr:
		return constantOf(n.Expr)
	case *parser.StepInvariantExpr:
		return constantOf(n.Expr)
	case *parser.BinaryExpr:
		x, isConstantX := constantOf(n.LHS)
		y, isConstantY := constantOf(n.RHS)
		return x * y, n.Op == parser.MUL && isConstantX && isConstantY
	}
	return 0, false
}
