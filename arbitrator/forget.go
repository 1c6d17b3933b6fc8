package arbitrator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file frees the place of a cluster that has left (R54 in docs/internals/quorum.md).
//
// Deleting its records is not enough. If the cluster returned and repeated an enrolment, the new
// record could vote a second time in a term. The records are therefore replaced by a range
// tombstone, which retires all ids up to the highest group and the highest replica among them. The
// survivor of a forced recovery is kept too.
//
// The tombstone is written first and the cluster's keys are deleted last. After a crash in between,
// each record is either retired, or intact and still protected by the keys.

// maxClustersEver limits the served and the forgotten clusters together.
const maxClustersEver = 16 * MaxClusters

// The reasons why Server.Forget refuses.
var (
	errUnknownCluster = errors.New("it is not enrolled here: see tarbitrator fleet")
	errConnected      = errors.New("it is still connected: move it with ALTER CLUSTER SET arbitrator, or stop its hosts")
	errHasVotes       = errors.New("it still has votes here, and may only be offline: if it is gone for good, repeat with --force")
	errTooManyForgets = errors.New("too many clusters were forgotten: enrol new ones at another arbitrator")
)

// Forget deletes the records, keys and hosts of cluster c, and returns once that is durable. It
// refuses a cluster that is connected and, unless force is set, one that has not retired all its
// records. The caller must have authenticated the operator. It is safe for concurrent use.
func (s *Server) Forget(ctx context.Context, c id.Cluster, force bool) error {
	var refusal error
	durable := make(chan struct{})
	err := s.inLoop(ctx, func() {
		refusal = s.checkForget(c, force)
		if refusal != nil {
			return
		}

		s.machine.Forget(c)
		s.applyEffects(s.machine.Step(time.Since(s.started), nil))
		s.append([]wal.Op{s.store.DropCluster(c)}, 0)
		s.pending[len(s.pending)-1].durable = durable
		delete(s.seen, c)
		delete(s.refused, c)
		s.limitLogged = false
		s.log.Info("cluster forgotten", "cluster", uint64(c), "force", force)
	})
	if err = errors.Join(err, refusal); err != nil {
		return err
	}

	select {
	case <-durable:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the disk: %w", context.Cause(ctx))
	}
}

// checkForget returns the reason why c must not be forgotten, if there is one.
func (s *Server) checkForget(c id.Cluster, force bool) error {
	_, known := s.store.VotesKeys(c)
	live, _, _ := s.machine.ClusterCounts(c)
	switch {
	case !known:
		return errUnknownCluster
	case slices.ContainsFunc(s.net.Links(), func(l peer.Link) bool { return l.Remote.Cluster == c }):
		return errConnected
	case live > 0 && !force:
		return errHasVotes
	case len(s.machine.clusters) >= maxClustersEver:
		return errTooManyForgets
	}
	return nil
}

// Forget replaces all records of a cluster with one range tombstone. The next Step emits the Write.
func (m *Machine) Forget(clusterID id.Cluster) {
	c := m.clusters[clusterID]
	if c == nil || len(c.groups) == 0 {
		return
	}

	old := c.forgotten
	for _, replicas := range c.groups {
		old = append(old, replicas...)
	}
	slices.SortFunc(old, func(a, b *replica) int { return a.Compare(b.Key) })

	// The tombstone must cover every forgotten id. Otherwise a repeated enrolment could create a record that votes
	// a second time in a term.
	top := Key{Cluster: clusterID}
	for _, rep := range old {
		top.Group, top.Replica = max(top.Group, rep.Group), max(top.Replica, rep.Replica)
	}

	for _, rep := range old {
		if rep.Tainted {
			m.counts.Tainted--
		}
		if rep.Key != top { // that one is overwritten
			m.removed = append(m.removed, rep.Key)
		}
	}

	m.dirty = slices.DeleteFunc(m.dirty, func(rep *replica) bool { return rep.Cluster == clusterID })
	m.waiting = slices.DeleteFunc(m.waiting, func(r queuedResponse) bool { return r.cluster == clusterID })
	m.charge(c, -c.bytes)
	delete(m.clusters, clusterID)

	empty := m.cluster(clusterID)
	empty.survivor, empty.due = c.survivor, c.due
	tombstone := &replica{Record: Record{Key: top, Retired: true, Range: true}, changed: mustSync}
	m.add(empty, tombstone)
	m.queueChanges(tombstone, nil)
}

// rangeTombstone returns the range tombstone that covers k, or nil.
func (c *cluster) rangeTombstone(k Key) *replica {
	for _, t := range c.forgotten {
		if k.Group <= t.Group && k.Replica <= t.Replica {
			return t
		}
	}
	return nil
}

// DropCluster unregisters a known cluster and returns the operation that makes this durable.
func (s *Store) DropCluster(c id.Cluster) wal.Op {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot := s.mu.clusters[c].slot
	delete(s.mu.clusters, c)
	delete(s.mu.unsaved, c)
	s.free = append(s.free, slot)
	return wal.Op{Group: slot, Drop: true}
}
