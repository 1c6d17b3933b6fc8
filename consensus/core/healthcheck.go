package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file produces this host's HealthReport for tnode safe, which checks whether a machine can be
// stopped. verdict.go evaluates the reports of all hosts.
//
// The checks in progress belong to the Machine and advance in each Step. Rules such as
// R48 are in docs/internals/quorum.md.
//
// A health check determines which voters a host can rely on now (R48). The background probes can
// be seconds old, so it repeats them. It also asks each voter of each group.
//
//	HealthCheck ── own disk has synced ──▶ ping each voter of each group ── pongs ──▶ HealthChecked
//
// The arbitrator responds only for a record that can vote, and only after syncing its own disk. A
// response therefore exercises the same path as a vote.

// HealthCheckTimeout is the timeout of a health check. Any arbitrator that is near and fast enough
// responds within it.
const HealthCheckTimeout = ProbeTimeout

type (
	// HealthCheck starts a health check. It is answered by a HealthChecked with the same Ticket.
	HealthCheck struct{ Ticket uint64 }

	// HealthChecked reports the result of a health check.
	HealthChecked struct {
		Ticket uint64
		Report HealthReport
	}
)

func (HealthCheck) event()    {}
func (HealthChecked) effect() {}

// A HealthReport is the result of one host's health check. Hosts exchange it as JSON.
type HealthReport struct {
	HostHealth
	// Routine marks a report that is assembled from the background probes (probe.go) and the groups'
	// Status. It has no Answers and no timeouts.
	Routine bool `json:"-"`
	// Election and Silence are the host's timeouts for a silent leader and a silent replica.
	Election, Silence time.Duration
	Groups            map[id.Group]GroupHealth // running groups only
}

// A GroupHealth is the result of a health check for one replica.
type GroupHealth struct {
	Status
	// Answers maps each other voter that responded to the time from the start of the check.
	Answers map[id.Replica]time.Duration
	// ElectionExtension is added to the election timeout for a distant or slow arbitrator (R47).
	ElectionExtension time.Duration `json:"Patience,omitempty"`
	// Resend is the time until an unanswered feed is resent (R12).
	Resend time.Duration `json:",omitempty"`
}

// pendingCheck is a health check in progress.
type pendingCheck struct {
	ticket   uint64
	began    time.Duration
	seq      uint64                                    // sequence number of the WAL Write that tests the disk
	synced   bool                                      // that Write is durable, and the pings were sent
	pingedAt time.Duration                             // echoed in the pongs
	awaited  map[voter]id.UUID                         // voters that have not responded, with their data directories
	probed   []id.UUID                                 // machines that have not answered a probe since pingedAt
	answers  map[id.Group]map[id.Replica]time.Duration // time from began to each voter's pong
}

type voter struct {
	group   id.Group
	replica id.Replica
}

// beginHealthCheck starts a check by forcing a Write in this Step.
func (m *Machine) beginHealthCheck(ticket uint64) {
	m.out.mustSync = true
	m.healthChecks = append(m.healthChecks, &pendingCheck{
		ticket: ticket, began: m.now, seq: m.seq + 1,
		awaited: map[voter]id.UUID{}, answers: map[id.Group]map[id.Replica]time.Duration{},
	})
}

// stepHealthChecks advances the health checks and reports those that have finished or timed out.
func (m *Machine) stepHealthChecks() {
	m.healthChecks = slices.DeleteFunc(m.healthChecks, func(c *pendingCheck) bool {
		if !c.synced && !m.disk.pending(c.seq, m.seq) {
			m.pingVoters(c)
		}
		c.probed = slices.DeleteFunc(c.probed, func(u id.UUID) bool { return m.peer(u).probe.echoedAt >= c.pingedAt })

		complete := c.synced && len(c.awaited) == 0 && len(c.probed) == 0
		over := complete || m.now-c.began >= HealthCheckTimeout
		if over {
			m.out.responses = append(m.out.responses, HealthChecked{Ticket: c.ticket, Report: m.healthReport(c)})
		}
		return over
	})
}

// pingVoters pings the other voters of every running group, and probes their machines. It skips
// those that are disconnected.
func (m *Machine) pingVoters(c *pendingCheck) {
	c.synced, c.pingedAt = true, m.now

	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		c.answers[g.id] = map[id.Replica]time.Duration{}
		for _, to := range g.conf.list() {
			if to.Replica == g.self || to.Learner {
				continue
			}
			l := m.peer(to.UUID)
			if l.exited || !l.connected {
				continue
			}

			if !slices.Contains(c.probed, to.UUID) {
				c.probed = append(c.probed, to.UUID)
				l.probe.largeDueAt = m.now
				m.sendProbe(to.UUID, l)
			}

			c.awaited[voter{g.id, to.Replica}] = to.UUID
			m.out.send(to.UUID, peer.Beats, peer.Message{
				Kind: peer.KindPing, Group: g.id, From: g.self, To: to.Replica, Ping: peer.Ping{At: m.now},
			})
		}
	}
}

// answerHealthCheck responds to another host's health check ping.
func (m *Machine) answerHealthCheck(g *group, to id.UUID, ping *peer.Message) {
	m.out.send(to, peer.Beats, peer.Message{Kind: peer.KindPong, Group: g.id, From: g.self, To: ping.From, Ping: ping.Ping})
}

// recordPong records a pong in the health check that awaits it, if any.
func (m *Machine) recordPong(from id.UUID, pong *peer.Message) {
	key := voter{pong.Group, pong.From}
	for _, c := range m.healthChecks {
		if u, awaited := c.awaited[key]; awaited && u == from && pong.Ping.At == c.pingedAt {
			delete(c.awaited, key)
			c.answers[key.group][key.replica] = m.now - c.began
		}
	}
}

// healthReport builds the report from the pongs that have arrived so far.
func (m *Machine) healthReport(c *pendingCheck) HealthReport {
	r := HealthReport{HostHealth: m.Health(), Election: m.conf.election(), Silence: m.conf.SilentAfter, Groups: map[id.Group]GroupHealth{}}
	if !c.synced {
		r.Unfit = unfitHung
	}
	for _, u := range c.probed {
		r.Links[u] = LinkHealth{Result: ProbeFailed}
	}

	for _, g := range m.sorted() {
		if g.fault == nil && g.formed {
			r.Groups[g.id] = GroupHealth{
				Status:            m.status(g),
				Answers:           c.answers[g.id],
				ElectionExtension: m.electionExtension(g) + m.voteDelay(g),
				Resend:            m.untilResend(g),
			}
		}
	}
	return r
}

// untilResend returns the time until g's unanswered log positions are resent to the arbitrator.
func (m *Machine) untilResend(g *group) (wait time.Duration) {
	for _, f := range g.feeders {
		if g.leading() && f.inflight {
			wait = max(wait, m.resendAt(f)-m.now)
		}
	}
	return wait
}
