package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Rolls holds one roll call of each data host that has answered, all begun together.
type Rolls map[id.UUID]Roll

// SafeRounds is how many Rolls, one after the other, must find no obstacle. A fault that ends
// in the middle of the first may leave a replica behind whose leader has answered already.
const SafeRounds = 2

// Obstacle is why a group can't do without a machine.
type Obstacle uint8

// The obstacles, the cautious one first.
const (
	ObstacleNoLeader Obstacle = iota
	ObstacleChanging          // its voters or its leader are being changed
	ObstacleOnlyCopy          // it has no other voter
	ObstacleMinority          // its other voters are no majority
	ObstacleSilent            // Who has not answered
	ObstacleUnfit             // the Roll of Who says why
	ObstacleStopped           // the replica of Who does not run
	ObstacleBehind            // Who has to catch up
	ObstacleCut               // Who has no answer from Whom
	ObstacleSlow              // Who would give up leading before Whom has answered
	ObstacleNone
)

// Verdict says what becomes of one group if a machine loses its power now.
type Verdict struct {
	Obstacle  Obstacle
	Who, Whom id.UUID
	Leads     bool          // the machine leads the group
	Stall     time.Duration // how long writes wait at most, with ObstacleNone; zero: the machine has no vote
}

// Without is R48: a group can do without a machine if all its other voters are a majority,
// are well, hold what was acknowledged and reach each other. Of five voters two could be
// missed; that is left for faults.
func (rolls Rolls) Without(machine id.UUID, g id.Group) Verdict {
	lead, led := rolls.leader(g)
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
		v.Obstacle = ObstacleOnlyCopy
	case len(rest) <= len(voters)/2:
		v.Obstacle = ObstacleMinority
	default:
		v = rolls.carriedBy(rest, lead, lead.Leader == machine)
	}
	v.Leads = lead.Leader == machine
	return v
}

// leader is the replica that leads a group, unless somebody knows of a later term.
func (rolls Rolls) leader(g id.Group) (lead GroupRoll, led bool) {
	var newest id.Term
	for _, r := range rolls {
		own := r.Groups[g]
		newest = max(newest, own.Term)
		if own.Role == RoleMaster && own.Term > lead.Term {
			lead = own
		}
	}
	return lead, lead.Role == RoleMaster && lead.Term == newest
}

// carriedBy judges the voters that are left.
func (rolls Rolls) carriedBy(rest []MemberStatus, lead GroupRoll, elect bool) Verdict {
	data := slices.DeleteFunc(slices.Clone(rest), func(m MemberStatus) bool { return m.Witness })
	arbitrated := len(data) < len(rest)
	// While the feed is not shut, only the leader and the arbitrator together are sure to
	// have a majority for all that was acknowledged (I5, I7).
	lacking := lead.Feed > FeedShut && (elect || !arbitrated)
	t := timing{resend: lead.Resend}
	for _, m := range data {
		if o := rolls.obstacle(m, lead, lacking); o != ObstacleNone {
			return Verdict{Obstacle: o, Who: m.UUID}
		}
		t.election, t.silence = max(t.election, rolls[m.UUID].Election), max(t.silence, rolls[m.UUID].Silence)
	}
	for _, m := range data {
		roll := rolls[m.UUID]
		own := roll.Groups[lead.Group]
		for _, other := range lead.Members {
			if other.Replica == m.Replica || other.Replica != lead.Self && !slices.Contains(rest, other) {
				continue // the leader is needed even if it goes: it is about to go on without who is cut off
			}
			took, answered := own.Answers[other.Replica]
			if !answered {
				return Verdict{Obstacle: ObstacleCut, Who: m.UUID, Whom: other.UUID}
			}
			if roll.Silence+took > roll.Election+own.Patience {
				return Verdict{Obstacle: ObstacleSlow, Who: m.UUID, Whom: other.UUID}
			}
			t.exchange = max(t.exchange, took)
		}
	}
	return Verdict{Obstacle: ObstacleNone, Stall: t.stall(elect, arbitrated, len(data))}
}

// obstacle is why a data voter, as its leader sees it, can't be counted on.
func (rolls Rolls) obstacle(m MemberStatus, lead GroupRoll, lacking bool) Obstacle {
	roll, answered := rolls[m.UUID]
	own := roll.Groups[lead.Group]
	switch {
	case !answered:
		return ObstacleSilent
	case roll.Unfit != "":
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

// timing is what a stall is made of.
type timing struct {
	election, silence time.Duration // as configured
	exchange          time.Duration // the slowest answer of the roll call, syncs included
	resend            time.Duration // until the leader feeds the arbitrator again
}

const (
	// stallMargin is for a tick that is late and a sync that is slow.
	stallMargin = 2 * longestTick
	// writeExchanges: a write waits for the one before it, and may need the arbitrator next.
	writeExchanges = 3
	// electionExchanges are the pre-vote, the vote and the new leader's first entry.
	electionExchanges = 3
)

// stall is how long writes wait at most when so many data voters are left.
func (t timing) stall(elect, arbitrated bool, data int) time.Duration {
	wait := stallMargin + writeExchanges*t.exchange
	election := 2*t.election + electionExchanges*t.exchange // a timeout is drawn between one and two (R1)
	switch {
	case elect && data > 1: // the first election may end in a tie
		return wait + 2*election
	case elect:
		return wait + election
	case arbitrated: // until the feed opens (R18)
		return wait + max(t.silence, t.resend)
	}
	return wait
}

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
