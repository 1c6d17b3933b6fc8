package exec

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// Batch is a set of rows, stored by column.
type Batch = expr.Batch

// Emit receives the output of an operator. An error stops the operator, which returns it.
type Emit func(*Batch) error

// Body computes the output of an operator. It allocates from m, which is released when it returns.
type Body func(ctx context.Context, m *alloc.Allocator, emit Emit) error

// Node is an operator with its inputs.
type Node struct {
	Columns []col.Column
	// Detail, if set, describes the operator's arguments for EXPLAIN.
	Detail func() string

	name    string
	inputs  []*Node
	body    Body
	rows    int64         // rows emitted
	elapsed time.Duration // time spent in the operator and its inputs
}

// NewNode returns an operator. EXPLAIN shows its name and inputs; body must run the inputs itself.
func NewNode(name string, columns []col.Column, body Body, inputs ...*Node) *Node {
	return &Node{name: name, Columns: columns, body: body, inputs: inputs}
}

// Run passes the operator's rows to emit, in batches that are not empty. It returns the cause of ctx
// if that ends first. The operator's memory is charged to the budget of parent.
func (n *Node) Run(ctx context.Context, parent *alloc.Allocator, emit Emit) error {
	m := parent.Fork(ctx)
	defer m.Release()
	resumed := time.Now()
	err := n.body(ctx, m, func(b *Batch) error {
		if err := cpu.Yield(ctx); err != nil || b.Rows == 0 {
			return err
		}
		n.rows += int64(b.Rows)
		n.elapsed += time.Since(resumed)
		err := emit(b)
		if err == nil {
			err = cpu.Yield(ctx) // the consumer may have waited
		}
		resumed = time.Now()
		return err
	})
	n.elapsed += time.Since(resumed)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// CancelCheck returns the function for expr.Env.Cancelled. It yields the CPU slot of ctx.
func CancelCheck(ctx context.Context) func() bool {
	return func() bool { return cpu.Yield(ctx) != nil }
}

// maxDetailBytes bounds the description of one operator in EXPLAIN.
const maxDetailBytes = 1000

// Explain returns one line of text for each operator of a plan. With analyze, it first runs the
// plan, discards its rows, and adds the row count and time of each operator.
func Explain(root *Node, analyze bool) *Node {
	columns := []col.Column{{Name: "QUERY_PLAN", Type: col.TypeVarchar, Length: 4 * maxDetailBytes}}
	return NewNode("Explain", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		if analyze {
			if err := root.Run(ctx, m, func(*Batch) error { return nil }); err != nil {
				return err
			}
		}
		out := NewBatch(m, columns)
		root.explain(out, 0, analyze)
		return emit(out)
	})
}

func (n *Node) explain(out *Batch, depth int, analyze bool) {
	line := strings.Repeat("  ", depth) + "-> " + n.name
	if n.Detail != nil {
		line += " " + printable.Truncate(n.Detail(), maxDetailBytes)
	}
	if analyze {
		line += fmt.Sprintf(" (rows=%d time=%.3fms)", n.rows, 1000*n.elapsed.Seconds())
	}
	out.Columns[0].AppendText(line)
	out.Rows++
	for _, in := range n.inputs {
		in.explain(out, depth+1, analyze)
	}
}
