package arbitrator

import (
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file rotates the public keys with which the arbitrator authenticates a cluster's hosts
// (peer.VotesKeys). Store.mu guards them.
//
// A cluster that rotates its secret revokes the old one as soon as the arbitrator has accepted a
// host with the new one. New keys must therefore be durable before they take effect:
//
//	received from a host ── StageKeys ──▶ being written ── ActivateKeys ──▶ in force
//
// knownCluster.keys holds the keys in force, and knownCluster.staged those being written. Each
// is a pair: the key of the newest secret and, until it is revoked, that of the previous one.
// a.NewerThan(b) means that pair a is a later stage of rotation than pair b.

// keyUpdate holds a cluster's new keys while they are being written.
type keyUpdate struct {
	cluster id.Cluster
	keys    peer.VotesKeys
}

// newest returns the latest keys of k, including staged keys that are not yet durable.
func (k *knownCluster) newest() peer.VotesKeys {
	if k.staged.Newest != (peer.VotesKey{}) && k.staged.NewerThan(k.keys) {
		return k.staged
	}
	return k.keys
}

// acceptsKeysOf reports whether host r presents newer keys and is authorized to. Its handshake must
// have proved the current secret, because a host with only the previous one may have been dropped
// from the cluster.
func (k *knownCluster) acceptsKeysOf(r *peer.Remote) bool {
	return r.VotesKeys.NewerThan(k.newest()) && r.Proved == k.keys.Newest
}

// HasNewerKeys reports whether host r presents newer keys that StageKeys would accept.
func (s *Store) HasNewerKeys(r peer.Remote) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	k := s.mu.clusters[r.Cluster]
	return k != nil && k.acceptsKeysOf(&r)
}

// StageKeys accepts newer keys from host r and returns the operation that stores them, or false if
// there are none. Call ActivateKeys once the operation is durable.
func (s *Store) StageKeys(r peer.Remote) (wal.Op, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.mu.clusters[r.Cluster]
	if k == nil || !k.acceptsKeysOf(&r) {
		return wal.Op{}, false
	}
	k.staged = r.VotesKeys
	return wal.Op{Group: k.slot, Meta: appendCluster(nil, r.Cluster, k)}, true
}

// ActivateKeys puts staged keys into force.
func (s *Store) ActivateKeys(a keyUpdate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.mu.clusters[a.cluster]; k != nil && a.keys.NewerThan(k.keys) {
		k.keys = a.keys
	}
}
