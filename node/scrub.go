package node

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// scrubRate is how much is read in a second. Nobody notices it, on a memory card
	// either, and 100 GB take seven hours.
	scrubRate = 4 << 20
	// scrubAfter is how long after the start the first scrub may begin: a host that
	// comes back has other things to do.
	scrubAfter = 10 * time.Minute
)

// scrubber reads again and again what the replicas of this host have stored. Disks
// lose and change things silently; it should be found while another host has them,
// and not when that one is gone.
// What it finds the replicas repair.
type scrubber struct {
	every    time.Duration // from the end of one scrub to the next; zero: never
	replicas func() map[id.Group]host.Shard
	log      *slog.Logger

	mu struct {
		sync.Mutex
		mnode.Scrub
	}
}

// run scrubs until ctx ends.
func (s *scrubber) run(ctx context.Context) error {
	if s.every == 0 {
		<-ctx.Done()
		return nil
	}
	for wait := min(s.every, scrubAfter); loop.Pause(ctx, wait) == nil; wait = s.every {
		s.scrub(ctx)
	}
	return nil
}

// scrub reads all replicas once.
func (s *scrubber) scrub(ctx context.Context) {
	list, bytes, whole := s.vnodes(), uint64(0), true
	for _, v := range list {
		stored, _ := v.Size()
		bytes += stored
	}
	s.note(func(p *mnode.Scrub) { p.Bytes = bytes })
	for _, v := range list {
		err := v.Scrub(ctx, func(ctx context.Context, bytes int) error {
			s.note(func(p *mnode.Scrub) { p.Done = min(p.Done+uint64(bytes), p.Bytes) })
			return loop.Pause(ctx, time.Duration(bytes)*time.Second/scrubRate)
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, vnode.ErrClosed) && !errors.Is(err, vnode.ErrReplaced) {
			s.log.Warn("what is stored is not checked to the end", "group", v.Group(), "err", err)
			whole = false
		}
	}
	s.note(func(p *mnode.Scrub) {
		if p.Done, p.Bytes = 0, 0; whole {
			p.Ended = time.Now()
		}
	})
}

func (s *scrubber) note(change func(*mnode.Scrub)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.mu.Scrub)
}

// scrubbed is how far this host has checked its files.
func (n *Node) scrubbed() mnode.Scrub {
	n.scrubber.mu.Lock()
	defer n.scrubber.mu.Unlock()
	p := n.scrubber.mu.Scrub
	p.Off, p.Repaired = n.scrubber.every == 0, n.space.stores.Repaired()
	return p
}

func (n *Node) collectScrub(t *api.MetricText) {
	p := n.scrubbed()
	t.Family("tnode_scrub_bytes", "gauge", "About how much the scrub under way has to read; 0: none is.")
	t.Sample(float64(p.Bytes))
	t.Family("tnode_scrub_done_bytes", "gauge", "How much of that it has read.")
	t.Sample(float64(p.Done))
	t.Family("tnode_scrub_end_time_seconds", "gauge", "When a scrub last read everything; 0: not since this process started.")
	t.Sample(float64(max(0, p.Ended.Unix())))
	t.Family("tnode_repaired_files_total", "counter", "Files that the disk had damaged, and that were written again.")
	t.Sample(float64(p.Repaired))
}

// vnodes is the replicas in the order of their groups.
func (s *scrubber) vnodes() []*vnode.Vnode {
	replicas := s.replicas()
	var list []*vnode.Vnode
	for _, g := range slices.Sorted(maps.Keys(replicas)) {
		list = append(list, replicas[g].(*vnode.Vnode)) // openShard makes no other kind
	}
	return list
}
