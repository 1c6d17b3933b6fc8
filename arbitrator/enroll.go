package arbitrator

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file finds, enrols and retires vote records inside Machine.Step. Only an enrolment, an
// explicit request from the cluster, creates a record that can vote. Retiring it leaves a
// tombstone, which rejects a delayed enrolment. A tainted record may have lost state and no longer
// votes. Rules such as R25 are in docs/internals/quorum.md.
//
// The Machine owns the records. Each is a value of type replica, stored in
// m.clusters[cluster].groups[group]. A Write is the effect that persists changed records.

// lookup returns the record for k. If there is none, it returns a tombstone that covers k: a range
// tombstone, or the group's newest one with a higher replica id. Otherwise it returns nil.
func (m *Machine) lookup(k Key) *replica {
	c := m.clusters[k.Cluster]
	if c == nil {
		return nil
	}

	if rep := c.record(k.Group, k.Replica); rep != nil {
		return rep
	}
	if t := c.rangeTombstone(k); t != nil {
		return t
	}

	var newest *replica
	for _, rep := range c.groups[k.Group] {
		if rep.Retired && rep.Replica > k.Replica && (newest == nil || rep.Replica > newest.Replica) {
			newest = rep
		}
	}
	return newest
}

// record returns the record of replica r in group g, or nil.
func (c *cluster) record(g id.Group, r id.Replica) *replica {
	for _, rep := range c.groups[g] {
		if rep.Replica == r {
			return rep
		}
	}
	return nil
}

// cluster returns the state of cluster c, creating it if needed.
func (m *Machine) cluster(c id.Cluster) *cluster {
	cl := m.clusters[c]
	if cl == nil {
		cl = &cluster{id: c, groups: make(map[id.Group][]*replica)}
		m.clusters[c] = cl
	}
	return cl
}

// add puts a new record into its cluster, counts it and charges it to the memory budget.
func (m *Machine) add(c *cluster, rep *replica) {
	if rep.Range {
		c.forgotten = append(c.forgotten, rep)
		return
	}

	replicas := append(c.groups[rep.Group], rep)
	c.groups[rep.Group] = replicas
	if rep.Retired {
		c.retired++
	} else {
		c.live++
	}
	if rep.Tainted {
		m.counts.Tainted++
	}

	m.charge(c, groupCost(len(replicas))-groupCost(len(replicas)-1))
	c.updateDropped(rep.Group)
	m.removed = slices.DeleteFunc(m.removed, func(k Key) bool { return k == rep.Key }) // cancel a pending removal
}

// identify returns the record that msg is addressed to, or refuses msg and returns nil (R25, steps
// 1 and 2). It never creates a record, because a new record could contradict an earlier vote that
// was lost.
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

// refuse responds to msg with a refusal, once the record's last Write is durable.
func (m *Machine) refuse(rep *replica, from id.UUID, msg *peer.Message, why peer.Refusal) {
	m.refuseHost(rep.Cluster, from, rep, msg, why)
}

// refuseHost responds to msg with a refusal. If rep is nil, it does so immediately. Otherwise it
// logs the reason, and the response waits until the record's last Write is durable.
func (m *Machine) refuseHost(c id.Cluster, from id.UUID, rep *replica, msg *peer.Message, why peer.Refusal) {
	m.counts.Refusals++
	out := peer.Message{Kind: peer.KindRefusal, Group: msg.Group, From: msg.To, To: msg.From, Refusal: why}
	if rep == nil {
		m.send(c, from, out)
		return
	}

	if rep.reported != why { // log once, until the record accepts a message again
		rep.reported = why
		m.report(false, "message refused", rep.Key, "reason", why.String(), "host", from.Short())
	}
	m.respond(rep, from, out)
}

// enroll handles KindEnroll, which creates a record, and KindRetire, which retires one. It confirms
// or refuses the request, and is idempotent.
func (m *Machine) enroll(r *Received, msg *peer.Message) {
	key := Key{r.Cluster, msg.Group, msg.To}
	rep, retire := m.lookup(key), msg.Kind == peer.KindRetire
	var why peer.Refusal
	switch {
	case r.To != m.self || msg.Enroll.Witness != m.self:
		why = peer.WrongWitness
	case r.ClusterLimit: // an unknown cluster beyond MaxClusters; it has nothing to retire
		if !retire {
			why = peer.Full
		}
	case retire && rep != nil && rep.Retired, !retire && rep != nil && !rep.Retired:
		// The record is already in the requested state.
	case !retire && rep != nil:
		why = peer.Retired // a retired id is never enrolled again (R24)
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
	m.respond(rep, r.From, out)
}

// admit creates the record of a new replica, or returns peer.Full.
func (m *Machine) admit(key Key) (*replica, peer.Refusal) {
	c := m.cluster(key.Cluster)
	if !m.hasCapacity(c, key.Group) {
		if !c.full { // log once, until an enrolment succeeds again
			c.full = true
			m.report(true, "record capacity exhausted, replica not enrolled: see tarbitrator status", key, "replicas", c.live)
		}
		return nil, peer.Full
	}

	c.full = false
	rep := &replica{Record: Record{Key: key}, changed: mustSync}
	m.expirePermission(c) // the cluster has a leader, so a permission for tnode recover expires
	m.add(c, rep)
	m.queueChanges(rep, nil)
	m.report(false, "replica enrolled", key)
	return rep, 0
}

// retire replaces rep, which may be nil, with a tombstone and returns it. The replica id can then
// never be enrolled again, even by a delayed message (R24). It returns nil if there was no record
// and there is no capacity for a tombstone. That is safe, because a record created later has never
// voted.
func (m *Machine) retire(key Key, rep *replica) *replica {
	c := m.cluster(key.Cluster)
	switch {
	case rep != nil:
		m.makeTombstone(c, rep)
	case !m.hasCapacity(c, key.Group):
		return nil
	default:
		rep = &replica{Record: Record{Key: key, Retired: true}, changed: mustSync}
		m.add(c, rep)
		m.queueChanges(rep, nil)
	}

	m.pruneTombstones(c, rep)
	m.report(false, "replica retired", key)
	return rep
}

// makeTombstone turns a live record into a tombstone.
func (m *Machine) makeTombstone(c *cluster, rep *replica) {
	c.live--
	c.retired++
	if rep.Tainted {
		m.counts.Tainted--
	}

	rep.Record, rep.leaseUntil = Record{Key: rep.Key, Retired: true}, 0
	m.dropResponses(&rep.pendingResponses)
	rep.changed = mustSync
	m.queueChanges(rep, nil)

	c.updateDropped(rep.Group)
	m.trim(c, 0) // evict old dropped groups if c exceeds its share of memory
}
