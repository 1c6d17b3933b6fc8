package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// twoSites is like healthy, with dnode 1 in the primary site a, dnode 2 in site b, and a learner
// that does not reach the arbitrator.
func twoSites() *Overview {
	o := healthy()
	for i, site := range []string{"a", "b", "c"} {
		o.View.Dnodes = append(o.View.Dnodes, meta.Dnode{ID: id.Host(i + 1), UUID: id.UUID{byte(i + 1)}, Labels: meta.Labels{Site: site}, Learner: site == "c"})
	}
	o.View.Arbitrator.UUID = id.UUID{9}
	o.Dnodes = append(o.Dnodes, DnodeRow{ID: 3, EndPoint: "c:6030", Status: DnodeReady, Learner: true})
	o.View.Placement.Primary = "a"
	o.View.Databases = []meta.Database{{Name: "plant", Options: meta.Options{Replica: 2}}}
	return o
}

func TestSiteFindings(t *testing.T) {
	for _, c := range []struct {
		name   string
		mutate func(*Overview)
		want   string // the code and object of each finding, in order
		action string // a substring of the last finding's remedy
	}{
		{"healthy", func(*Overview) {}, "", ""},
		{"uneven", func(o *Overview) { o.Groups[0].Uneven = true }, "SITE_UNSAFE database plant", "SHOW TRANSACTIONS"},
		{"odd", func(o *Overview) { o.Groups[0].Uneven, o.View.Databases[0].Options.Replica = true, 3 }, "SITE_UNSAFE database plant", "REPLICA 2"},
		{"unlabeled", func(o *Overview) {
			o.Groups[0].Uneven, o.View.Dnodes[2] = true, meta.Dnode{ID: 3, UUID: id.UUID{3}}
		}, "SITE_UNSAFE dnode 3, SITE_UNSAFE database plant", "ALTER DNODE 3 LABELS"},
		{"third site", func(o *Overview) { o.View.Dnodes[2].Learner = false }, "SITE_UNSAFE cluster", "mistyped"},
		{"no arbitrator", func(o *Overview) { o.View.Arbitrator, o.Arbitrator = meta.Arbitrator{}, nil }, "NO_FAILOVER cluster, SITE_UNSAFE cluster", "third location"},
		{"outside", func(o *Overview) { o.View.Placement.Primary = "b" }, "MASTERS_OUTSIDE site b", "PRIMARY SITE"},
		{"outside, site drained", func(o *Overview) { o.View.Placement.Primary, o.View.Drain.Site = "b", "b" }, "", ""},
		{"outside, host drained", func(o *Overview) { o.View.Placement.Primary, o.View.Drain.Dnode = "b", 2 }, "", ""},
		{"outside, learner drained", func(o *Overview) { o.View.Placement.Primary, o.View.Drain.Dnode = "b", 3 }, "MASTERS_OUTSIDE site b", ""},
		{"outside, switching", func(o *Overview) { o.View.Placement.Primary, o.View.Switchover.Moving = "b", true }, "", ""},
		{"blocked", func(o *Overview) {
			o.otherDies()
			o.Groups[0].Blocked = true
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, ASYNC metadata, WRITES_BLOCKED database plant", "DEGRADE DEFAULT"},
		{"an offline learner is no remedy", func(o *Overview) {
			o.otherDies()
			o.Dnodes[2].Status = DnodeOffline
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, SPARE_UNAVAILABLE dnode 3, ASYNC metadata, ASYNC database plant", "bring back dnode 2 (b:6030);"},
		{"learner offline for long", func(o *Overview) {
			o.Dnodes[2].Status, o.Dnodes[2].Cause = DnodeOffline, plan.RemovalBlocked
		}, "SPARE_UNAVAILABLE dnode 3", "start tnode"},
		{"abandoned and started again", func(o *Overview) { o.Dnodes[1].Abandoned, o.Dnodes[1].Stale = true, true }, "STALE_DIRECTORY dnode 2", "has abandoned dnode 2"},
		{"abandoned", func(o *Overview) {
			o.Dnodes[1].Abandoned, o.Dnodes[1].Status, o.Groups[0].Missing = true, DnodeOffline, 1
		}, "HOST_OFFLINE dnode 2, ASYNC database plant", "tnode join --replace"},
		{"faulty learner", func(o *Overview) { o.Groups[0].Learners = []MemberRow{{Dnode: 3, Fault: "x"}} }, "FAULTY vgroup 2 on dnode 3", ""},
	} {
		o := twoSites()
		c.mutate(o)
		var got []string
		var action string
		for _, f := range o.Findings() {
			got, action = append(got, fmt.Sprintf("%s %s", f.Code, f.Object)), f.Action
		}
		if strings.Join(got, ", ") != c.want || !strings.Contains(action, c.action) {
			t.Errorf("%s: got %q with remedy %q, want %q with %q", c.name, got, action, c.want, c.action)
		}
	}
}

func TestReplication(t *testing.T) {
	recovering := func(done uint64) func(*Overview) {
		return func(o *Overview) {
			o.Groups[0].Mode, o.Groups[0].Members[1].Snapshot = consensus.ModeSyncRecover, SnapshotProgress{done, 100}
		}
	}
	for _, c := range []struct {
		name   string
		mutate func(*Overview)
		want   string // mode, progress, and slowest group
	}{
		{"healthy", func(*Overview) {}, "sync 1 0"},
		{"half a snapshot", recovering(50), "sync-recover 0.75 2"},
		{"a snapshot exceeds its estimate", recovering(120), "sync-recover 0.995 2"},
		{"only the metadata is behind", func(o *Overview) { o.Metadata.Mode = consensus.ModeAsync }, "async 0.5 1"},
		{"site b is lost", func(o *Overview) {
			o.otherDies()
			o.Groups[0].Lag = 7
		}, "async 0 2"},
		{"all replicas in site a", func(o *Overview) {
			o.View.Dnodes[1].Labels.Site, o.View.Dnodes[2].Learner = "a", false
			o.groups(func(g *GroupRow) { g.Uneven = true })
		}, "async 0 1"},
		{"no master", (*Overview).noMaster, "unknown 0 1"},
	} {
		o := twoSites()
		c.mutate(o)
		r := o.Replication()
		if got := fmt.Sprintf("%v %v %d", r.Mode, r.Progress, r.Slowest); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLossOfSite(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*pairState)
		want   string // what the loss of each site stops
	}{
		{"healthy", func(*pairState) {}, "[] []"},
		{"site b lags", (*pairState).lags, "[database d] []"},
		{"site b is lost", (*pairState).dies, "[metadata database d the service address] []"},
		{"no master", func(p *pairState) { p.a.Groups[1].Role = consensus.RoleUnsynced }, "[database d] [database d]"},
	} {
		p := healthyPair()
		p.Dnodes[0].Labels.Site, p.Dnodes[1].Labels.Site = "a", "b"
		c.change(p)
		sites := p.overview().Sites()
		if got := fmt.Sprint(sites[0].Stops, sites[1].Stops); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// pairInSites returns a pair with a in the primary site a, and b in site b.
func pairInSites() *pairState {
	p := healthyPair()
	p.Dnodes[0].Labels.Site, p.Dnodes[1].Labels.Site, p.Placement.Primary = "a", "b", "a"
	return p
}

func TestSwitchoverChecks(t *testing.T) {
	for _, c := range []struct {
		to     string
		change func(*pairState)
		want   string
	}{
		{"b", func(*pairState) {}, ""},
		{"c", func(*pairState) {}, "the sites are a, b"},
		{"b", func(p *pairState) { p.Drain.Site = "a" }, ""},
		{"b", func(p *pairState) { p.Drain.Site = "b" }, "it is drained: run tnode undrain --site b"},
		{"b", func(p *pairState) { p.Placement.Rules = []meta.Rule{{Role: meta.Voter}} }, "a rule makes dnode 1 in site a a voter: see tnode placement show"},
		{"b", func(p *pairState) { p.Switchover = meta.Switchover{Number: 9, To: "a", Moving: true} }, "switchover 9 to site a has not ended"},
		{"b", (*pairState).dies, "dnode 2 (10.0.0.9:6030) is offline; group 2 is in mode async: see tnode status"},
	} {
		p := pairInSites()
		c.change(p)
		var problems []string
		for _, check := range p.overview().SwitchoverChecks(c.to, Verdict{}) {
			problems = append(problems, check.Problems...)
		}
		if got := strings.Join(problems, "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestSitesInTheStatus(t *testing.T) {
	for _, c := range []struct {
		name      string
		change    func(*pairState)
		sites     string
		switchOff string // the title
	}{
		{"healthy", func(*pairState) {}, "a primary may-fail; b may-fail", "Any one machine or site"},
		{"b dies", (*pairState).dies, "a primary; b offline may-fail", "Nothing"},
		{"site b is drained", func(p *pairState) { p.Drain = meta.Drain{Site: "b", Since: time.Now()} }, "a primary may-fail; b may-fail drained", "Maintenance in progress"},
	} {
		p := pairInSites()
		c.change(p)
		o := p.overview()
		var sites []string
		for _, s := range o.ReplicationMode("root").Sites {
			text := s.Name
			for i, holds := range []bool{s.Primary, s.Offline, s.MayFail, !s.DrainedSince.IsZero()} {
				if holds {
					text += []string{" primary", " offline", " may-fail", " drained"}[i]
				}
			}
			sites = append(sites, text)
		}
		title := o.Health(o.Verdicts(), nil, Trend{}, nil).SwitchOff.Title
		if got := strings.Join(sites, "; "); got != c.sites || title != c.switchOff {
			t.Errorf("%s: got %q and %q, want %q and %q", c.name, got, title, c.sites, c.switchOff)
		}
	}
}

func TestFindSite(t *testing.T) {
	v := pairInSites().View
	if target, err := FindTarget(v, "1", "B"); err != nil || target.Site != "b" {
		t.Errorf("got %+v, %v, want site b", target, err)
	}
	if target, err := FindTarget(v, "1", ""); err != nil || target.Machine.ID != 1 {
		t.Errorf("got %+v, %v, want dnode 1", target, err)
	}
	if _, err := FindTarget(v, "1", "c"); err == nil {
		t.Error("found a site that does not exist")
	}
}

func TestLearnerProgress(t *testing.T) {
	o := twoSites()
	o.Metadata.Learners = []MemberRow{{Dnode: 3, Role: consensus.RoleSlave}}
	o.Groups[0].Learners = []MemberRow{{Dnode: 3, Role: consensus.RoleUnsynced}, {Dnode: 4, Role: consensus.RoleSlave}}
	if upToDate, groups := o.LearnerProgress(3); upToDate != 1 || groups != 2 {
		t.Errorf("got %d of %d, want 1 of 2", upToDate, groups)
	}
}
