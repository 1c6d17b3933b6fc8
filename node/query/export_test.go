package query

import (
	"context"
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file lends helpers to the external tests, which import packages that import this one.

// A TaskPair is a coordinator and the leader of its vgroups.
type TaskPair struct{ coordinator, leader *Engine }

// NewTaskPair returns a pair that has run the statements in database d.
func NewTaskPair(t testing.TB, memoryBytes int64, statements ...string) TaskPair {
	host, e := newHostPair(t, memoryBytes, 0)
	e.cpu = cpu.NewScheduler(1)
	host.other.cpu = e.cpu
	for _, statement := range statements {
		run(t, e, statement)
	}
	return TaskPair{e, host.other}
}

// Run runs a task as root.
func (p TaskPair) Run(ctx context.Context, task func(context.Context, *Task) error) (*Result, error) {
	return p.coordinator.RunUnboundTask(ctx, access.Session{User: "root"}, "", task)
}

// CheckCharged returns an error if a task fails, or would fail TestMemoryIsCharged.
func (p TaskPair) CheckCharged(t *testing.T, task func(context.Context, *Task) error) error {
	worst, err := measureCall(t, p.coordinator, p.leader, func() (*Result, error) { return p.Run(t.Context(), task) })
	if held := p.coordinator.memory.Held(); worst.excess() > 0 || held != 0 {
		return fmt.Errorf("%d KiB allocated, %d KiB charged, and %d bytes not released", worst.allocated>>10, worst.charged>>10, held)
	}
	return err
}
