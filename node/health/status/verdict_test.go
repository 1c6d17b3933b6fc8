package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// safetyInput holds all inputs of CheckSafety. The first host leads and the second follows.
type safetyInput struct {
	*meta.View
	stale        bool
	lead, follow core.GroupHealth
	unfit        string // HealthReport.Unfit of the second host
}

func healthySafetyInput() *safetyInput {
	q := &safetyInput{View: &meta.View{
		Level: level.Newest, Arbitrator: meta.Arbitrator{EndPoint: "10.0.0.9:6042", UUID: id.UUID{3}},
		Dnodes:    []meta.Dnode{{ID: 1, EndPoint: "a.example.com:6030", UUID: id.UUID{1}}, {ID: 2, EndPoint: "10.0.0.9:6030", UUID: id.UUID{2}}},
		Databases: []meta.Database{{Name: "d", Options: meta.Options{Replica: 2}, Groups: []id.Group{2}}},
		Groups:    []meta.Group{{ID: 2, Database: "d", State: meta.Formed}},
	}}
	s := core.Status{Group: 2, Self: 1, Term: 5, Leader: id.UUID{1}, Role: core.RoleMaster, Arbitrator: core.ArbitratorIdle}
	for i, d := range machines(q.View) {
		m := core.Member{Replica: id.Replica(i + 1), UUID: d.UUID, Witness: d.ID == 0}
		s.Members = append(s.Members, core.MemberStatus{Member: m, Role: core.RoleSlave})
		q.Groups[0].Members = append(q.Groups[0].Members, meta.Member{Replica: m.Replica, Dnode: d.ID, UUID: d.UUID, Witness: m.Witness})
	}
	q.lead = core.GroupHealth{Status: s, Answers: map[id.Replica]time.Duration{1: 0, 2: 0, 3: 0}}
	s.Self, s.Role, s.Arbitrator = 2, core.RoleSlave, core.ArbitratorNone
	q.follow = core.GroupHealth{Status: s, Answers: map[id.Replica]time.Duration{1: 0, 2: 0, 3: 0}}
	return q
}

func TestCheckSafety(t *testing.T) {
	for _, c := range []struct {
		name, machine string
		change        func(*safetyInput)
		want          string
	}{
		{"the master", "1", func(*safetyInput) {}, "yes 1.1s"},
		{"the slave", "2", func(*safetyInput) {}, "yes 350ms"},
		{"the arbitrator", "arbitrator", func(*safetyInput) {}, "yes 100ms"},
		{"far arbitrator", "1", func(q *safetyInput) { q.follow.Answers[3], q.follow.ElectionExtension = time.Second, 2*time.Second }, "yes 7.1s"},
		{"not known to be far", "1", func(q *safetyInput) { q.follow.Answers[3] = time.Second }, "too slowly for electionTimeout"},
		{"an update to the arbitrator was lost", "2", func(q *safetyInput) { q.lead.Resend = time.Second }, "yes 1.1s"},
		{"a third host forwards", "1", func(q *safetyInput) { q.Dnodes = append(q.Dnodes, meta.Dnode{ID: 3}) }, "yes 1.35s"},
		{"stale view", "2", func(q *safetyInput) { q.stale = true }, "cannot reach the mnode master"},
		{"another is drained", "2", func(q *safetyInput) { q.Drain.Since = time.Now() }, "tnode undrain arbitrator"},
		{"itself is drained", "2", func(q *safetyInput) { q.Drain.Dnode = 2 }, "yes"},
		{"arbitrator engaged, master", "1", func(q *safetyInput) { q.lead.Arbitrator = core.ArbitratorEngaged }, "not in sync on dnode 2"},
		{"arbitrator engaged, arbitrator", "arbitrator", func(q *safetyInput) { q.lead.Arbitrator = core.ArbitratorEngaged }, "not in sync on dnode 2"},
		{"arbitrator engaged, slave", "2", func(q *safetyInput) { q.lead.Arbitrator = core.ArbitratorEngaged }, "yes"},
		{"much to apply", "1", func(q *safetyInput) { q.follow.Behind = true }, "not in sync on dnode 2"},
		{"survivor is unfit", "1", func(q *safetyInput) { q.unfit = "has a full disk" }, "dnode 2 has a full disk"},
		{"itself is unfit", "2", func(q *safetyInput) { q.unfit = "has a full disk" }, "yes"},
		{"faulty replica", "1", func(q *safetyInput) { q.follow = core.GroupHealth{} }, "is not running on dnode 2"},
		{"cut", "1", func(q *safetyInput) { delete(q.follow.Answers, 3) }, "dnode 2 gets no response from the arbitrator"},
		{"election", "2", func(q *safetyInput) { q.follow.Term++ }, "is waiting for a new master"},
		{"election in a new vgroup of a split", "2", func(q *safetyInput) {
			q.follow.Term++
			q.Databases[0].Split = meta.Split{Phase: meta.Shipping, Groups: []id.Group{2}}
		}, "database d is being split"},
		{"joint", "2", func(q *safetyInput) { q.lead.Changing = true }, "is changing"},
		{"joins", "2", func(q *safetyInput) { q.Groups[0].Members[1].Joining = true }, "is changing"},
		{"a third host joins", "2", func(q *safetyInput) {
			q.Groups[0].Members = append(q.Groups[0].Members, meta.Member{Replica: 4, Dnode: 3, UUID: id.UUID{4}, Joining: true})
		}, "is changing"},
		{"a move has been ordered", "2", func(q *safetyInput) { q.Groups[0].Move.Number = 7 }, "is changing"},
		{"the arbitrator has yet to join", "2", func(q *safetyInput) {
			q.lead.Members, q.Groups[0].Members[2].Joining = q.lead.Members[:2], true
		}, "does not vote there yet"},
		{"shrinks", "1", func(q *safetyInput) { q.Databases[0].Options.Replica = 1 }, "is changing"},
		{"survivor is dropped", "1", func(q *safetyInput) { q.Dnodes[1].Dropping = true }, "is changing"},
		{"two voters", "2", func(q *safetyInput) { q.lead.Members = q.lead.Members[:2] }, "no majority"},
		{"one replica", "1", func(q *safetyInput) {
			q.lead.Members, q.Groups[0].Members, q.Databases[0].Options.Replica = q.lead.Members[:1], q.Groups[0].Members[:1], 1
		}, "ALTER DATABASE d REPLICA 2"},
		{"created while the other host was offline", "1", func(q *safetyInput) {
			q.lead.Members, q.Groups[0].Members = q.lead.Members[:1], q.Groups[0].Members[:1]
		}, "wait for its second replica"},
		{"one replica, in the trash", "1", func(q *safetyInput) {
			q.lead.Members, q.Trash, q.Databases = q.lead.Members[:1], []meta.TrashedDatabase{{Database: q.Databases[0]}}, nil
		}, "yes"},
	} {
		q := healthySafetyInput()
		c.change(q)
		report := func(g core.GroupHealth, unfit string) core.HealthReport {
			return core.HealthReport{HostHealth: core.HostHealth{Unfit: unfit}, Election: 500 * time.Millisecond, Silence: 250 * time.Millisecond, Groups: map[id.Group]core.GroupHealth{2: g}}
		}
		machine, _ := FindMachine(q.View, c.machine)
		v := CheckSafety(q.View, !q.stale, core.HealthReports{{1}: report(q.lead, ""), {2}: report(q.follow, q.unfit)}, Target{Machine: machine}, 250*time.Millisecond)
		got := strings.Join(v.Reasons, "; ")
		if got == "" {
			got = fmt.Sprint("yes ", v.Stall)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFindMachine(t *testing.T) {
	for name, want := range map[string]string{
		"1": "dnode 1", "A": "dnode 1", "a.example.com": "dnode 1", "10.0.0.9:6030": "dnode 2", "10.0.0.9:6042": "the arbitrator",
		"10.0.0.9": "2 members run on", "10": "this cluster has no machine", "": "this cluster has no machine",
	} {
		d, err := FindMachine(healthySafetyInput().View, name)
		got := meta.MachineName(d.ID)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

// Either host may stop alone, but not a site that holds both.
func TestCheckSafetyOfSite(t *testing.T) {
	for secondSite, want := range map[string]string{"b": "", "a": "database d has most of its replicas there"} {
		q := healthySafetyInput()
		q.Dnodes[0].Labels.Site, q.Dnodes[1].Labels.Site = "a", secondSite
		q.Dnodes = append(q.Dnodes, meta.Dnode{ID: 3, UUID: id.UUID{4}, Labels: meta.Labels{Site: "b"}})
		reports := core.HealthReports{{1}: {Groups: map[id.Group]core.GroupHealth{2: q.lead}}, {2}: {Groups: map[id.Group]core.GroupHealth{2: q.follow}}}
		v := CheckSafety(q.View, true, reports, Target{Site: "a"}, 0)
		if got, _, _ := strings.Cut(strings.Join(v.Reasons, ";"), ":"); got != want || v.Leads != 1 {
			t.Errorf("dnode 2 in site %s: got %+v, want one leader and reason %q", secondSite, v, want)
		}
	}
}

// A host may be switched off only if clients can reach one of the others.
func TestClosedClientPort(t *testing.T) {
	a, b, third := id.UUID{1}, id.UUID{2}, id.UUID{4}
	type closed map[id.UUID][]id.UUID // by reporting host
	for _, c := range []struct {
		name, machine string
		closed        closed
		learner       bool // the third host
		want          bool
	}{
		{"all are open", "1", closed{a: nil, b: nil}, false, false},
		{"the standby's", "1", closed{a: {b}, b: nil}, false, true},
		{"its own", "2", closed{a: {b}, b: nil}, false, false},
		{"both", "2", closed{a: {b}, b: {a}}, false, true},
		{"both, and the arbitrator stops", "arbitrator", closed{a: {b}, b: {a}}, false, false},
		{"a third host is open", "1", closed{a: {b}, b: nil, third: {b}}, false, false},
		{"only a learner is open", "1", closed{a: {b}, b: nil, third: {b}}, true, true},
		{"closed for only one host", "1", closed{a: {b}, b: nil, third: nil}, true, false},
	} {
		q := healthySafetyInput()
		q.Dnodes = append(q.Dnodes, meta.Dnode{ID: 3, UUID: third, Learner: c.learner})
		reports := core.HealthReports{}
		for from, hosts := range c.closed {
			report := core.HealthReport{HostHealth: core.HostHealth{ClosedPorts: map[id.UUID]string{}}, Routine: true}
			report.Groups = map[id.UUID]map[id.Group]core.GroupHealth{a: {2: q.lead}, b: {2: q.follow}}[from]
			for _, u := range hosts {
				report.ClosedPorts[u] = "x:6041"
			}
			reports[from] = report
		}
		target, err := FindTarget(q.View, c.machine, "")
		if err != nil {
			t.Fatal(err)
		}
		v := CheckSafety(q.View, true, reports, target, 0)
		if got := strings.Contains(v.Risk, "client port x:6041"); got != c.want || v.Safe() == c.want || (len(v.Stops) > 0) != c.want {
			t.Errorf("%s: got %+v", c.name, v)
		}
	}
}

// While a site is dead, the follower in the other one counts as behind. Waiting for it would never end.
func TestDeadSiteIsNamed(t *testing.T) {
	q := healthySafetyInput()
	q.Dnodes[0].Labels.Site, q.Dnodes[1].Labels.Site = "b", "b"
	for _, n := range []id.Host{4, 5} {
		m := core.Member{Replica: id.Replica(n), UUID: id.UUID{byte(n)}}
		q.Dnodes = append(q.Dnodes, meta.Dnode{ID: n, UUID: m.UUID, Labels: meta.Labels{Site: "a"}})
		q.Groups[0].Members = append(q.Groups[0].Members, meta.Member{Replica: m.Replica, Dnode: n, UUID: m.UUID})
		q.lead.Members = append(q.lead.Members, core.MemberStatus{Member: m})
	}
	q.Databases[0].Options.Replica, q.lead.Arbitrator = 4, core.ArbitratorEngaged
	reports := core.HealthReports{{1}: {Groups: map[id.Group]core.GroupHealth{2: q.lead}}, {2}: {Groups: map[id.Group]core.GroupHealth{2: q.follow}}}
	expect := func(want string, machines ...string) {
		t.Helper()
		for _, name := range machines {
			machine, _ := FindMachine(q.View, name)
			got := CheckSafety(q.View, true, reports, Target{Machine: machine}, 0).Reasons
			if len(got) != 1 || !strings.HasPrefix(got[0], want) {
				t.Errorf("without %s: got %q, want only %q", name, got, want)
			}
		}
	}

	expect("site a (dnode 4, dnode 5) is unreachable", "1", "2", "arbitrator")
	reports[id.UUID{4}] = core.HealthReport{}
	expect("dnode 5 is unreachable", "1", "arbitrator")
}
