package promapi

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file makes function calls cancellable. The engine does not check for cancellation between the
// windows of one series, nor within label_replace and label_join. Its only extension point is a global
// table of functions, which receive no context. So a function finds its request through its arguments,
// and ends the evaluation as the engine's own functions do, by panicking with an error.
// The same table lets a function pass on the results that the leaders have computed for it (hints.go).

// runningCalls maps the address of a call's first argument to its *runningCall.
var runningCalls sync.Map

// runningCall is a call in a running query. The goroutine of the request owns it.
type runningCall struct {
	ctx  context.Context
	node *parser.Call

	// These fields are set for label_replace and label_join.
	label      string
	value      func(labels.Labels) (value string, changes bool)
	relabelled map[string]labels.Labels // the results of earlier steps, by encoded input
}

// relabelFunction replaces label_replace and label_join. The parser does not know its name.
var relabelFunction = &parser.Function{Name: "relabel", ReturnType: parser.ValueTypeVector}

// installFunctions changes the engine's table of functions. It must run once, before any query.
func installFunctions() {
	const minCheckedPoints = 16 // for a smaller window, the check would cost more than the function
	for name, original := range promql.FunctionCalls {
		f := parser.Functions[name]
		if f == nil || !slices.Contains(f.ArgTypes, parser.ValueTypeMatrix) {
			continue
		}
		windowArg := slices.Index(f.ArgTypes, parser.ValueTypeMatrix)
		promql.FunctionCalls[name] = func(
			in []promql.Vector, window promql.Matrix, args parser.Expressions, h *promql.EvalNodeHelper,
		) (promql.Vector, annotations.Annotations) {
			if isComputed(args[windowArg]) {
				return append(h.Out, promql.Sample{F: window[0].Floats[0].F}), nil
			}
			if len(window) > 0 && len(window[0].Floats) >= minCheckedPoints {
				if c, ok := runningCalls.Load(&args[0]); ok {
					c.(*runningCall).stopIfCancelled()
				}
			}
			return original(in, window, args, h)
		}
	}

	promql.FunctionCalls[relabelFunction.Name] = func(
		in []promql.Vector, _ promql.Matrix, args parser.Expressions, h *promql.EvalNodeHelper,
	) (promql.Vector, annotations.Annotations) {
		c, _ := runningCalls.Load(&args[0])
		return c.(*runningCall).relabel(h.Out, in[0]), nil
	}
}

// isComputed reports whether the leaders have already applied a function to its argument e. The call stays
// in the expression, because the engine also derives labels and annotations from its name.
func isComputed(e parser.Expr) bool {
	window, ok := e.(*parser.MatrixSelector)
	if !ok {
		return false
	}
	set, ok := window.VectorSelector.(*parser.VectorSelector).UnexpandedSeriesSet.(*seriesSet)
	return ok && set.computed
}

// calls holds the function calls of one query.
type calls []*runningCall

// findCalls returns the calls in e, and compiles their patterns.
func findCalls(ctx context.Context, e parser.Expr, ps *patterns) (found calls, err error) {
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		if node, ok := n.(*parser.Call); ok && len(node.Args) > 0 {
			c := &runningCall{ctx: ctx, node: node}
			found = append(found, c)
			if node.Func.Name == "label_replace" || node.Func.Name == "label_join" {
				err = c.compileRelabel(ps)
			}
		}
		return err
	})
	return found, err
}

// register makes the calls cancellable until unregister. It changes the names of some functions.
func (cs calls) register() {
	for _, c := range cs {
		runningCalls.Store(&c.node.Args[0], c)
		if c.value != nil {
			c.node.Func = relabelFunction
		}
	}
}

func (cs calls) unregister() {
	for _, c := range cs {
		runningCalls.Delete(&c.node.Args[0])
	}
}

func (c *runningCall) stopIfCancelled() {
	if err := cpu.Yield(c.ctx); err != nil {
		panic(err)
	}
}

// compileRelabel prepares label_replace(v, label, replacement, source, pattern) or
// label_join(v, label, separator, sources...).
func (c *runningCall) compileRelabel(ps *patterns) error {
	var texts []string
	for _, arg := range c.node.Args[1:] {
		texts = append(texts, textOf(arg))
	}
	c.label = texts[0]
	c.relabelled = map[string]labels.Labels{}
	if !model.UTF8Validation.IsValidLabelName(c.label) {
		return fmt.Errorf("invalid destination label name in %s(): %s", c.node.Func.Name, c.label)
	}
	if c.node.Func.Name == "label_join" {
		return c.compileJoin(texts[1], texts[2:])
	}
	p, err := ps.compile(c.ctx, texts[3])
	c.value = func(set labels.Labels) (string, bool) {
		source := set.Get(texts[2])
		groups := p.submatches(c.ctx, source)
		return string(p.re.ExpandString(nil, texts[1], source, groups)), groups != nil
	}
	return err
}

func (c *runningCall) compileJoin(separator string, sources []string) error {
	for _, name := range sources {
		if !model.UTF8Validation.IsValidLabelName(name) {
			return fmt.Errorf("invalid source label name in label_join(): %s", name)
		}
	}
	values := make([]string, len(sources))
	c.value = func(set labels.Labels) (string, bool) {
		for i, name := range sources {
			values[i] = set.Get(name)
		}
		return strings.Join(values, separator), true
	}
	return nil
}

// relabel appends the samples of one step to out, with their new labels.
func (c *runningCall) relabel(out, in promql.Vector) promql.Vector {
	var key []byte
	for _, sample := range in {
		c.stopIfCancelled()
		key = sample.Metric.Bytes(key)
		set, ok := c.relabelled[string(key)]
		if !ok {
			set = sample.Metric
			if value, changes := c.value(set); changes {
				set = labels.NewBuilder(set).Set(c.label, value).Labels()
			}
			c.relabelled[string(key)] = set
		}
		sample.Metric = set
		sample.DropName = false // the engine has already removed the name, and must keep a new one
		out = append(out, sample)
	}
	return out
}
