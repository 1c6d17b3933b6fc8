package arbitrator

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// These Store methods detect stale data directories, which were restored from a copy or cloned (R42
// in docs/internals/quorum.md). A lineage is a directory's history of process starts. The store
// records its own lineage and, for each host, the last start and WAL sequence number seen.
//
// The transport's goroutines update the hosts' state under Store.mu and do no I/O. The server's
// loop writes the changes later (TakeUnsavedHosts), so a crash can lose the newest observations.

// Begin durably adds this start to the arbitrator's lineage, with a random nonce and the number of
// Writes so far (the generation, R30). It must be called exactly once, before any message is sent
// (R42) and before anything else is appended to the WAL.
func (s *Store) Begin(nonce uint64) error {
	if s.startsSlot == 0 {
		s.startsSlot = s.allocSlot()
	}
	s.starts = s.starts.Next(nonce, s.generation)
	if err := s.write([]wal.Op{{Group: s.startsSlot, Meta: appendStarts(nil, &s.starts)}}); err != nil {
		return fmt.Errorf("record this start: %w", err)
	}
	return nil
}

// Lineage returns the directory's history of starts.
func (s *Store) Lineage() peer.Lineage { return s.starts }

// Verify returns an error if lineage does not continue the recorded history of a host's directory,
// and otherwise records it (R42). It also refuses a process that FenceIfLost has fenced. Unknown
// hosts are accepted. newlyStale is true if this call marked the directory as stale, so that the
// caller can log the refusal once and not on every reconnect.
func (s *Store) Verify(clusterID id.Cluster, directory id.UUID, lineage peer.Lineage) (newlyStale bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	cluster := s.mu.clusters[clusterID]
	if cluster == nil {
		return false, nil
	}
	if cluster.lostDirectory == directory && cluster.lostNonce == lineage.Nonce && !directory.IsZero() {
		return false, errors.New(peer.AbandonedPrefix + " --other-survivor-is-lost: another host was recovered in its place")
	}

	for dnode, host := range cluster.hosts {
		if host.UUID != directory {
			continue
		}

		seen, err := host.Seen.Verify(lineage)
		if err != nil {
			newlyStale, host.Stale = !host.Stale, true
			cluster.hosts[dnode] = host
			return newlyStale, err
		}

		if seen != host.Seen {
			s.mu.unsaved[clusterID] = true
		}
		host.Seen, host.Stale = seen, false
		cluster.hosts[dnode] = host
	}
	return false, nil
}

// RecordSequence records a host's WAL sequence number. It also registers the host, because a follower may
// send the arbitrator nothing else.
func (s *Store) RecordSequence(from peer.Remote, sequence uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	k := s.mu.clusters[from.Cluster]
	if k == nil {
		return
	}

	if s.recordHostLocked(k, from) {
		s.mu.unsaved[from.Cluster] = true
	}
	if m := k.hosts[from.Host]; m.UUID == from.UUID && m.Seen.ObserveSequence(from.Start, sequence) {
		k.hosts[from.Host] = m
		s.mu.unsaved[from.Cluster] = true
	}
}

// TakeUnsavedHosts returns the operations that store the changes made by Verify and RecordSequence since
// the last call. It clears the set of unsaved clusters, so the caller must append the operations.
func (s *Store) TakeUnsavedHosts() []wal.Op {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.unsaved) == 0 {
		return nil
	}

	ops := make([]wal.Op, 0, len(s.mu.unsaved))
	for _, c := range slices.Sorted(maps.Keys(s.mu.unsaved)) {
		k := s.mu.clusters[c]
		ops = append(ops, wal.Op{Group: k.slot, Meta: appendCluster(nil, c, k)})
	}
	clear(s.mu.unsaved)
	return ops
}
