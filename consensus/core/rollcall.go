package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A roll call finds out on whom a host could count now (R48). What it has heard in passing
// does not tell: a follower may not speak to the arbitrator for many seconds.
//
//	RollCall ── own disk has synced ──▶ a ping to each voter of each group ── pongs ──▶ RollCalled
//
// The arbitrator answers only for a record that votes, and after a sync of its own. So an
// answer has gone the whole way of a vote.

// RollCallWithin is when a roll call ends at the latest: the farthest arbitrator that is of
// help has answered by then.
const RollCallWithin = farthest

type (
	// RollCall begins a roll call. The ticket gets RollCalled.
	RollCall struct{ Ticket uint64 }

	// RollCalled ends it.
	RollCalled struct {
		Ticket uint64
		Roll   Roll
	}
)

func (RollCall) event()    {}
func (RollCalled) effect() {}

// Roll is what a host knows at the end of a roll call. Hosts send it to each other as JSON.
type Roll struct {
	// Unfit says why nothing should depend on this host, as words that follow its name;
	// empty: it is well.
	Unfit string `json:",omitempty"`
	// Election and Silence are how long it bears the silence of a leader, and of a replica.
	Election, Silence time.Duration
	Groups            map[id.Group]GroupRoll // those that run
}

// GroupRoll is one replica at the end of a roll call.
type GroupRoll struct {
	Status
	// Answers holds the other voters that have answered, and how long after the call began.
	Answers  map[id.Replica]time.Duration
	Changing bool `json:",omitempty"` // its voters or its leader are being changed
	Behind   bool `json:",omitempty"` // it could not serve at once if it led
	// Patience is by how much longer it waits for an arbitrator that it knows to be far (R47).
	Patience time.Duration `json:",omitempty"`
	// Resend is how long it will be until a feed that is still unanswered is sent again (R12).
	Resend time.Duration `json:",omitempty"`
}

// rollCall is one that is under way.
type rollCall struct {
	ticket   uint64
	began    time.Duration
	seq      uint64 // the Write that shows that the disk works
	synced   bool
	pingedAt time.Duration // pongs repeat it
	awaited  map[voter]id.UUID
	answers  map[id.Group]map[id.Replica]time.Duration
}

type voter struct {
	group   id.Group
	replica id.Replica
}

func (m *Machine) beginRollCall(ticket uint64) {
	m.out.mustSync = true
	m.rollCalls = append(m.rollCalls, &rollCall{
		ticket: ticket, began: m.now, seq: m.seq + 1,
		awaited: map[voter]id.UUID{}, answers: map[id.Group]map[id.Replica]time.Duration{},
	})
}

// stepRollCalls takes each roll call as far as it can go now.
func (m *Machine) stepRollCalls() {
	m.rollCalls = slices.DeleteFunc(m.rollCalls, func(c *rollCall) bool {
		if !c.synced && !m.disk.pending(c.seq, m.seq) {
			m.pingVoters(c)
		}
		over := c.synced && len(c.awaited) == 0 || m.now-c.began >= RollCallWithin
		if over {
			m.out.answers = append(m.out.answers, RollCalled{Ticket: c.ticket, Roll: m.roll(c)})
		}
		return over
	})
}

func (m *Machine) pingVoters(c *rollCall) {
	c.synced, c.pingedAt = true, m.now
	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		c.answers[g.id] = map[id.Replica]time.Duration{}
		for _, to := range g.conf.list() {
			if to.Replica == g.self || to.Learner || m.peer(to.UUID).refused {
				continue
			}
			c.awaited[voter{g.id, to.Replica}] = to.UUID
			m.out.send(to.UUID, peer.Beats, peer.Message{
				Kind: peer.KindPing, Group: g.id, From: g.self, To: to.Replica, Ping: peer.Ping{At: m.now},
			})
		}
	}
}

// answerRollCall tells another host that this replica is there.
func (m *Machine) answerRollCall(g *group, to id.UUID, ping *peer.Message) {
	m.out.send(to, peer.Beats, peer.Message{Kind: peer.KindPong, Group: g.id, From: g.self, To: ping.From, Ping: ping.Ping})
}

// present notes an answer. One to an earlier roll call proves nothing.
func (m *Machine) present(from id.UUID, pong *peer.Message) {
	who := voter{pong.Group, pong.From}
	for _, c := range m.rollCalls {
		if u, awaited := c.awaited[who]; awaited && u == from && pong.Ping.At == c.pingedAt {
			delete(c.awaited, who)
			c.answers[who.group][who.replica] = m.now - c.began
		}
	}
}

func (m *Machine) roll(c *rollCall) Roll {
	r := Roll{Election: m.conf.election(), Silence: m.conf.SilentAfter, Groups: map[id.Group]GroupRoll{}}
	switch {
	case !c.synced || m.disk.hung:
		r.Unfit = "has a disk that hangs"
	case m.full:
		r.Unfit = "has a full disk"
	case m.stopping:
		r.Unfit = "is stopping"
	}
	for _, g := range m.sorted() {
		if g.fault == nil && g.formed {
			r.Groups[g.id] = GroupRoll{
				Status: m.status(g), Answers: c.answers[g.id], Behind: !g.servesSoon(), Patience: m.patience(g), Resend: m.untilResend(g),
				Changing: g.conf.joint() || g.leading() && (g.conf.proposed > g.applied || g.handsOver()),
			}
		}
	}
	return r
}

func (m *Machine) untilResend(g *group) (wait time.Duration) {
	for _, f := range g.feeders {
		if g.leading() && f.inflight {
			wait = max(wait, f.sentAt[f.seq%uint64(len(f.sentAt))]+f.resendAfter()-m.now)
		}
	}
	return wait
}
