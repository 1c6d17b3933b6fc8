package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// methodPatch fetches rows that a disk has lost from any replica: docs/format/store.md.
const methodPatch = "vgroup.patch"

// peersOf is the replicas of a group on other hosts.
func (n *Node) peersOf(g id.Group) (list []vnode.Peer) {
	group, _ := n.host.View().Group(g)
	for _, m := range group.Members {
		if m.Witness || m.UUID == n.host.Self() {
			continue
		}
		list = append(list, func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := n.host.Ask(ctx, m.UUID, g, methodPatch, request)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name(m.Dnode), err)
			}
			return answer, nil
		})
	}
	return list
}

func (n *Node) servePatch(_ context.Context, _ id.UUID, g id.Group, request []byte) ([]byte, error) {
	s, ok := n.host.Shard(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return s.(*vnode.Vnode).Patch(request) // openShard makes no other kind
}

// lackingRows is the groups whose replicas here have lost rows, and can't fetch them.
func (n *Node) lackingRows() (list []id.Group) {
	for _, v := range n.scrubber.vnodes() {
		if d := v.Damage(); d.Ranges > 0 {
			list = append(list, v.Group())
		}
	}
	return list
}

// damageFindings is what is wrong with the files of this host.
func (n *Node) damageFindings() (found []alarm.Finding) {
	for _, v := range n.scrubber.vnodes() {
		if d := v.Damage(); d.What != "" {
			g, _ := n.host.View().Group(v.Group())
			f := alarm.Finding{Code: alarm.DiskDamaged, Object: fmt.Sprintf("vgroup %d on %s", v.Group(), n.name())}
			f.What, f.Next = explainDamage(d, g.Database, len(n.peersOf(v.Group())) == 0)
			found = append(found, f)
		}
	}
	return found
}

// explainDamage words the alarm of a replica. A DELETE reaches all replicas, so it is spelled
// out only for one that is alone.
func explainDamage(d vnode.Damage, database string, alone bool) (what, next string) {
	if d.Ranges == 0 {
		return d.What, "nothing yet: the file is being repaired. If this stays, the log of that host says why; if it comes again, have the disk checked"
	}
	l := d.First
	what = l.String()
	if d.Ranges > 1 {
		what += fmt.Sprintf(", and %d more such ranges,", d.Ranges-1)
	}
	what += fmt.Sprintf(" can't be read or fetched (%s); all others are served. %s", d.Why, d.What)
	switch {
	case !alone && d.CopyWanted:
		next = "the other host waits for a copy from this one, so waiting does not help. It may have the only good rows, and that copy will replace them: " +
			"save its data directory before you delete anything; see docs/operate/damaged-files.md#each-host-waits-for-the-other"
	case !alone:
		next = "keep this disk, and bring back the other host if it is away: the rows are then fetched from there. " +
			"If no host has them, see docs/operate/damaged-files.md"
	case l.Dropped:
		next = "nothing: the table is dropped, and this ends when it is purged (SHOW DROPPED TABLES)"
	default:
		next = fmt.Sprintf("there is no other copy of this vgroup. If the disk does not come back, give up that range, and get it from a backup "+
			"(docs/operate/damaged-files.md): DELETE FROM `%s`.`%s` WHERE `%s` >= '%s' AND `%s` <= '%s'", database, l.Table, l.Time, l.First, l.Time, l.Last)
	}
	return what, next
}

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
