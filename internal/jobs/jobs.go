// Package jobs runs one goroutine for each member of a changing set of tasks.
package jobs

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// A Set runs one goroutine for each key. The zero value is an empty set. A Set is not safe for
// concurrent use. Its owner must finally call Reconcile with an empty map to stop all jobs.
type Set[Key comparable] struct {
	stops map[Key]func() // stop functions of the started jobs
}

// Reconcile stops the jobs that are not in wanted, waits for them, and then starts the new ones. A
// job that returns by itself is not restarted.
func (s *Set[Key]) Reconcile(ctx context.Context, wanted map[Key]func(context.Context)) {
	if s.stops == nil {
		s.stops = map[Key]func(){}
	}
	for key, stop := range s.stops {
		if wanted[key] == nil {
			stop()
			delete(s.stops, key)
		}
	}
	for key, run := range wanted {
		if s.stops[key] == nil {
			s.stops[key] = loop.Go(ctx, run)
		}
	}
}
