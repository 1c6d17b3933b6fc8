package arbitrator

import "github.com/tarbitrator/tarbitrator/consensus/peer"

// These Store methods fence a host after a forced recovery (recovery.go). A survivor is a host that
// was granted such a recovery. Store.mu guards the state.
//
// Suppose that host A was recovered to run alone, and an operator then recovers B with
// --other-survivor-is-lost. A must not serve again:
//
//  1. markLost records A's directory.
//  2. If A serves anyway, FenceIfLost records the nonce that identifies its process.
//  3. Verify refuses the handshakes of that process.

// markLost records the directory that survivor x has declared lost.
func (s *Store) markLost(x *Survivor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.mu.clusters[x.Cluster]; k != nil && k.lostDirectory != x.Superseded {
		k.lostDirectory, k.lostNonce = x.Superseded, 0
	}
}

// FenceIfLost reports whether from uses the directory of a survivor that was declared lost. If so,
// Verify refuses that process from now on. The server calls it on sequence reports, which only
// serving hosts send, so tnode recover can still use that directory.
func (s *Store) FenceIfLost(from peer.Remote) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.mu.clusters[from.Cluster]
	if k == nil || k.lostDirectory.IsZero() || k.lostDirectory != from.UUID {
		return false
	}
	k.lostNonce = from.Start.Nonce
	return true
}
