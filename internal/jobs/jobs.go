// Package jobs has goroutines follow a set of duties that changes. It does not say what these are.
package jobs

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// Set keeps one goroutine for each of a changing set of duties. Its zero value has none. It belongs to
// one loop, whose last call is Follow without duties.
type Set[Duty comparable] struct {
	stops map[Duty]func() // of the jobs that were started
}

// Follow ends the jobs whose duties are over, waits for them, and then begins those of new ones. A job
// that returns by itself is not begun again.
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
