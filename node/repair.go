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

// This file has the host's share of finding and repairing damaged files. The vnodes do the repairs.
// The first half lets them fetch data from other replicas, and raises alarms for damage. The second
// half is the scrubber, which reads all stored data in one goroutine; scrubber.mu guards its
// progress.

// methodPatch fetches repair data for damaged ranges from any replica. See docs/internals/format/store.md.
const methodPatch = "vgroup.patch"

// peersOf returns a methodPatch client for each data replica of g on another host.
func (n *Node) peersOf(g id.Group) (list []vnode.Peer) {
	group, _ := n.host.View().Group(g)
	for _, m := range group.Members {
		if m.Witness || m.UUID == n.host.Self() {
			continue
		}
		list = append(list, func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := n.host.Ask(ctx, m.UUID, g, methodPatch, request)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", dnodeName(m.Dnode), err)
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
	return s.(*vnode.Vnode).RepairData(request) // openShard returns no other type
}

// damagedGroups returns the groups whose local replicas have damaged ranges that they cannot fetch.
func (n *Node) damagedGroups() (list []id.Group) {
	for _, v := range n.scrubber.vnodes() {
		if d := v.Damage(); d.Ranges > 0 {
			list = append(list, v.Group())
		}
	}
	return list
}

// damageFindings returns a finding for each local replica with damaged files.
func (n *Node) damageFindings() (found []alarm.Finding) {
	for _, v := range n.scrubber.vnodes() {
		if d := v.Damage(); d.Problem != "" {
			g, _ := n.host.View().Group(v.Group())
			f := alarm.Finding{Code: alarm.DiskDamaged, Object: fmt.Sprintf("vgroup %d on %s", v.Group(), n.name())}
			f.Description, f.Action = explainDamage(d, g.Database, len(n.peersOf(v.Group())) == 0)
			found = append(found, f)
		}
	}
	return found
}

// explainDamage returns the alarm text and remedy for a damaged replica. It suggests a DELETE
// only if there is no other replica, because a DELETE applies to all replicas.
func explainDamage(d vnode.Damage, database string, singleReplica bool) (what, next string) {
	if d.Ranges == 0 {
		return d.Problem, "nothing yet: the file is being repaired. If this persists, see the log of that host for the reason; if it recurs, check the disk"
	}
	l := d.First
	what = l.String()
	if d.Ranges > 1 {
		what += fmt.Sprintf(", and %d more such ranges,", d.Ranges-1)
	}
	what += fmt.Sprintf(" cannot be read or fetched (%s); all others are served. %s", d.Reason, d.Problem)
	switch {
	case !singleReplica && d.SnapshotBlocked:
		next = "the other host is waiting for a snapshot from this one, so waiting does not help. It may have the only good rows, and the snapshot will replace them: " +
			"save its data directory before you delete anything; see docs/guides/disks.md#each-host-waits-for-the-other"
	case !singleReplica:
		next = "keep this disk, and bring back the other host if it is offline: the rows are then fetched from there. " +
			"If no host has them, see docs/guides/disks.md#a-disk-has-changed-or-lost-rows"
	case l.Dropped:
		next = "nothing: the table is dropped, and this alarm clears when it is purged (SHOW DROPPED TABLES)"
	default:
		next = fmt.Sprintf("there is no other replica of this vgroup. If the disk does not recover, give up that range and restore it from a backup "+
			"(docs/guides/disks.md#a-disk-has-changed-or-lost-rows): DELETE FROM `%s`.`%s` WHERE `%s` >= '%s' AND `%s` <= '%s'", database, l.Table, l.Time, l.First, l.Time, l.Last)
	}
	return what, next
}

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

// scrubProgress returns this host's scrub progress.
func (n *Node) scrubProgress() mnode.Scrub {
	n.scrubber.mu.Lock()
	defer n.scrubber.mu.Unlock()
	p := n.scrubber.mu.Scrub
	p.Off, p.Repaired = n.scrubber.interval == 0, n.disk.stores.Repaired()
	return p
}

func (n *Node) collectScrub(t *api.Scrape) {
	p := n.scrubProgress()
	t.Gauge("tnode_scrub_bytes", "Approximate total bytes that the running scrub has to read; 0 if none is running.").Sample(float64(p.Bytes))
	t.Gauge("tnode_scrub_done_bytes", "Bytes that the running scrub has read.").Sample(float64(p.Done))
	t.Gauge("tnode_scrub_end_time_seconds", "End time of the last complete scrub; 0 if none has completed since this process started.").Sample(float64(max(0, p.Ended.Unix())))
	t.Counter("tnode_repaired_files_total", "Damaged files that were rewritten.").Sample(float64(p.Repaired))
}

// vnodes returns the local replicas, sorted by group.
func (s *scrubber) vnodes() []*vnode.Vnode {
	replicas := s.replicas()
	var list []*vnode.Vnode
	for _, g := range slices.Sorted(maps.Keys(replicas)) {
		list = append(list, replicas[g].(*vnode.Vnode)) // openShard returns no other type
	}
	return list
}
