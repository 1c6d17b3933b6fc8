package arbitrator

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// owed is about answers that wait for the disk.
type owed struct {
	due   uint64 // the Write that they must wait for
	waits int    // those in Machine.waiting
}

// pendingAnswer is an answer that waits for a Write.
type pendingAnswer struct {
	due     uint64
	by      *owed
	cluster id.Cluster
	to      id.UUID
	msg     peer.Message
}

// maxWaits bounds the answers of one record that wait for a hung disk. Beyond
// it newer ones are dropped: whoever asked repeats it.
const maxWaits = 8

// answer sends msg once the record's last Write is durable: at once when it is.
func (m *Machine) answer(rep *replica, to id.UUID, msg peer.Message) {
	m.owe(&rep.owed, rep.Cluster, to, msg)
}

func (m *Machine) owe(by *owed, c id.Cluster, to id.UUID, msg peer.Message) {
	switch {
	case by.due <= m.durable:
		m.send(c, to, msg)
	case by.waits == maxWaits:
		m.counts.Dropped++
	default:
		by.waits++
		m.waiting = append(m.waiting, pendingAnswer{by.due, by, c, to, msg})
	}
}

// forgetAnswers drops what waits: it no longer holds.
func (m *Machine) forgetAnswers(by *owed) {
	m.waiting = slices.DeleteFunc(m.waiting, func(a pendingAnswer) bool { return a.by == by })
	by.waits = 0
}

// synced releases the answers that waited for Writes up to seq.
func (m *Machine) synced(seq uint64) {
	m.durable = max(m.durable, min(seq, m.handed))
	m.waiting = slices.DeleteFunc(m.waiting, func(a pendingAnswer) bool {
		if a.due > m.durable {
			return false
		}
		a.by.waits--
		m.send(a.cluster, a.to, a.msg)
		return true
	})
}

// send adds msg to the frame for a host.
func (m *Machine) send(c id.Cluster, to id.UUID, msg peer.Message) {
	if msg.Answer != nil {
		msg.Answer.Generation = m.durable
	}
	for i := range m.sends {
		if s := &m.sends[i]; s.Cluster == c && s.To == to {
			s.Messages = append(s.Messages, msg)
			return
		}
	}
	m.sends = append(m.sends, Send{Cluster: c, To: to, Messages: []peer.Message{msg}})
}

const (
	// refusesAgain is longer than a host that takes this directory for an old copy
	// waits until it tries again, and says so again: 10 s.
	refusesAgain = 30 * time.Second
	// dialsWithin is how long the hosts need at most, those included, to be heard of
	// after a start of this process.
	dialsWithin = 12 * time.Second
)

// refusals holds when each host last took this directory for an old copy (R30). It
// is for status screens; what follows for votes is the machine's business.
type refusals map[id.Cluster]map[id.UUID]time.Time

func (r refusals) note(c id.Cluster, host id.UUID, now time.Time) {
	if r[c] == nil || len(r[c]) >= maxMembers {
		r[c] = make(map[id.UUID]time.Time)
	}
	r[c][host] = now
}

// lately reports whether a host has refused this directory lately.
func (r refusals) lately(c id.Cluster, host id.UUID, now time.Time) bool {
	at, ok := r[c][host]
	return ok && now.Sub(at) < refusesAgain
}

// stand reports whether the directory is an old copy for a cluster. A host that has
// said so and is away would say so again, unless another directory is in its place.
func (r refusals) stand(c id.Cluster, hosts map[id.Host]Member, connected map[id.UUID]bool, now time.Time) bool {
	for host := range r[c] {
		if !connected[host] && r.lately(c, host, now) {
			return true
		}
	}
	for _, m := range hosts {
		if _, refused := r[c][m.UUID]; refused && !connected[m.UUID] {
			return true
		}
	}
	return false
}

// ping answers at once a host that asks whether the arbitrator is there. One that names a
// record asks whether that could vote (R48), and is answered as a vote is: after a sync.
func (m *Machine) ping(r *Received, msg *peer.Message) {
	if cl := m.clusters[r.Cluster]; cl != nil && msg.Ping.Election > 0 {
		cl.election = min(msg.Ping.Election, longestElection)
	}
	if msg.Group == 0 {
		m.send(r.Cluster, r.From, peer.Message{Kind: peer.KindPong, Ping: msg.Ping})
		return
	}
	if rep := m.identify(r, msg); rep != nil {
		rep.changed = mustSync
		m.settle(rep, nil)
		m.answer(rep, r.From, peer.Message{Kind: peer.KindPong, Group: msg.Group, From: msg.To, To: msg.From, Ping: msg.Ping})
	}
}
