package peer

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides whether a peer may connect, and which credential (key.go) it must prove in the
// handshake. The input is the peer's hello, its first message, which is only a claim so far.
//
//	the peer claims to be          this side is    its Role   it must prove
//	a host of this cluster         a host          Member     the cluster's secret
//	a host of a known cluster      an arbitrator   Client     the VotesKey stored for that cluster
//	a host of an unknown cluster   an arbitrator   Client     the VotesKey that it presents, if Keyring.Admission is open
//	in no cluster                  either          Stranger   no membership; it may only make calls
//
// A VotesKey is a cluster's public key. A call is an RPC, as opposed to a Raft message. In the last two
// cases a pre-shared admission key may also apply (requireAdmissionKey).
//
// The functions run concurrently and change no state. They read the links and the peers under Net.mu.

// decide rejects the sender of a hello, or selects the credentials that it must prove. Nothing in h
// is authenticated yet. A peer without a cluster may only make calls. An arbitrator
// checks a cluster's public key. Two hosts prove the older of their newest secrets, so that
// they can connect during a rotation.
func (n *Net) decide(h *hello, self Identity) decision {
	refuse := func(v verdict) decision { return decision{verdict: v} }
	switch uuid := h.uuid(); {
	case uuid == n.uuid:
		return refuse(verdictSelf)
	case h.class > classCalls:
		return refuse(verdictVersion)
	case !h.expected.IsZero() && h.expected != n.uuid:
		return refuse(verdictOtherUUID)
	case n.atConnLimit(h):
		return refuse(verdictFull)
	case h.cluster == 0 && h.class == classCalls:
		key, _ := n.admission()
		return n.requireAdmissionKey(h, key, decision{verdict: verdictUnauthenticated, role: Stranger})
	case h.cluster == 0:
		return refuse(verdictNoCluster)
	case n.isArbitrator():
		d := n.decideAsArbitrator(h)
		d.role = Client
		return d
	case self.Cluster == 0:
		return refuse(verdictNoCluster)
	case self.Cluster != h.cluster:
		return refuse(verdictOtherCluster)
	}

	version := min(h.secretVersion, self.SecretVersion)
	n.mu.Lock()
	admitted := n.secretAdmitsLocked(&self, version, h.uuid())
	n.mu.Unlock()
	if !admitted {
		return refuse(verdictOldSecret)
	}

	secret, _ := self.secret(version)
	return decision{verdict: verdictMember, role: Member, secret: secret, secretVersion: version}
}

// decideAsArbitrator returns an arbitrator's decision on a host's hello. The host of an unknown cluster
// must prove the key that it presents. The host of a known cluster must prove the newest key that
// both sides have, which is its previous one if the arbitrator has not learned of a rotation yet.
// Without a common key, the host is rejected.
func (n *Net) decideAsArbitrator(h *hello) decision {
	known, ok := n.cfg.Keys.VotesKeys(h.cluster)
	// A host needs only Beats. It may open a connection for calls once its cluster is known.
	mayCall := ok && h.class == classCalls
	if h.class != Beats && !mayCall { // the other classes have far larger frames
		return decision{verdict: verdictVersion}
	}

	if !ok && h.votes.Newest != (VotesKey{}) {
		key, open := n.admission()
		if !open {
			return decision{verdict: verdictOtherCluster}
		}
		return n.requireAdmissionKey(h, key, decision{verdict: verdictIntroduce, secretVersion: h.secretVersion, votes: h.votes.Newest})
	}

	key, former := h.votes.common(known)
	switch {
	case key == VotesKey{}:
		return decision{verdict: verdictOtherSecret}
	case former:
		return decision{verdict: verdictMember, secretVersion: h.secretVersion - 1, votes: key}
	}
	return decision{verdict: verdictMember, secretVersion: h.secretVersion, votes: key}
}

// admission is Keyring.Admission for both hosts and arbitrators.
func (n *Net) admission() (key Secret, open bool) {
	if n.isArbitrator() {
		return n.cfg.Keys.Admission()
	}
	return n.cfg.AdmissionKey, false
}

// requireAdmissionKey adds the admission key to the decision for a non-member if both sides have one. An
// arbitrator that has a key rejects a peer without one.
func (n *Net) requireAdmissionKey(h *hello, key Secret, r decision) decision {
	switch {
	case key == Secret{}:
	case h.hasAdmissionKey:
		r.secret, r.hasAdmissionKey = key, true
	case n.isArbitrator():
		return decision{verdict: verdictNeedsKey}
	}
	return r
}

// secretAdmitsLocked reports whether the secret with the given version admits the host whose data
// directory has the UUID u.
//
// The previous secret admits only the data hosts among the current peers. A dropped host also knows it,
// an arbitrator may have stolen it, and neither must learn the newest one. A host that has the newest
// secret also knows every peer that may have missed it, because both are stored in one record.
func (n *Net) secretAdmitsLocked(self *Identity, version uint32, u id.UUID) bool {
	_, valid := self.secret(version)
	if !valid || version == self.SecretVersion {
		return valid
	}
	return slices.ContainsFunc(n.mu.peers, func(p Peer) bool { return p.UUID == u && !p.Arbitrator })
}

// authorizedLocked reports whether c belongs to the cluster of self and its credentials are still
// valid.
func (n *Net) authorizedLocked(self *Identity, c *conn) bool {
	if self.Cluster != c.remote.Cluster {
		return false
	}
	return c.remote.Role == Arbitrator || n.secretAdmitsLocked(self, c.secretVersion, c.remote.UUID)
}

// atConnLimit reports whether a connection limit prevents admitting the sender of h.
func (n *Net) atConnLimit(h *hello) bool {
	unknown := n.unknownCluster(h.cluster)
	n.mu.Lock()
	defer n.mu.Unlock()

	if h.cluster == 0 {
		return false // another unauthenticated connection is evicted
	}
	if n.mu.links[linkKey{h.cluster, h.uuid()}] != nil {
		return false // it replaces its older connection
	}

	hosts := 0
	for key := range n.mu.links {
		if key.cluster == h.cluster {
			hosts++
		}
	}

	// A known cluster's first reservedHosts hosts ignore MaxConns, so other clusters cannot lock it out.
	if !unknown && hosts < reservedHosts {
		return false
	}
	return hosts >= maxHosts || n.mu.accepted >= n.cfg.MaxConns
}

// unknownCluster reports whether this is an arbitrator that does not know cluster c.
func (n *Net) unknownCluster(c id.Cluster) bool {
	if !n.isArbitrator() {
		return false
	}
	_, known := n.cfg.Keys.VotesKeys(c)
	return !known
}
