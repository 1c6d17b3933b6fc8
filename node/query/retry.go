package query

import (
	"context"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file retries a statement that has raced with an ALTER of its table, or with a split that
// gave its database new vgroups. Each loop runs in its caller's goroutine:
//
//	function              repeats               when
//	RetryOnSchemaChange   one vgroup's part     the schema changed after that vgroup planned the part
//	runRouted             the whole statement   the vgroups were replaced
//
// Retries after a change of leader happen at a lower level, in Cluster.Forward. Queries have
// their own loop, in select.go.

// RetryOnSchemaChange calls run, and retries if the table was altered between planning and execution.
func RetryOnSchemaChange[T any](run func() (T, error)) (T, error) {
	for try := 1; ; try++ {
		if p, err := run(); !errors.Is(err, fault.ErrSchemaChanged) || try == route.MaxAttempts {
			return p, err
		}
	}
}

// runRouted calls Engine.run, and retries if the statement's vgroups have been replaced.
func (e *Engine) runRouted(ctx context.Context, c Call) (result *Result, err error) {
	if sql.PropertiesOf(c.parsed).Atomicity == sql.Stepwise { // it reroutes each step
		return e.run(ctx, c)
	}
	err = e.router.RetryOnReroute(ctx, func() (err error) {
		result, err = e.run(ctx, c)
		return err
	})
	return result, err
}
