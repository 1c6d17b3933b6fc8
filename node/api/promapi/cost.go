package promapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"regexp/syntax"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/strutil"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/regexcost"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
)

// This file estimates the memory that Prometheus's parser and engine will need. The engine limits only
// the number of samples. It does not count regular expressions, labels, or the space that it allocates
// for every step of every series, and a short query can make each of these take gigabytes.
// Sizes are floats, so that products do not wrap around. The factors are empirical upper bounds, which
// TestCostCoversAllocations checks.

// Bytes of memory for each item.
const (
	entryBytes  = 128     // an entry of a map or list, without its text
	columnBytes = 512     // a column of a schema
	seriesBytes = 1024    // a series in one operator, without its labels and points
	pointBytes  = 24      // a point in a slice that grows
	stepBytes   = 256     // a step of one operator, or a point in the window of a function
	tokenBytes  = 8 << 10 // a token's node in the syntax tree, and its stack frames
)

const (
	maxTokens     = 2048 // also bounds the depth of recursion
	maxLabelBytes = 1 << 20
	// maxMatchSteps bounds the instructions of a pattern times the bytes that label_replace matches.
	// That takes several seconds in the worst case.
	maxMatchSteps = 1e9
)

var (
	errLongLabels = errors.New("the labels of a series could exceed 1 MiB: use fewer calls of label_replace and label_join")
	errSlowMatch  = errors.New("a regular expression could take too long: use a simpler pattern, or select fewer series")
)

// counter charges estimates. It returns a refusal as an error, because Prometheus's engine would
// intercept the panic.
type counter struct{ *alloc.Allocator }

func (c *counter) add(ctx context.Context, bytes float64) (err error) {
	defer alloc.Recover(&err)
	if !(bytes < 1<<55) { // more than any budget, or NaN
		bytes = 1 << 55
	}
	c.Charge(int64(bytes))
	return cpu.Yield(ctx)
}

func (r *request) reserveParsing(ctx context.Context, text string) error {
	bytes, err := parseCost(text)
	if err != nil {
		return err
	}
	return r.kept.add(ctx, bytes)
}

// parseCost returns the memory for an expression, in which any string may be a regular expression.
func parseCost(text string) (bytes float64, err error) {
	lexer := parser.Lex(text)
	for range maxTokens {
		var token parser.Item
		switch lexer.NextItem(&token); token.Typ {
		case parser.EOF, parser.ERROR:
			return bytes, nil
		case parser.STRING:
			pattern, _ := strutil.Unquote(token.Val) // the parser reports the error
			bytes += regexcost.Bytes(pattern)
		}
		bytes += tokenBytes
	}
	return 0, fmt.Errorf("%w: the expression has more than %d tokens", errParameter, maxTokens)
}

// checkMatchTime returns errSlowMatch if matching pattern against that many bytes could take too long.
// The caller must have reserved its regexcost.Bytes.
func checkMatchTime(pattern string, bytes float64) error {
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err == nil && float64(len(program.Inst))*bytes > maxMatchSteps {
		return errSlowMatch
	}
	return err
}

// shape holds upper bounds for the value of an expression.
type shape struct {
	series     float64
	labelBytes float64 // of all labels of one series
	valueBytes float64 // of one label's value
	// If origin is not nil, each series derives from a different one of these stored series, and has
	// the same labels except those for which changed returns true.
	origin  []promql.Series
	changed func(label string) bool
}

func shapeOf(stored []promql.Series) shape {
	s := shape{series: float64(len(stored)), origin: stored}
	s.changed = func(label string) bool { return strings.HasPrefix(label, "__") } // most operators drop these
	for _, series := range stored {
		s.labelBytes = max(s.labelBytes, float64(series.Metric.ByteSize()))
		series.Metric.Range(func(l labels.Label) { s.valueBytes = max(s.valueBytes, float64(len(l.Value))) })
	}
	return s
}

// setLabel accounts for a new value of a label.
func (s *shape) setLabel(name string, valueBytes float64) {
	changed := s.changed
	s.changed = func(label string) bool { return label == name || changed(label) }
	s.labelBytes += float64(len(name)) + valueBytes
	s.valueBytes = max(s.valueBytes, valueBytes)
}

// groups returns bounds for the number and the size of the groups of series that agree on some labels.
func (s shape) groups(names []string) (count, largest float64) {
	if len(names) == 0 {
		return 1, s.series
	}
	if s.origin == nil || slices.ContainsFunc(names, s.changed) {
		return s.series, s.series
	}
	names = slices.Sorted(slices.Values(names))
	sizes, buffer := map[uint64]float64{}, make([]byte, 0, 1024)
	for _, series := range s.origin {
		hash, _ := series.Metric.HashForLabels(buffer, names...)
		sizes[hash]++
		largest = max(largest, sizes[hash])
	}
	return min(s.series, float64(len(sizes))), min(s.series, largest)
}

// grid is the set of times at which an expression is evaluated.
type grid struct{ spanMillis, stepMillis float64 }

func (g grid) steps() float64 { return math.Floor(g.spanMillis/max(g.stepMillis, 1)) + 1 }

func millis(d time.Duration) float64 { return float64(d.Milliseconds()) }

// estimator adds up the memory of all operators of an expression.
type estimator struct {
	selected map[*labels.Matcher]shape // by each selector's first matcher
	bytes    float64
	err      error
}

// evalCost returns the memory for evaluating a statement, given the series of its selectors.
func evalCost(s *parser.EvalStmt, selected map[*labels.Matcher]shape) (float64, error) {
	e := estimator{selected: selected}
	result := e.visit(s.Expr, grid{float64(s.End.UnixMilli() - s.Start.UnixMilli()), millis(s.Interval)})
	if s.Expr.Type() == parser.ValueTypeMatrix { // the result is a copy of the stored points
		for _, series := range result.origin {
			e.bytes += float64(len(series.Floats)) * pointBytes
		}
	}
	return e.bytes + 32*result.labelBytes, e.err // the labels of one series are escaped in JSON at a time
}

// visit adds the memory of node to e.bytes, and returns bounds for its result.
func (e *estimator) visit(node parser.Expr, g grid) shape {
	s := shape{series: 1}
	switch n := node.(type) {
	case *parser.ParenExpr:
		return e.visit(n.Expr, g)
	case *parser.UnaryExpr:
		s = e.visit(n.Expr, g)
	case *parser.StepInvariantExpr:
		s = e.visit(n.Expr, grid{})
	case *parser.SubqueryExpr:
		step := millis(cmp.Or(n.Step, subqueryStep))
		e.window(grid{millis(n.Range), step}.steps(), g)
		return e.visit(n.Expr, grid{g.spanMillis + millis(n.Range), step})
	case *parser.MatrixSelector:
		s = e.selected[n.VectorSelector.(*parser.VectorSelector).LabelMatchers[0]]
		e.window(largestWindow(s.origin, n.Range), g)
		return s
	case *parser.VectorSelector:
		s = e.selected[n.LabelMatchers[0]]
	case *parser.AggregateExpr:
		s = e.aggregate(n, g)
	case *parser.BinaryExpr:
		s = e.binary(n, g)
	case *parser.Call:
		s = e.call(n, g)
	case *parser.StringLiteral, nil:
		return s
	}

	if s.labelBytes > maxLabelBytes {
		e.err = errLongLabels
	}
	e.bytes += g.steps()*stepBytes + s.series*(seriesBytes+4*s.labelBytes+g.steps()*pointBytes)
	return s
}

// window accounts for a function that reads the given number of points at each step.
func (e *estimator) window(points float64, g grid) {
	e.bytes += points * stepBytes
	e.err = cmp.Or(samples.CheckWindows(g.steps(), points), e.err)
}

// largestWindow returns the largest number of points that one series has within a duration.
func largestWindow(stored []promql.Series, width time.Duration) float64 {
	n := 0
	for _, s := range stored {
		for i, p := range s.Floats {
			if i >= n && p.T-s.Floats[i-n].T <= width.Milliseconds() {
				n++
			}
		}
	}
	return float64(n)
}

func (e *estimator) aggregate(n *parser.AggregateExpr, g grid) shape {
	e.visit(n.Param, g)
	s := e.visit(n.Expr, g)
	switch n.Op {
	case parser.TOPK, parser.BOTTOMK: // other series may be chosen at each step
		return s
	case parser.COUNT_VALUES:
		const longestNumber = 330 // 5e-324 without an exponent
		s.series *= g.steps()
		if _, stored := n.Expr.(*parser.VectorSelector); stored {
			s.series = min(s.series, countRuns(s.origin))
		}
		s.origin = nil
		s.setLabel(textOf(n.Param), longestNumber)
		return s
	}
	if !n.Without {
		s.series, _ = s.groups(n.Grouping)
	}
	changed := s.changed
	s.changed = func(label string) bool { return slices.Contains(n.Grouping, label) == n.Without || changed(label) }
	return s
}

// countRuns returns the number of runs of equal values.
func countRuns(stored []promql.Series) (runs float64) {
	for _, s := range stored {
		for i, p := range s.Floats {
			if i == 0 || p.F != s.Floats[i-1].F {
				runs++
			}
		}
	}
	return runs
}

func (e *estimator) binary(n *parser.BinaryExpr, g grid) shape {
	s, other, m := e.visit(n.LHS, g), e.visit(n.RHS, g), n.VectorMatching
	switch {
	case n.LHS.Type() == parser.ValueTypeScalar:
		return other
	case n.RHS.Type() == parser.ValueTypeScalar, n.Op == parser.LAND, n.Op == parser.LUNLESS:
		return s
	case n.Op == parser.LOR:
		return shape{
			series:     s.series + other.series,
			labelBytes: max(s.labelBytes, other.labelBytes),
			valueBytes: max(s.valueBytes, other.valueBytes),
		}
	case m.Card == parser.CardOneToMany:
		s, other = other, s
	}

	if len(m.Include) > 0 { // a series may take labels from another partner at each step
		partners := other.series
		if m.On {
			_, partners = other.groups(m.MatchingLabels)
		}
		s.series *= min(partners, g.steps())
	}
	for _, name := range m.Include {
		s.setLabel(name, other.valueBytes)
	}
	s.origin = nil
	return s
}

func (e *estimator) call(n *parser.Call, g grid) shape {
	s := shape{series: 1}
	var texts []string
	for _, arg := range n.Args {
		if arg.Type() == parser.ValueTypeString {
			texts = append(texts, textOf(arg))
		} else if in := e.visit(arg, g); arg.Type() != parser.ValueTypeScalar {
			s = in
		}
	}
	switch n.Func.Name {
	case "scalar":
		return shape{series: 1}
	case "absent", "absent_over_time": // the labels come from the matchers
		length := float64(n.PosRange.End - n.PosRange.Start)
		return shape{series: 1, labelBytes: length, valueBytes: length}
	case "histogram_quantile", "histogram_fraction":
		s.setLabel("le", 0)
	case "label_replace": // label, replacement, source, pattern
		e.err = cmp.Or(e.err, checkMatchTime(texts[3], s.series*s.valueBytes))
		s.setLabel(texts[0], float64(len(texts[1]))+float64(strings.Count(texts[1], "$"))*s.valueBytes)
	case "label_join": // label, separator, sources
		s.setLabel(texts[0], float64(len(texts[2:]))*(float64(len(texts[1]))+s.valueBytes))
	}
	return s
}

// textOf returns the value of an expression of type string.
func textOf(e parser.Expr) string {
	if s, ok := e.(*parser.StringLiteral); ok {
		return s.Val
	}
	return textOf(parser.Children(e)[0].(parser.Expr)) // parentheses
}
