package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file predicts whether a machine (here a server, not a Machine) can be stopped without a loss
// of availability (R48 in docs/internals/quorum.md). The first half, HealthReports.Without, is a
// pure function of the reports of all data hosts. The second half produces this host's report
// inside Step: it syncs the disk and then pings every other voter.

// HealthReports holds the results of one round of health checks, started together, for each data
// host that responded.
type HealthReports map[id.UUID]HealthReport

// SafeRounds is the number of consecutive rounds of health checks that must find no obstacle. A
// fault that ends during the first round may leave a replica lagging after its leader has already
// responded.
const SafeRounds = 2

// An Obstacle is a reason why a group cannot tolerate the loss of a machine.
type Obstacle uint8

// The obstacles. The zero value is pessimistic. Host and Peer are fields of Verdict.
const (
	ObstacleNoLeader    Obstacle = iota
	ObstacleChanging             // its voters or its leader are being changed
	ObstacleOnlyVoter            // it has no other voter
	ObstacleMinority             // its other voters are no majority
	ObstacleSilent               // Host did not respond
	ObstacleUnfit                // Host is unhealthy; see HealthReport.Unfit
	ObstacleStopped              // the replica on Host is not running
	ObstacleBehind               // Host has to catch up
	ObstacleUnreachable          // Host got no response from Peer
	ObstacleSlow                 // as leader, Host would step down before Peer responds
	ObstacleNone
)

// A Verdict predicts the effect on one group if a machine loses power now.
type Verdict struct {
	Obstacle   Obstacle
	Host, Peer id.UUID
	Leads      bool          // the machine leads the group
	Stall      time.Duration // with ObstacleNone, the longest write delay; zero if the machine has no vote
}

// Without returns the verdict for group g if machine is lost (R48). The group tolerates the loss if
// all its other voters together form a majority, are healthy, have all acknowledged entries and
// reach each other. Five voters could tolerate two losses, but that margin is reserved for faults.
func (reports HealthReports) Without(machine id.UUID, g id.Group) Verdict {
	lead, led := reports.leader(g)
	if !led {
		return Verdict{Obstacle: ObstacleNoLeader}
	}
	voters := slices.DeleteFunc(slices.Clone(lead.Members), func(m MemberStatus) bool { return m.Learner })
	rest := slices.DeleteFunc(slices.Clone(voters), func(m MemberStatus) bool { return m.UUID == machine })
	v := Verdict{Obstacle: ObstacleNone}
	switch {
	case lead.Changing:
		v.Obstacle = ObstacleChanging
	case len(rest) == len(voters):
	case len(rest) == 0:
		v.Obstacle = ObstacleOnlyVoter
	case len(rest) <= len(voters)/2:
		v.Obstacle = ObstacleMinority
	default:
		v = reports.checkRemaining(rest, lead, lead.Leader == machine)
	}
	v.Leads = lead.Leader == machine
	return v
}

// leader returns the leader of g. led is false if there is none, or if a host has seen a later
// term.
func (reports HealthReports) leader(g id.Group) (lead GroupHealth, led bool) {
	var newest id.Term
	for _, r := range reports {
		own := r.Groups[g]
		newest = max(newest, own.Term)
		if own.Role == RoleMaster && own.Term > lead.Term {
			lead = own
		}
	}
	return lead, lead.Role == RoleMaster && lead.Term == newest
}

// checkRemaining checks the remaining voters, rest. elect is true if they must elect a new leader.
func (reports HealthReports) checkRemaining(rest []MemberStatus, lead GroupHealth, elect bool) Verdict {
	data := slices.DeleteFunc(slices.Clone(rest), func(m MemberStatus) bool { return m.Witness })
	arbitrated := len(data) < len(rest)
	// Unless the arbitrator is idle, acknowledged entries are only guaranteed to be on the
	// majority formed by the leader and the arbitrator (I5, I7).
	lacking := lead.Arbitrator > ArbitratorIdle && (elect || !arbitrated)
	t := timing{resend: lead.Resend}
	for _, m := range data {
		if o := reports.obstacle(m, lead, lacking); o != ObstacleNone {
			return Verdict{Obstacle: o, Host: m.UUID}
		}
		t.election, t.silence = max(t.election, reports[m.UUID].Election), max(t.silence, reports[m.UUID].Silence)
	}
	for _, m := range data {
		report := reports[m.UUID]
		own := report.Groups[lead.Group]
		for _, other := range lead.Members {
			if other.Replica == m.Replica || other.Replica != lead.Self && !slices.Contains(rest, other) {
				// The leader must be reachable even if it is the machine to be stopped, because it
				// is about to commit without any replica that it cannot reach.
				continue
			}
			took, answered := own.Answers[other.Replica]
			if !answered {
				return Verdict{Obstacle: ObstacleUnreachable, Host: m.UUID, Peer: other.UUID}
			}
			if report.Silence+took > report.Election+own.ElectionExtension {
				return Verdict{Obstacle: ObstacleSlow, Host: m.UUID, Peer: other.UUID}
			}
			t.exchange = max(t.exchange, took)
		}
	}
	return Verdict{Obstacle: ObstacleNone, Stall: t.stall(elect, arbitrated, len(data))}
}

// obstacle returns the reason why data voter m, as reported by its leader, cannot be relied on.
func (reports HealthReports) obstacle(m MemberStatus, lead GroupHealth, lacking bool) Obstacle {
	report, answered := reports[m.UUID]
	own := report.Groups[lead.Group]
	switch {
	case !answered:
		return ObstacleSilent
	case report.Unfit != "":
		return ObstacleUnfit
	case own.Self != m.Replica:
		return ObstacleStopped
	case m.Replica == lead.Self:
		return ObstacleNone
	case own.Changing:
		return ObstacleChanging
	case lacking, own.Behind, own.Term != lead.Term, own.Role != RoleSlave, m.Role != RoleSlave:
		return ObstacleBehind
	}
	return ObstacleNone
}

// timing holds the inputs for estimating a write stall.
type timing struct {
	election, silence time.Duration // as configured
	exchange          time.Duration // slowest response in the health check, including syncs
	resend            time.Duration // time until the leader resends its feed
}

const (
	// stallMargin allows for a late tick and a slow sync.
	stallMargin = 2 * maxTick
	// writeExchanges is the number of round trips for a write: it waits for the previous write,
	// and may then need the arbitrator.
	writeExchanges = 3
	// electionExchanges counts the pre-vote, the vote and the new leader's first entry.
	electionExchanges = 3
)

// stall returns the longest write delay after the loss. data counts the remaining data voters.
func (t timing) stall(elect, arbitrated bool, data int) time.Duration {
	wait := stallMargin + writeExchanges*t.exchange
	election := 2*t.election + electionExchanges*t.exchange // randomized up to twice the timeout (R1)
	switch {
	case elect && data > 1: // the first election may end in a tie
		return wait + 2*election
	case elect:
		return wait + election
	case arbitrated: // until the arbitrator is engaged (R18)
		return wait + max(t.silence, t.resend)
	}
	return wait
}

// A health check determines which voters a host can rely on now (R48). Regular traffic is not
// enough for this, because a follower may not contact the arbitrator for many seconds.
//
//	HealthCheck ── own disk has synced ──▶ ping each voter of each group ── pongs ──▶ HealthChecked
//
// The arbitrator responds only for a record that can vote, and only after syncing its own disk. A
// response therefore exercises the same path as a vote.

// HealthCheckTimeout is the timeout of a health check. Any arbitrator that is near enough to be useful
// responds within it.
const HealthCheckTimeout = maxWitnessRTT

type (
	// HealthCheck starts a health check. The ticket gets HealthChecked.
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
	// Unfit is the reason why this host cannot be relied on, phrased to follow the host's
	// name. It is empty if the host is healthy.
	Unfit string `json:",omitempty"`
	// Election and Silence are the host's timeouts for a silent leader and a silent replica.
	Election, Silence time.Duration
	Groups            map[id.Group]GroupHealth // running groups only
}

// A GroupHealth is the result of a health check for one replica.
type GroupHealth struct {
	Status
	// Answers maps each other voter that responded to the time from the start of the check.
	Answers  map[id.Replica]time.Duration
	Changing bool `json:",omitempty"` // its voters or its leader are being changed
	Behind   bool `json:",omitempty"` // it could not serve at once if it led
	// ElectionExtension is added to the election timeout for a distant arbitrator (R47).
	ElectionExtension time.Duration `json:"Patience,omitempty"`
	// Resend is the time until an unanswered feed is resent (R12).
	Resend time.Duration `json:",omitempty"`
}

// pendingCheck is a health check in progress.
type pendingCheck struct {
	ticket   uint64
	began    time.Duration
	seq      uint64 // the Write that shows that the disk works
	synced   bool
	pingedAt time.Duration // echoed in the pongs
	awaited  map[voter]id.UUID
	answers  map[id.Group]map[id.Replica]time.Duration
}

type voter struct {
	group   id.Group
	replica id.Replica
}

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
		over := c.synced && len(c.awaited) == 0 || m.now-c.began >= HealthCheckTimeout
		if over {
			m.out.responses = append(m.out.responses, HealthChecked{Ticket: c.ticket, Report: m.healthReport(c)})
		}
		return over
	})
}

func (m *Machine) pingVoters(c *pendingCheck) {
	c.synced, c.pingedAt = true, m.now
	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		c.answers[g.id] = map[id.Replica]time.Duration{}
		for _, to := range g.conf.list() {
			if to.Replica == g.self || to.Learner || m.peer(to.UUID).exited {
				continue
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

// recordPong records a pong. It ignores pongs that belong to an earlier health check.
func (m *Machine) recordPong(from id.UUID, pong *peer.Message) {
	key := voter{pong.Group, pong.From}
	for _, c := range m.healthChecks {
		if u, awaited := c.awaited[key]; awaited && u == from && pong.Ping.At == c.pingedAt {
			delete(c.awaited, key)
			c.answers[key.group][key.replica] = m.now - c.began
		}
	}
}

func (m *Machine) healthReport(c *pendingCheck) HealthReport {
	r := HealthReport{Election: m.conf.election(), Silence: m.conf.SilentAfter, Groups: map[id.Group]GroupHealth{}}
	switch {
	case !c.synced || m.disk.hung:
		r.Unfit = "has a hung disk"
	case m.full:
		r.Unfit = "has a full disk"
	case m.stopping:
		r.Unfit = "is stopping"
	}
	for _, g := range m.sorted() {
		if g.fault == nil && g.formed {
			r.Groups[g.id] = GroupHealth{
				Status: m.status(g), Answers: c.answers[g.id], Behind: !g.servesSoon(), ElectionExtension: m.electionExtension(g), Resend: m.untilResend(g),
				Changing: g.conf.joint() || g.leading() && (g.conf.proposed > g.applied || g.transferring()),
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
