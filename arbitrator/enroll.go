package arbitrator

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// lookup returns the record called k, or nil. A newer tombstone of the group stands
// for all that were retired before it.
func (m *Machine) lookup(k Key) *replica {
	c := m.clusters[k.Cluster]
	if c == nil {
		return nil
	}
	if rep := c.groups[k.Group][k.Replica]; rep != nil {
		return rep
	}
	var newest *replica
	for _, rep := range c.groups[k.Group] {
		if rep.Retired && rep.Replica > k.Replica && (newest == nil || rep.Replica > newest.Replica) {
			newest = rep
		}
	}
	return newest
}

// cluster returns what is kept of a cluster, making it if need be.
func (m *Machine) cluster(c id.Cluster) *cluster {
	cl := m.clusters[c]
	if cl == nil {
		cl = &cluster{id: c, groups: make(map[id.Group]map[id.Replica]*replica)}
		m.clusters[c] = cl
	}
	return cl
}

// add puts a record that is not there yet into its cluster.
func (m *Machine) add(c *cluster, rep *replica) {
	replicas := c.groups[rep.Group]
	if replicas == nil {
		replicas = make(map[id.Replica]*replica, 1)
		c.groups[rep.Group] = replicas
	}
	replicas[rep.Replica] = rep
	if rep.Retired {
		c.retired++
	} else {
		c.live++
	}
	if rep.Tainted {
		m.counts.Tainted++
	}
	m.charge(c, bytesOf(len(replicas))-bytesOf(len(replicas)-1))
	c.noteDropped(rep.Group)
	m.removed = slices.DeleteFunc(m.removed, func(k Key) bool { return k == rep.Key }) // forgotten a moment ago
}

// identify returns the record that msg is meant for, or refuses msg (R25 (1)
// and (2)). It never makes one: a vote for an unknown group would be a vote
// without memory (pitfall 11).
func (m *Machine) identify(r *Received, msg *peer.Message) *replica {
	key := Key{r.Cluster, msg.Group, msg.To}
	rep := m.lookup(key)
	var why peer.Refusal
	switch {
	case r.To != m.self:
		why, rep = peer.WrongWitness, nil
	case rep == nil && (m.clusters[r.Cluster] == nil || len(m.clusters[r.Cluster].groups[msg.Group]) == 0):
		why = peer.UnknownGroup
	case rep == nil:
		why = peer.WrongWitness
	case rep.Retired:
		why = peer.Retired
	case rep.Tainted:
		why = peer.Tainted
	default:
		rep.reported = 0
		return rep
	}
	m.refuseHost(r.Cluster, r.From, rep, msg, why)
	return nil
}

// refuse answers msg with a reason instead of a vote, after the record's last
// Write.
func (m *Machine) refuse(rep *replica, from id.UUID, msg *peer.Message, why peer.Refusal) {
	m.refuseHost(rep.Cluster, from, rep, msg, why)
}

func (m *Machine) refuseHost(c id.Cluster, from id.UUID, rep *replica, msg *peer.Message, why peer.Refusal) {
	m.counts.Refusals++
	out := peer.Message{Kind: peer.KindRefusal, Group: msg.Group, From: msg.To, To: msg.From, Refusal: why}
	if rep == nil {
		m.send(c, from, out)
		return
	}
	if rep.reported != why { // once, until the record is of use again
		rep.reported = why
		m.report(false, "message refused", rep.Key, "why", why.String(), "host", from.Short())
	}
	m.answer(rep, from, out)
}

// enroll makes or retires a record. Asking twice is harmless.
func (m *Machine) enroll(r *Received, msg *peer.Message) {
	key := Key{r.Cluster, msg.Group, msg.To}
	rep, retire := m.lookup(key), msg.Kind == peer.KindRetire
	var why peer.Refusal
	switch {
	case r.To != m.self || msg.Enroll.Witness != m.self:
		why = peer.WrongWitness
	case r.NoPlace:
		if !retire {
			why = peer.Full
		}
	case retire && m.isTool(r):
		why = peer.Full // the one refusal that it heeds
	case retire && rep != nil && rep.Retired, !retire && rep != nil && !rep.Retired:
		// Already so.
	case !retire && rep != nil:
		why = peer.Retired // R24
	case retire:
		rep = m.retire(key, rep)
	default:
		rep, why = m.admit(key)
	}
	if why != 0 {
		m.refuseHost(r.Cluster, r.From, rep, msg, why)
		return
	}
	kind := peer.KindEnrolled
	if retire {
		kind = peer.KindRetired
	}
	out := peer.Message{Kind: kind, Group: msg.Group, From: msg.To, To: msg.From, Enroll: msg.Enroll}
	if rep == nil {
		m.send(r.Cluster, r.From, out)
		return
	}
	m.answer(rep, r.From, out)
}

// admit makes the record of a replica that was never enrolled before.
func (m *Machine) admit(key Key) (*replica, peer.Refusal) {
	c := m.cluster(key.Cluster)
	if !m.takes(c, key.Group) {
		if !c.full { // once, until there is room again
			c.full = true
			m.report(true, "no room for another replica of this cluster: tarbitrator status says what to do", key, "has", c.live)
		}
		return nil, peer.Full
	}
	c.full = false
	rep := &replica{Record: Record{Key: key}, changed: mustSync}
	m.grown(c)
	m.add(c, rep)
	m.settle(rep, nil)
	m.report(false, "replica enrolled", key)
	return rep, 0
}

// retire turns a record, or the lack of one, into a tombstone: the replica id
// is never enrolled again, not even by a message that was under way (R24). Nil:
// there was none, and there is no room to remember that. Nothing is lost by it: a
// record that is made later has never voted.
func (m *Machine) retire(key Key, rep *replica) *replica {
	c := m.cluster(key.Cluster)
	switch {
	case rep != nil:
		m.leaveTombstone(c, rep)
	case !m.takes(c, key.Group):
		return nil
	default:
		rep = &replica{Record: Record{Key: key, Retired: true}, changed: mustSync}
		m.add(c, rep)
		m.settle(rep, nil)
	}
	m.outdate(c, rep)
	m.report(false, "replica retired", key)
	return rep
}

// leaveTombstone turns a live record into a tombstone.
func (m *Machine) leaveTombstone(c *cluster, rep *replica) {
	c.live--
	c.retired++
	if rep.Tainted {
		m.counts.Tainted--
	}
	rep.Record, rep.leaseUntil = Record{Key: rep.Key, Retired: true}, 0
	m.forgetAnswers(&rep.owed)
	rep.changed = mustSync
	m.settle(rep, nil)
	c.noteDropped(rep.Group)
	m.trim(c, 0)
}

// A cluster that changes its secret ends the old one as soon as the arbitrator has let
// somebody in with the new one. So that must not be forgotten any more:
//
//	told by a host ── Announce ──▶ on the way to the disk ── Confirm ──▶ in force

// announced are keys on their way to the disk.
type announced struct {
	cluster id.Cluster
	votes   peer.VotesKeys
}

// newest are the votes keys that k was told last.
func (k *knownCluster) newest() peer.VotesKeys {
	if k.announced.Newest != (peer.VotesKey{}) && k.announced.Follows(k.votes) {
		return k.announced
	}
	return k.votes
}

// follows reports whether r tells newer keys of its cluster, and may: whoever has only the
// secret before the newest one was perhaps dropped.
func (k *knownCluster) follows(r *peer.Remote) bool {
	return r.Votes.Follows(k.newest()) && r.Proved == k.votes.Newest
}

// TellsKeys reports whether a host that has connected knows newer keys than this store.
func (s *Store) TellsKeys(r peer.Remote) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	k := s.mu.clusters[r.Cluster]
	return k != nil && k.follows(&r)
}

// Announce takes the keys that a host tells, if they are news, and returns the operation
// that makes them durable. Confirm comes after that.
func (s *Store) Announce(r peer.Remote) (wal.Op, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.mu.clusters[r.Cluster]
	if k == nil || !k.follows(&r) {
		return wal.Op{}, false
	}
	k.announced = r.Votes
	return wal.Op{Group: k.slot, Meta: appendCluster(nil, r.Cluster, k)}, true
}

// Confirm puts announced keys into force.
func (s *Store) Confirm(a announced) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.mu.clusters[a.cluster]; k != nil && a.votes.Follows(k.votes) {
		k.votes = a.votes
	}
}
