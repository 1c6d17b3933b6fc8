package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file predicts whether a machine (here a server, not a Machine) can be stopped without a loss
// of availability, and for how long writes would stall. It keeps no state: HealthReports.Without is
// a pure function of the reports of all data hosts (healthcheck.go). Rules such as R48 are in
// docs/internals/quorum.md.
//
// For example, a group has leader A, follower B and an arbitrator. B may be stopped if A is healthy
// and reaches the arbitrator; writes then stall until A engages the arbitrator. A may be stopped if
// B is healthy, has every acknowledged entry and reaches both others; writes then stall for an
// election.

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
	return reports.WithoutAll([]id.UUID{machine}, g)
}

// WithoutAll is like Without, for machines that are lost together, such as the hosts of a site.
func (reports HealthReports) WithoutAll(machines []id.UUID, g id.Group) Verdict {
	lead, led := reports.leader(g)
	if !led {
		return Verdict{Obstacle: ObstacleNoLeader}
	}

	voters := slices.DeleteFunc(slices.Clone(lead.Members), func(m MemberStatus) bool { return m.Learner })
	remaining := slices.DeleteFunc(slices.Clone(voters), func(m MemberStatus) bool { return slices.Contains(machines, m.UUID) })
	leads := slices.Contains(machines, lead.Leader)

	v := Verdict{Obstacle: ObstacleNone}
	switch {
	case lead.Changing:
		v.Obstacle = ObstacleChanging
	case len(remaining) == len(voters): // the machines have no vote in this group
	case len(remaining) == 0:
		v.Obstacle = ObstacleOnlyVoter
	case len(remaining) <= len(voters)/2:
		v.Obstacle = ObstacleMinority
	default:
		v = reports.checkRemaining(remaining, lead, leads)
	}
	v.Leads = leads
	return v
}

// leader returns the report of g's leader. led is false if there is no leader, or if a host has
// seen a later term.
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

// checkRemaining returns the first obstacle among the remaining voters, or else the longest write
// stall. elect is true if they must elect a new leader. It makes two passes over the remaining data
// voters:
//
//  1. Each must be healthy and up to date.
//  2. Each must have had a timely response from the other remaining voters and from the leader.
func (reports HealthReports) checkRemaining(remaining []MemberStatus, lead GroupHealth, elect bool) Verdict {
	dataVoters := slices.DeleteFunc(slices.Clone(remaining), func(m MemberStatus) bool { return m.Witness })
	arbitratorRemains := len(dataVoters) < len(remaining)

	// While the arbitrator is engaged or releasing, an acknowledged entry may have reached its
	// majority only through the leader and the arbitrator (I5, I7). If either of them is to be
	// stopped, the followers count as behind.
	mayLackEntries := lead.Arbitrator > ArbitratorIdle && (elect || !arbitratorRemains)
	t := timing{resend: lead.Resend}
	for _, m := range dataVoters {
		if o := reports.obstacle(m, lead, mayLackEntries); o != ObstacleNone {
			return Verdict{Obstacle: o, Host: m.UUID}
		}
		t.election, t.silence = max(t.election, reports[m.UUID].Election), max(t.silence, reports[m.UUID].Silence)
	}

	for _, m := range dataVoters {
		report := reports[m.UUID]
		own := report.Groups[lead.Group]
		for _, other := range lead.Members {
			// The leader must be reachable even if it is the machine to be stopped, because it
			// is about to commit without any replica that it cannot reach.
			needed := other.Replica == lead.Self || slices.Contains(remaining, other)
			if other.Replica == m.Replica || !needed {
				continue
			}
			if o := report.linkObstacle(lead, other.Member); o != ObstacleNone {
				return Verdict{Obstacle: o, Host: m.UUID, Peer: other.UUID}
			}
			t.exchange = max(t.exchange, own.Answers[other.Replica])
		}
	}

	return Verdict{Obstacle: ObstacleNone, Stall: t.stall(elect, arbitratorRemains, len(dataVoters))}
}

// linkObstacle returns the reason why the reporting host cannot rely on the vote of other, or ObstacleNone.
func (r HealthReport) linkObstacle(lead GroupHealth, other Member) Obstacle {
	own := r.Groups[lead.Group]
	link := r.Links[other.UUID]
	took, answered := own.Answers[other.Replica]
	took -= 2 * link.SyncTime // unlike this response, that to a heartbeat waits for no sync (R47)

	switch {
	case link.TooFar:
		return ObstacleSlow
	case r.Links != nil && link.Result != ProbePassed, other.Witness && lead.Refusal != 0:
		return ObstacleUnreachable
	case r.Routine:
		return ObstacleNone
	case !answered:
		return ObstacleUnreachable
	case r.Silence+took > r.Election+own.ElectionExtension:
		// As leader, the host would have to detect the silent replica and then get this response, all
		// within one election timeout. Otherwise it would step down.
		return ObstacleSlow
	}
	return ObstacleNone
}

// obstacle returns the reason why data voter m cannot be relied on, or ObstacleNone. It consults
// both the leader's view, m, and the report of the voter's own host. If mayLackEntries is set,
// every follower counts as behind.
func (reports HealthReports) obstacle(m MemberStatus, lead GroupHealth, mayLackEntries bool) Obstacle {
	report, answered := reports[m.UUID]
	own := report.Groups[lead.Group]
	switch {
	case !answered:
		return ObstacleSilent
	case report.Unfit != "":
		return ObstacleUnfit
	case own.Self != m.Replica:
		return ObstacleStopped
	case own.Behind:
		return ObstacleBehind
	case m.Replica == lead.Self:
		return ObstacleNone
	case own.Changing:
		return ObstacleChanging
	case mayLackEntries, own.Term != lead.Term, own.Role != RoleSlave, m.Role != RoleSlave:
		return ObstacleBehind
	}
	return ObstacleNone
}

// timing holds the inputs for estimating a write stall.
type timing struct {
	election, silence time.Duration // the longest election timeout, and the longest wait for a silent replica
	exchange          time.Duration // slowest response in the health check, including syncs
	resend            time.Duration // time until the leader resends log positions to the arbitrator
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

// stall returns the longest write delay after the loss. elect is true if the leader is lost, and
// dataVoters counts the remaining data voters.
func (t timing) stall(elect, arbitratorRemains bool, dataVoters int) time.Duration {
	wait := stallMargin + writeExchanges*t.exchange
	election := 2*t.election + electionExchanges*t.exchange // randomized up to twice the timeout (R1)
	switch {
	case elect && dataVoters > 1: // the first election may end in a tie
		return wait + 2*election
	case elect:
		return wait + election
	case arbitratorRemains: // until the arbitrator is engaged (R18)
		return wait + max(t.silence, t.resend)
	}
	return wait
}
