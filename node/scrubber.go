package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// scrubRate is the scrub's read rate in bytes per second. It is unnoticeable even on a
	// memory card, and covers 100 GB in seven hours.
	scrubRate = 4 << 20
	// firstScrubDelay delays the first scrub, so that it does not compete with catching up after a start.
	firstScrubDelay = 10 * time.Minute
)

// scrubber periodically reads all data of this host's replicas, to detect silent corruption
// while another host still has a good copy. The replicas repair the damage that it finds.
type scrubber struct {
	interval time.Duration // pause between scrubs; zero disables scrubbing
	replicas func() map[id.Group]host.Shard
	log      *slog.Logger

	mu struct {
		sync.Mutex
		mnode.Scrub
	}
}

// run scrubs until ctx ends.
func (s *scrubber) run(ctx context.Context) error {
	if s.interval == 0 {
		<-ctx.Done()
		return nil
	}
	for wait := min(s.interval, firstScrubDelay); loop.Pause(ctx, wait) == nil; wait = s.interval {
		s.scrub(ctx)
	}
	return nil
}

// scrub reads all replicas once.
func (s *scrubber) scrub(ctx context.Context) {
	list, bytes, complete := s.vnodes(), uint64(0), true
	for _, v := range list {
		stored, _ := v.Size()
		bytes += stored
	}
	s.update(func(p *mnode.Scrub) { p.Bytes = bytes })
	for _, v := range list {
		err := v.Scrub(ctx, func(ctx context.Context, bytes int) error {
			s.update(func(p *mnode.Scrub) { p.Done = min(p.Done+uint64(bytes), p.Bytes) })
			return loop.Pause(ctx, time.Duration(bytes)*time.Second/scrubRate)
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, vnode.ErrClosed) && !errors.Is(err, vnode.ErrReplaced) {
			s.log.Warn("scrub did not complete", "group", v.Group(), "err", err)
			complete = false
		}
	}
	s.update(func(p *mnode.Scrub) {
		if p.Done, p.Bytes = 0, 0; complete {
			p.Ended = time.Now()
		}
	})
}

func (s *scrubber) update(change func(*mnode.Scrub)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.mu.Scrub)
}
