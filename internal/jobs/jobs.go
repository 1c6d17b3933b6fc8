// Package jobs has goroutines follow a set of duties that changes. It does not say what these are.
package jobs

import "context"

// Set keeps one goroutine for each of a changing set of duties. Its zero value has none. It belongs to
// one loop, whose last call is Follow without duties.
type Set[Duty comparable] struct{ running map[Duty]job }

type job struct {
	stop context.CancelFunc
	done chan struct{} // closed at its end
}

// Follow ends the jobs whose duties are over, waits for them, and then begins those of new ones. A job
// that returns by itself is not begun again.
func (j *Set[Duty]) Follow(ctx context.Context, duties map[Duty]func(context.Context)) {
	if j.running == nil {
		j.running = map[Duty]job{}
	}
	for d, x := range j.running {
		if duties[d] == nil {
			x.stop()
			<-x.done
			delete(j.running, d)
		}
	}
	for d, run := range duties {
		if _, runs := j.running[d]; runs {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		x := job{stop: stop, done: make(chan struct{})}
		j.running[d] = x
		go func() {
			defer close(x.done)
			run(ctx)
		}()
	}
}
