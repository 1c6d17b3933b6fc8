package arbitrator

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file delays the machine's responses until the Write that they depend on is durable, so that
// a crash cannot lose a vote or a position that a host has been promised. That includes the
// response to a health check ping. The queue, Machine.waiting, is used only inside Step.
//
// A Write is a numbered batch of changes to the vote records, and Writes become durable in order.
// For example, a vote stored by Write 7 is queued with due = 7. Once the disk has synced that Write,
// synced(7) raises Machine.durable to 7 and sends the vote.

// pendingResponses tracks the responses of one vote record (type replica) or cluster that wait for
// the disk. Each queuedResponse points to it as its owner.
type pendingResponses struct {
	due        uint64 // Seq of the Write that they wait for
	numPending int    // number of them in Machine.waiting
}

// queuedResponse is a response that waits for a Write.
type queuedResponse struct {
	due     uint64
	owner   *pendingResponses
	cluster id.Cluster
	to      id.UUID
	msg     peer.Message
}

// maxPendingResponses limits the responses of one record that wait for a hung disk. Further responses are
// dropped, and the requester retries.
const maxPendingResponses = 8

// respond sends msg as soon as the record's last Write is durable. If a pulse has deferred that
// Write, this Step emits it.
func (m *Machine) respond(rep *replica, to id.UUID, msg peer.Message) {
	m.write = m.write || rep.due > m.lastWrite
	m.sendWhenDurable(&rep.pendingResponses, rep.Cluster, to, msg)
}

// answersAtOnce reports whether a heartbeat or a pre-vote needs no wait for the disk. Its response
// promises no log position, only the term. A slow disk therefore delays commits, but deposes no leader
// and delays no read (R47). A hung disk does: a leader that cannot commit should not appear to serve.
func (m *Machine) answersAtOnce(now time.Duration, rep *replica) bool {
	if m.speed.running(now) > hungSyncThreshold {
		return rep.due <= m.durable
	}
	return rep.termDue <= m.durable
}

// sendWhenDurable sends msg as soon as Write owner.due is durable, or drops it if
// maxPendingResponses is reached.
func (m *Machine) sendWhenDurable(owner *pendingResponses, c id.Cluster, to id.UUID, msg peer.Message) {
	switch {
	case owner.due <= m.durable:
		m.send(c, to, msg)
	case owner.numPending == maxPendingResponses:
		m.counts.Dropped++
	default:
		owner.numPending++
		m.waiting = append(m.waiting, queuedResponse{owner.due, owner, c, to, msg})
	}
}

// dropResponses drops the pending responses of owner, which have become invalid.
func (m *Machine) dropResponses(owner *pendingResponses) {
	m.waiting = slices.DeleteFunc(m.waiting, func(a queuedResponse) bool { return a.owner == owner })
	owner.numPending = 0
}

// synced marks the Writes up to seq as durable and sends the responses that waited for them.
func (m *Machine) synced(now time.Duration, seq uint64) {
	m.durable = max(m.durable, min(seq, m.lastWrite))
	m.speed.finish(now, m.durable)
	m.waiting = slices.DeleteFunc(m.waiting, func(a queuedResponse) bool {
		if a.due > m.durable {
			return false
		}
		a.owner.numPending--
		if a.msg.Kind == peer.KindProbeReply {
			a.msg.SyncTime = m.speed.last
		}
		m.send(a.cluster, a.to, a.msg)
		return true
	})
}

// recipient identifies the host that a frame is for.
type recipient struct {
	cluster id.Cluster
	host    id.UUID
}

// send adds msg to this Step's frame for a host. A response to log positions (msg.Answer) also
// carries the number of the last durable Write. If that number ever decreases, the host knows that
// the arbitrator was restored from an old copy (R30 in docs/internals/quorum.md).
func (m *Machine) send(c id.Cluster, to id.UUID, msg peer.Message) {
	if msg.Answer != nil {
		msg.Answer.Generation = m.durable
	}
	if i, ok := m.sendIndex[recipient{c, to}]; ok {
		m.sends[i].Messages = append(m.sends[i].Messages, msg)
		return
	}
	m.sendIndex[recipient{c, to}] = len(m.sends)
	m.sends = append(m.sends, Send{Cluster: c, To: to, Messages: []peer.Message{msg}})
}

// handlePing responds immediately to a liveness ping. A ping that addresses a record checks whether the
// record could vote (R48), so it is answered like a vote, after a sync.
func (m *Machine) handlePing(r *Received, msg *peer.Message) {
	if cl := m.clusters[r.Cluster]; cl != nil && msg.Ping.Election > 0 {
		cl.election = min(msg.Ping.Election, maxElectionTimeout)
	}

	if msg.Group == 0 {
		m.send(r.Cluster, r.From, peer.Message{Kind: peer.KindPong, Ping: msg.Ping})
		return
	}

	if rep := m.identify(r, msg); rep != nil {
		rep.changed = mustSync
		m.queueChanges(rep, nil)
		m.respond(rep, r.From, peer.Message{Kind: peer.KindPong, Group: msg.Group, From: msg.To, To: msg.From, Ping: msg.Ping})
	}
}

// maxEchoBytes limits the padding of a response to a probe.
const maxEchoBytes = 2 << 10

// handleProbe responds to a probe once a later Write is durable (R48). That Write may hold no record,
// and waits like one for a pulse, so that the probes of all clusters share it.
func (m *Machine) handleProbe(r *Received, msg *peer.Message) {
	owner := &m.probes
	if cl := m.clusters[r.Cluster]; cl != nil {
		owner = &cl.probes
	}
	if owner.numPending == maxPendingResponses || r.To != m.self {
		return
	}
	owner.due = m.lastWrite + 1
	m.deferred = true
	m.sendWhenDurable(owner, r.Cluster, r.From, peer.Message{
		Kind: peer.KindProbeReply, Ping: msg.Ping, PaddingBytes: min(msg.PaddingBytes, maxEchoBytes),
	})
}

// syncTimer measures the disk's syncs. The shell runs one at a time, so a sync lasts from the first
// pending Write, or from the end of the previous sync, to the next Synced.
type syncTimer struct {
	awaited uint64 // Seq of the oldest pending Write; zero: none
	since   time.Duration
	last    time.Duration // duration of the last sync
}

func (t *syncTimer) start(now time.Duration, lastWrite, durable uint64) {
	if t.awaited == 0 && lastWrite > durable {
		t.awaited = durable + 1
		t.since = now
	}
}

func (t *syncTimer) finish(now time.Duration, durable uint64) {
	if t.awaited != 0 && durable >= t.awaited {
		*t = syncTimer{last: now - t.since}
	}
}

// running returns the duration of the current sync so far, or zero.
func (t *syncTimer) running(now time.Duration) time.Duration {
	if t.awaited == 0 {
		return 0
	}
	return now - t.since
}

// estimate returns the expected duration of the next sync.
func (t *syncTimer) estimate(now time.Duration) time.Duration { return max(t.last, t.running(now)) }
