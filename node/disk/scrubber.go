package disk

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file schedules and throttles the scrub, which verifies the checksums of all stored data. The
// goroutine of Scrubber.Run reads one replica at a time, and Scrubber.mu guards its progress.

const (
	// scrubRate is the scrub's read rate in bytes per second. It is unnoticeable even on a
	// memory card, and covers 100 GB in seven hours.
	scrubRate = 4 << 20
	// firstScrubDelay delays the first scrub, so that it does not compete with catching up after a start.
	firstScrubDelay = 10 * time.Minute
)

// Scrubber periodically reads all data of this host's replicas, to detect silent corruption
// while another host still has a good copy. The replicas repair the damage that it finds.
type Scrubber struct {
	Interval time.Duration // pause between scrubs; zero disables scrubbing
	Replicas func() []*vnode.Vnode
	Log      *slog.Logger

	mu struct {
		sync.Mutex
		plan.Scrub
	}
}

// Run scrubs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) error {
	if s.Interval == 0 {
		<-ctx.Done()
		return nil
	}
	for wait := min(s.Interval, firstScrubDelay); loop.Pause(ctx, wait) == nil; wait = s.Interval {
		s.scrub(ctx)
	}
	return nil
}

// scrub reads all replicas once.
func (s *Scrubber) scrub(ctx context.Context) {
	list, bytes, complete := s.Replicas(), uint64(0), true
	for _, v := range list {
		stored, _ := v.Size()
		bytes += stored
	}
	s.update(func(p *plan.Scrub) { p.Bytes = bytes })
	for _, v := range list {
		err := v.Scrub(ctx, func(ctx context.Context, bytes int) error {
			s.update(func(p *plan.Scrub) { p.Done = min(p.Done+uint64(bytes), p.Bytes) })
			return loop.Pause(ctx, time.Duration(bytes)*time.Second/scrubRate)
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, fault.ErrClosed) && !errors.Is(err, fault.ErrReplaced) {
			s.Log.Warn("scrub did not complete", "group", v.Group(), "err", err)
			complete = false
		}
	}
	s.update(func(p *plan.Scrub) {
		p.Done, p.Bytes = 0, 0
		if complete {
			p.Ended = time.Now()
		}
	})
}

func (s *Scrubber) update(change func(*plan.Scrub)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.mu.Scrub)
}

// Progress returns the state of the running scrub, and the end of the last complete one. It leaves
// Repaired zero. It is safe for concurrent use.
func (s *Scrubber) Progress() plan.Scrub {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.mu.Scrub
	p.Off = s.Interval == 0
	return p
}
