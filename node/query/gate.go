package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
)

// This file limits how many statements run an expensive step at once. A gate is a semaphore with a
// queue for each account. These gates count statements; the one in reserve.go counts bytes.

// withGate calls run while it holds one unit of g. description is as for access.Enter.
func withGate(ctx context.Context, g *memory.Gate, s access.Session, description string, run func() error) error {
	leave, err := access.Enter(ctx, g, s, 1, description)
	if err != nil {
		return err
	}
	defer leave()
	return run()
}
