package core

import (
	"slices"
	"time"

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
