package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
)

// This file limits how many statements run an expensive step at once. A gate is a semaphore with a
// queue for each account. These gates count statements; the one in reserve.go counts bytes.

// withCompileGate runs compile, which plans a query on a system table or without FROM. Any account
// may send one, and evaluating its constants takes CPU, so each account is limited to half of the cores.
// compile must not block, or the gate could deadlock.
func (e *Engine) withCompileGate(ctx context.Context, s access.Session, compile func() error) error {
	return withGate(ctx, e.compiling, s, "queries", compile)
}

// withGate calls run while it holds one unit of g. description is as for access.Enter.
func withGate(ctx context.Context, g *memory.Gate, s access.Session, description string, run func() error) error {
	leave, err := access.Enter(ctx, g, s, 1, description)
	if err != nil {
		return err
	}
	defer leave()
	return run()
}
