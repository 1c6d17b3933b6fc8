package status

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// pairState is what the hosts of a pair report. Host a leads the metadata and database d.
type pairState struct {
	*meta.View
	a, b    plan.Report
	age     time.Duration // of b's report
	offline bool          // b is not connected
	trend   Trend
}

var uuidA, uuidB, uuidW = id.UUID{1}, id.UUID{2}, id.UUID{3}

func healthyPair() *pairState {
	q := healthySafetyInput()
	q.Groups = slices.Insert(q.Groups, 0, meta.Group{ID: id.Mnode, State: meta.Formed, Members: slices.Clone(q.Groups[0].Members)})
	q.lead.Mode = core.ModeSync
	report := func(d meta.Dnode, s core.Status) plan.Report {
		passed := core.LinkHealth{Result: core.ProbePassed}
		r := plan.Report{Dnode: d.ID, UUID: d.UUID, Arbitrator: uuidW}
		r.Health = core.HostHealth{ServiceAddress: "10.0.0.50", Links: map[id.UUID]core.LinkHealth{uuidA: passed, uuidB: passed, uuidW: passed}}
		for _, g := range q.Groups {
			s.Group, s.Formed = g.ID, true
			s.Members = slices.Clone(s.Members)
			r.Groups = append(r.Groups, plan.GroupReport{Status: s})
		}
		return r
	}
	return &pairState{View: q.View, a: report(q.Dnodes[0], q.lead.Status), b: report(q.Dnodes[1], q.follow.Status)}
}

// overview returns the Overview of host a.
func (p *pairState) overview() Overview {
	in := Inputs{
		View: p.View, Interval: time.Second, Self: 1, Directory: uuidA, Master: 1, ArbitratorAge: -1,
		Reports:     map[id.Host]mnode.RelayedReport{2: {Report: p.b, Ago: p.age}},
		OwnReport:   func() plan.Report { return p.a },
		LocalStatus: func(g id.Group) (core.Status, bool) { r, ok := p.a.Group(g); return r.Status, ok },
		Stale:       func(id.UUID) bool { return false },
		Gone:        func(id.UUID, time.Time) string { return "" },
		Probed:      func(meta.Dnode) plan.Unready { return plan.Unready{} },
	}
	if !p.offline {
		in.Links = []peer.Link{{Remote: peer.Remote{UUID: uuidB}, State: peer.LinkUp}}
	}
	return Build(&in)
}

// lags makes b lack a minute of database d.
func (p *pairState) lags() {
	g := &p.a.Groups[1]
	g.Mode, g.Arbitrator = core.ModeSyncRecover, core.ArbitratorEngaged
	g.OneCopyAge = time.Minute
	g.Members[1].Role = core.RoleUnsynced
}

func (p *pairState) dies() {
	p.lags()
	p.offline, p.age = true, time.Minute
	p.a.Groups[1].Mode = core.ModeAsync
}

// unreported sets the age of database d, and removes it from the reports.
func (p *pairState) unreported(age time.Duration) {
	p.Groups[1].Founders = []meta.Member{{Created: time.Time{}.Add(-age)}}
	p.a.Groups, p.b.Groups = p.a.Groups[:1], p.b.Groups[:1]
}

// oneVoter leaves a as the only member of the group with index i.
func (p *pairState) oneVoter(i int) {
	p.Groups[i].Members = p.Groups[i].Members[:1]
	p.a.Groups[i].Members = p.a.Groups[i].Members[:1]
}

// TestHealth derives the three answers, the verdicts and the findings from one table of states.
func TestHealth(t *testing.T) {
	failed := core.LinkHealth{Result: core.ProbeFailed}
	var out strings.Builder
	for _, c := range []struct {
		name    string
		change  func(*pairState)
		mayStop string
		warning alarm.Code // the first
	}{
		{"healthy", func(*pairState) {}, "dnode 1, dnode 2, arbitrator", ""},
		{"b is drained", func(p *pairState) { p.Drain.Dnode = 2 }, "dnode 2", ""},
		{"a is drained, and b dies", func(p *pairState) { p.Drain.Dnode = 1; p.dies() }, "", alarm.HostOffline},
		{"b dies", (*pairState).dies, "", alarm.HostOffline},
		{"b is connected, but sends no reports", func(p *pairState) { p.age = time.Minute }, "dnode 2", alarm.NoFailover},
		{"b leads, and sends no reports", func(p *pairState) {
			a, b := &p.a.Groups[1], &p.b.Groups[1]
			a.Role, a.Leader = core.RoleSlave, uuidB
			b.Role, b.Mode = core.RoleMaster, core.ModeSync
			p.age, p.a.Health.Links[uuidB] = time.Minute, failed
		}, "", alarm.NoFailover},
		{"a new vgroup is not in the reports yet", func(p *pairState) { p.unreported(time.Second) }, "", ""},
		{"an old vgroup is not in the reports", func(p *pairState) { p.unreported(time.Minute) }, "", alarm.NoMaster},
		{"a vgroup from the future is not in the reports", func(p *pairState) { p.unreported(-time.Hour) }, "", alarm.NoMaster},
		{"b gains", func(p *pairState) { p.lags(); p.trend = Trend{Known: true, Remaining: 90 * time.Second} }, "dnode 2", alarm.Async},
		{"b does not apply", func(p *pairState) { p.b.Groups[1].Behind = true }, "dnode 2", alarm.NoFailover},
		{"large frames are lost under load", func(p *pairState) {
			p.lags()
			p.a.Health.Links[uuidB], p.trend.Known = failed, true
		}, "dnode 2", alarm.Async},
		{"large frames are lost while idle", func(p *pairState) { p.a.Health.Links[uuidB] = failed }, "dnode 1, dnode 2", alarm.NoFailover},
		{"b cannot take the address", func(p *pairState) { p.b.Health.AddressProblem = "eth1 is down" }, "dnode 2, arbitrator", alarm.NoFailover},
		{"b has no serviceAddress", func(p *pairState) { p.b.Health.ServiceAddress = "" }, "dnode 2, arbitrator", alarm.NoFailover},
		{"both leases are too short", func(p *pairState) {
			p.a.Health.LeaseProblem, p.b.Health.LeaseProblem = "too short", "too short"
		}, "arbitrator", alarm.NoFailover},
		{"the arbitrator keeps pausing", func(p *pairState) {
			p.b.Health.Links[uuidW] = core.LinkHealth{Result: core.ProbePassed, Stalls: true}
		}, "dnode 1, dnode 2, arbitrator", alarm.ArbitratorSlow},
		{"b has diverged", func(p *pairState) { p.a.Health.Diverged = uuidB }, "", alarm.HostOffline},
		{"b does not reach the arbitrator", func(p *pairState) { p.b.Health.Links[uuidW] = failed }, "dnode 2, arbitrator", alarm.ArbitratorUnreachable},
		{"the arbitrator's disk hangs", func(p *pairState) {
			p.a.Health.Links[uuidW], p.b.Health.Links[uuidW] = failed, failed
		}, "arbitrator", alarm.ArbitratorUnreachable},
		{"the arbitrator is slow", func(p *pairState) {
			p.a.Health.Links[uuidW] = core.LinkHealth{Result: core.ProbePassed, SyncTime: time.Second}
		}, "dnode 1, dnode 2, arbitrator", alarm.ArbitratorSlow},
		{"the arbitrator is far from b", func(p *pairState) {
			p.b.Health.Links[uuidW] = core.LinkHealth{Result: core.ProbePassed, TooFar: true}
		}, "dnode 2, arbitrator", alarm.ArbitratorSlow},
		{"the arbitrator refuses a group", func(p *pairState) { p.a.Groups[1].Refusal = peer.Tainted }, "arbitrator", alarm.ArbitratorNotEnrolled},
		{"a move is planned", func(p *pairState) { p.Groups[1].Move.Number = 7 }, "", ""},
		{"a missing master outranks rejected writes", func(p *pairState) {
			p.a.Groups[0].Role, p.a.Groups[1].Blocked = core.RoleUnsynced, true
		}, "", alarm.NoMaster},
		{"DEGRADE", func(p *pairState) { p.Databases[0].DegradeAfter = time.Hour }, "arbitrator", ""},
		{"REPLICA 1", func(p *pairState) { p.oneVoter(1); p.Databases[0].Options.Replica = 1 }, "dnode 2, arbitrator", ""},
		{"the second replica is being added", func(p *pairState) {
			p.oneVoter(1)
			p.Groups[1].Members = append(p.Groups[1].Members, meta.Member{Replica: 2, Dnode: 2, UUID: uuidB, Joining: true})
		}, "arbitrator", alarm.NoFailover},
		{"the metadata has one replica", func(p *pairState) { p.oneVoter(0) }, "dnode 2, arbitrator", alarm.NoFailover},
	} {
		p := healthyPair()
		c.change(p)
		o := p.overview()
		h := o.Health(o.Verdicts(), nil, p.trend, nil)
		var first alarm.Finding
		if i := slices.IndexFunc(o.Findings(), func(f alarm.Finding) bool { return f.Code.Level() >= alarm.Warning }); i >= 0 {
			first = o.Findings()[i]
		}
		if got := strings.Join(h.MayStop, ", "); got != c.mayStop || first.Code != c.warning {
			t.Errorf("%s: may stop %q, warning %q; want %q and %q", c.name, got, first.Code, c.mayStop, c.warning)
		}
		fmt.Fprintf(&out, "# %s\n%q\n%q\n%q\n", c.name, h.Serving, h.Data, h.SwitchOff)
		fmt.Fprintf(&out, "safe 1: %q\n", o.Verdicts()[0].Reasons)
		fmt.Fprintf(&out, "warning: {%q %q %q %q %q}\n\n", first.Code, first.Object, first.Description, first.Action, first.Title)
	}
	golden.Check(t, "health.golden", []byte(out.String()))
}

// Some alarms concern a pair that is in sync and passes all probes.
func TestAlarmsChangeTheAnswers(t *testing.T) {
	const all = "dnode 1, dnode 2, arbitrator"
	for _, c := range []struct {
		code              alarm.Code
		object, mayStop   string
		inData, inMayFail bool // the answer names the alarm
	}{
		{alarm.ReplicasDiffer, "vgroup 2", "arbitrator", true, true},
		{alarm.TwoClusters, "c:6030", "arbitrator", true, true},
		{alarm.VolatileStorage, "dnode 2", "dnode 1, arbitrator", true, true},
		{alarm.VolatileStorage, "arbitrator", "dnode 1, dnode 2", true, true},
		{alarm.CertificateBroken, "dnode 1", "dnode 2, arbitrator", false, true},
		{alarm.DropHidNewerRows, "database d", all, true, false},
		{alarm.NoFailover, "cluster", all, false, true},
		{alarm.BackupOverdue, "cluster", all, false, false},
	} {
		o := healthyPair().overview()
		alarms := []alarm.Alarm{{Finding: alarm.Finding{Code: c.code, Object: c.object}}}
		h := o.Health(o.Verdicts(), alarms, Trend{}, nil)
		names := func(a client.Answer) bool {
			return a.Level != client.LevelOK && strings.Contains(a.Text, string(c.code))
		}
		if strings.Join(h.MayStop, ", ") != c.mayStop || names(h.Data) != c.inData || names(h.SwitchOff) != c.inMayFail {
			t.Errorf("%+v: got %+v", c, h)
		}
		o.View.Dnodes[1].Labels.Site = "b"
		if got := (Verdict{Site: "b"}).WithAlarms(o.View, alarms); got.Safe() != strings.Contains(c.mayStop, "dnode 2") {
			t.Errorf("%+v: the site of dnode 2 has the reasons %q", c, got.Reasons)
		}
	}
}

// Stalls that are too short for DISK_HUNG must still end the OK within the 30 s of the promise.
func TestRecurringStallsWarn(t *testing.T) {
	var board alarm.Board
	for second := range 30 {
		p := healthyPair()
		if second%8 < 2 {
			p.b.Findings, p.b.Health.Unfit = []alarm.Finding{{Code: alarm.DiskHung}}, "has a hung disk"
		}
		board.Step(time.Unix(int64(second), 0), p.overview().Findings())
	}
	if got := board.Raised(); len(got) != 1 || got[0].Code != alarm.NoFailover {
		t.Errorf("got %v, want NO_FAILOVER", got)
	}
}

func TestCatchUp(t *testing.T) {
	for _, c := range []struct {
		name                                 string
		entriesPerS, bytesPerS, snapshotPerS int // the change of the remaining work
		want                                 Trend
	}{
		{"gains", -10, 0, 0, Trend{Known: true, Remaining: 80 * time.Second}},
		{"receives large entries while small ones are added", 10, -25, 0, Trend{Known: true, Remaining: 20 * time.Second}},
		{"stands still", 0, 0, 0, Trend{Known: true}},
		{"falls behind", 10, 0, 0, Trend{Known: true}},
		{"receives a snapshot while the log grows", 10, 0, -20, Trend{Known: true, Remaining: 30 * time.Second}},
	} {
		var catchUp CatchUp
		var got Trend
		for second := range 21 {
			g := GroupRow{OneCopyAge: time.Minute, Lag: id.Index(1000 + second*c.entriesPerS), OneCopyBytes: uint64(1000 + second*c.bytesPerS)}
			if c.snapshotPerS != 0 {
				g.Members = []MemberRow{{Snapshot: SnapshotProgress{Done: uint64(-second * c.snapshotPerS), Bytes: 1000}}}
			}
			got = catchUp.Step(time.Unix(int64(second), 0), Overview{Groups: []GroupRow{g}})
		}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

// A replica that has just returned has had no time to gain.
func TestTrendBeginsWhenReplicaReturns(t *testing.T) {
	const returnsAt = 20
	var catchUp CatchUp
	for second := range returnsAt + 10 {
		g := GroupRow{OneCopyAge: time.Minute, Lag: id.Index(1 + second), Members: []MemberRow{{Role: consensus.RoleOffline}}}
		if second >= returnsAt {
			g.Members[0].Role = consensus.RoleUnsynced
		}
		got := catchUp.Step(time.Unix(int64(second), 0), Overview{Groups: []GroupRow{g}})
		if want := second >= returnsAt+8; second >= returnsAt && got.Known != want {
			t.Errorf("%d s after the return, the trend is %+v", second-returnsAt, got)
		}

		// The status combines the trend of the last check with newer reports.
		returned := healthy()
		returned.Groups[0].Mode = consensus.ModeSyncRecover
		if answer := returned.dataSafety(nil, got, nil); second < returnsAt && answer.Cause != "catching_up" {
			t.Errorf("with the trend of the absence, the answer is %+v", answer)
		}
	}
}

// The estimate for a replacement host includes the vgroups that wait for their snapshot, and needs no writes.
func TestTimeToFillReplacement(t *testing.T) {
	p := healthyPair()
	waiting := p.Groups[1]
	waiting.ID++
	p.Groups = append(p.Groups, waiting)
	p.a.Groups = append(p.a.Groups, p.a.Groups[1])
	p.a.Groups[2].Group = waiting.ID
	p.b.Groups = p.b.Groups[:1]
	replacement := meta.Member{Replica: 9, Dnode: 2, UUID: uuidB, Joining: true}
	for i := 1; i <= 2; i++ {
		p.Groups[i].Members = append(slices.Clone(p.Groups[i].Members), replacement)
		p.a.Groups[i].Mode, p.a.Groups[i].Bytes = core.ModeAsync, 1000
	}
	var catchUp CatchUp
	var trend Trend
	for second := range 21 {
		p.a.Groups[1].Members = []core.MemberStatus{{Member: core.Member{Replica: 9}, CopyBytes: 1000, CopyDone: uint64(20 * second)}}
		trend = catchUp.Step(time.Unix(int64(second), 0), p.overview())
	}
	const want = "needs about 1 min 20 s" // 1,600 bytes at 20 per second
	if got := p.overview().dataSafety(nil, trend, nil).Text; !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}

func TestCondition(t *testing.T) {
	finding := func(code alarm.Code) DnodeRow {
		return DnodeRow{ID: 2, Status: DnodeReady, Findings: []alarm.Finding{{Code: code}}}
	}
	o := healthy()
	o.View.Drain.Dnode = 3
	o.Dnodes[0].ReachesArbitrator, o.Dnodes[1].ReachesArbitrator = false, false
	o.Groups[0].Mode, o.Groups[0].Members[0].Role = consensus.ModeSyncRecover, consensus.RoleUnsynced
	for want, d := range map[string]DnodeRow{
		"ok ready":                    {ID: 2, Status: DnodeReady},
		"notice not in use":           {Unready: plan.Unready{Cause: plan.NotInUse}},
		"notice drained":              {ID: 3, Status: DnodeReady},
		"critical offline, drained":   {ID: 3},
		"critical offline":            {ID: 2},
		"warning dropping":            {ID: 2, Status: DnodeDropping},
		"warning disk full":           finding(alarm.DiskFull),
		"warning disk not responding": finding(alarm.DiskHung),
		"warning disk damaged":        finding(alarm.DiskDamaged),
		"warning not responding":      {Status: DnodeReady},
		"warning older version":       {ID: 2, Status: DnodeReady, Unready: plan.Unready{Cause: plan.OutdatedBinary}},
		"warning catching up":         {ID: 1, Status: DnodeReady},
	} {
		if c := o.Condition(d); fmt.Sprint(c.Level, " ", c.Title) != want {
			t.Errorf("got %+v, want %s", c, want)
		}
	}
}

func TestServingAndDataSafety(t *testing.T) {
	spare := func(s DnodeStatus) func(*Overview) {
		return func(o *Overview) { o.Arbitrators = []ArbitratorRow{{Role: roleSpare, Status: s}} }
	}
	for _, c := range []struct {
		name          string
		change        func(*Overview)
		pipe          string // its status
		serving, data string // the causes
	}{
		{"a ready spare", spare(DnodeReady), "RUNNING", "", ""},
		{"an offline spare", spare(DnodeOffline), "RUNNING", "machine_impaired", ""},
		{"an unused spare", func(o *Overview) { spare(DnodeOffline)(o); o.View.Groups = nil }, "RUNNING", "", ""},
		{"a paused pipe", func(*Overview) {}, "PAUSED", "", "pipe_halted"},
		{"a replica is not ready", func(o *Overview) { o.Alive = 2 }, "RUNNING", "replica_not_ready", ""},
		{"DEGRADE", func(o *Overview) { o.Groups[0].Blocked = true }, "RUNNING", "writes_rejected", ""},
		{"no master", (*Overview).noMaster, "RUNNING", "no_master", "no_master"},
		{"one copy for a moment", func(o *Overview) { o.Groups[0].OneCopyAge = time.Second - 1 }, "RUNNING", "", ""},
		{"one copy for a second", func(o *Overview) { o.Groups[0].OneCopyAge = time.Second }, "RUNNING", "", "catching_up"},
	} {
		o := healthy()
		c.change(o)
		var pipe client.Pipe
		pipe.Status = c.pipe
		h := o.Health(nil, nil, Trend{}, []client.Pipe{pipe})
		serves := c.serving != "no_master" && c.serving != "writes_rejected"
		if h.Serving.Cause != c.serving || h.Data.Cause != c.data || o.Serves() != serves {
			t.Errorf("%s: got %+v and %+v, serves: %t, want %q and %q", c.name, h.Serving, h.Data, o.Serves(), c.serving, c.data)
		}
	}
}

// A trend is known after a quarter of the window, and the lack of one after three quarters.
func TestWhenATrendIsKnown(t *testing.T) {
	for _, c := range []struct {
		elapsed time.Duration
		lag     id.Index // down from 100
		seconds float64
	}{
		{trendWindow/4 - 1, 50, 0},
		{trendWindow / 4, 50, 2.5},
		{trendWindow / 4, 1, 1}, // rounded up
		{trendWindow*3/4 - 1, 100, 0},
		{trendWindow * 3 / 4, 100, math.Inf(1)},
		{trendWindow, 50, 10},
		{trendWindow + 1, 50, 0},
		{trendWindow / 2, 0, 0},
	} {
		var catchUp CatchUp
		step := func(at time.Duration, lag id.Index) Trend {
			return catchUp.Step(time.Time{}.Add(at), Overview{Groups: []GroupRow{{OneCopyAge: time.Minute, Lag: lag}}})
		}
		step(0, 100)
		if got := step(c.elapsed, c.lag).Seconds(); got != c.seconds {
			t.Errorf("a lag of %d after %v: got %v s, want %v s", c.lag, c.elapsed, got, c.seconds)
		}
	}
}
