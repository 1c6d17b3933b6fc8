package arbitrator

import (
	"slices"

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
