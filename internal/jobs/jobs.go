// Package jobs runs one goroutine for each member of a changing set of tasks.
package jobs

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// A Set runs one goroutine for each key. The zero value is an empty set. A Set is not safe for
// concurrent use. Its owner must finally call Reconcile with an empty map to stop all jobs.
type Set[Duty comparable] struct {
	stops map[Duty]func() // stop functions of the started jobs
}

// Reconcile stops the jobs that are not in wanted, waits for them, and then starts the new ones. A
// job that returns by itself is not restarted.
func (j *Set[Duty]) Follow(ctx context.Context, duties map[Duty]func(context.Context)) {
	if j.stops == nil {
		j.stops = map[Duty]func(){}
	}
	for d, stop := range j.stops {
		if duties[d] == nil {
			stop()
			delete(j.stops, d)
		}
	}
	for d, run := range duties {
		if j.stops[d] == nil {
			j.stops[d] = loop.Go(ctx, run)
		}
	}
}
