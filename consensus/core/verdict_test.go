package core

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// TestVerdicts changes one fact in the reports of a healthy pair that a leads (R48).
func TestVerdicts(t *testing.T) {
	type reports struct {
		a, b             HealthReport
		leader, follower GroupHealth
	}
	const safe, behind, unreachable = ObstacleNone, ObstacleBehind, ObstacleUnreachable
	a, b, w := id.UUID{'a'}, id.UUID{'b'}, arbUUID
	for name, c := range map[string]struct {
		change func(*reports)
		want   [3]Obstacle // without a, b and w
	}{
		"healthy":                 {func(*reports) {}, [3]Obstacle{safe, safe, safe}},
		"no leader":               {func(r *reports) { r.leader.Role = RoleUnsynced }, [3]Obstacle{}},
		"later term":              {func(r *reports) { r.follower.Term++ }, [3]Obstacle{}},
		"earlier term":            {func(r *reports) { r.follower.Term-- }, [3]Obstacle{behind, safe, behind}},
		"deposed leader":          {func(r *reports) { r.follower.Term, r.follower.Role = 4, RoleMaster }, [3]Obstacle{behind, safe, behind}},
		"leader changes":          {func(r *reports) { r.leader.Changing = true }, [3]Obstacle{ObstacleChanging, ObstacleChanging, ObstacleChanging}},
		"follower changes":        {func(r *reports) { r.follower.Changing = true }, [3]Obstacle{ObstacleChanging, safe, ObstacleChanging}},
		"only voter":              {func(r *reports) { r.leader.Members = r.leader.Members[:1] }, [3]Obstacle{ObstacleOnlyVoter, safe, safe}},
		"two voters":              {func(r *reports) { r.leader.Members[1].Learner = true }, [3]Obstacle{ObstacleMinority, safe, ObstacleMinority}},
		"replica stopped":         {func(r *reports) { r.follower = GroupHealth{} }, [3]Obstacle{ObstacleStopped, safe, ObstacleStopped}},
		"leader applies late":     {func(r *reports) { r.leader.Behind = true }, [3]Obstacle{safe, behind, behind}},
		"unsynced, says follower": {func(r *reports) { r.follower.Role = RoleUnsynced }, [3]Obstacle{behind, safe, behind}},
		"unsynced, says leader":   {func(r *reports) { r.leader.Members[1].Role = RoleUnsynced }, [3]Obstacle{behind, safe, behind}},
		"arbitrator releasing":    {func(r *reports) { r.leader.Arbitrator = ArbitratorReleasing }, [3]Obstacle{behind, safe, behind}},
		"arbitrator refuses":      {func(r *reports) { r.leader.Refusal = peer.Tainted }, [3]Obstacle{unreachable, unreachable, safe}},
		"untested link to w":      {func(r *reports) { r.b.Links[w] = LinkHealth{} }, [3]Obstacle{unreachable, safe, safe}},
		"b gets no pong from a":   {func(r *reports) { delete(r.follower.Answers, 1) }, [3]Obstacle{unreachable, safe, unreachable}},
		"a gets no pong from b":   {func(r *reports) { delete(r.leader.Answers, 2) }, [3]Obstacle{safe, safe, unreachable}},
		"routine report":          {func(r *reports) { r.b.Routine, r.follower.Answers = true, nil }, [3]Obstacle{safe, safe, safe}},
		"too far":                 {func(r *reports) { r.a.Links[w] = LinkHealth{TooFar: true} }, [3]Obstacle{safe, ObstacleSlow, safe}},
		"pong just in time":       {func(r *reports) { r.follower.Answers[3] = 250 * time.Millisecond }, [3]Obstacle{safe, safe, safe}},
		"pong too late":           {func(r *reports) { r.follower.Answers[3] = 250*time.Millisecond + 1 }, [3]Obstacle{ObstacleSlow, safe, safe}},
	} {
		host := func(other id.UUID) HealthReport {
			links := map[id.UUID]LinkHealth{other: {Result: ProbePassed}, w: {Result: ProbePassed}}
			return HealthReport{HostHealth: HostHealth{Links: links}, Election: 500 * time.Millisecond, Silence: 250 * time.Millisecond}
		}
		r := reports{a: host(b), b: host(a)}
		r.leader = GroupHealth{Answers: map[id.Replica]time.Duration{2: 0, 3: 0}, Status: Status{
			Group: 2, Self: 1, Role: RoleMaster, Leader: a, Term: 5, Arbitrator: ArbitratorIdle,
			Members: []MemberStatus{
				{Member: Member{Replica: 1, UUID: a}, Role: RoleMaster},
				{Member: Member{Replica: 2, UUID: b}, Role: RoleSlave},
				{Member: Member{Replica: 3, UUID: w, Witness: true}, Role: RoleSlave},
			},
		}}
		r.follower = GroupHealth{Answers: map[id.Replica]time.Duration{1: 0, 3: 0}, Status: Status{Group: 2, Self: 2, Role: RoleSlave, Leader: a, Term: 5}}
		c.change(&r)
		r.a.Groups, r.b.Groups = map[id.Group]GroupHealth{2: r.leader}, map[id.Group]GroupHealth{2: r.follower}
		for i, machine := range []id.UUID{a, b, w} {
			if got := (HealthReports{a: r.a, b: r.b}).Without(machine, 2).Obstacle; got != c.want[i] {
				t.Errorf("%s, without %c: got %q, want %q", name, "abw"[i], obstacleNames[got], obstacleNames[c.want[i]])
			}
		}
	}
}

// An election usually starts after the failover timeout (R50), so the simulator seldom sees the
// worst case. If that attempt fails, the Raft library waits for up to two election timeouts (R1).
func TestStallCoversTheLongestElection(t *testing.T) {
	timing := timing{election: 10 * time.Second}
	if got := timing.stall(true, true, 1); got < 2*timing.election {
		t.Errorf("one candidate: got %v, want at least two election timeouts", got)
	}
	if got := timing.stall(true, true, 2); got < 4*timing.election {
		t.Errorf("two candidates, which may tie: got %v, want at least four election timeouts", got)
	}
}
