package plan

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// newSites returns a settled cluster with one host for each letter of sites, and a database d.
func newSites(t *testing.T, sites string, replica int) *testCluster {
	w := newTestCluster(t, true)
	w.hosts[1].labels.Site = sites[:1]
	for _, site := range sites[1:] {
		w.joinSite(string(site))
		w.settle(nil)
	}
	w.createNow("d", replica)
	w.settle(nil)
	return w
}

func (w *testCluster) joinSite(site string) {
	n := w.v.NextDnode
	at := fmt.Sprintf("h%d:6030", n)
	w.commit(command.CreateDnode{EndPoint: at})
	w.addHost(n, id.UUID{byte(n), 0x51}, at)
	w.hosts[n].labels.Site = site
}

// createNow creates a database on the hosts that are available.
func (w *testCluster) createNow(name string, replica int) {
	o := meta.DefaultOptions()
	o.Replica = replica
	w.reconcile()
	hosts, _ := w.facts.AvailableHosts(w.now, w.v)
	w.create(name, o, hosts)
}

// setSiteUp starts or stops all hosts of a site, and lets their reports expire.
func (w *testCluster) setSiteUp(site string, up bool) {
	for n, h := range w.hosts {
		if w.v.SiteOf(n) == site {
			h.up = up
		}
	}
	w.now = w.now.Add(2 * maxMissedReports * w.facts.Interval)
}

// layouts describes the Raft configuration of each group: the site of each voter, w for the
// arbitrator, and the site in upper case for a learner.
func (w *testCluster) layouts() (list []string) {
	for _, g := range w.v.Groups {
		var names []string
		for _, m := range w.rafts[g.ID].members {
			switch d, _ := w.v.DnodeOf(m.UUID); {
			case m.Witness:
				names = append(names, "w")
			case m.Learner:
				names = append(names, strings.ToUpper(d.Labels.Site))
			default:
				names = append(names, d.Labels.Site)
			}
		}
		slices.Sort(names)
		list = append(list, strings.Join(names, ""))
	}
	return list
}

func (w *testCluster) checkLayouts(want string) {
	w.t.Helper()
	w.settle(nil)
	_, tasks := Next(w.now, w.v, &w.facts)
	if got := strings.Join(w.layouts(), " "); got != want || len(tasks) > 0 {
		w.t.Fatalf("layouts are %q, want %q and no task:\n%s", got, want, w)
	}
}

func TestEachSiteHoldsHalfOfEveryGroup(t *testing.T) {
	for sites, mnode := range map[string]string{"ab": "abw", "aab": "abw", "abb": "abw", "aaab": "abw", "aabb": "aabbw", "aaabbb": "aabbw"} {
		t.Run(sites, func(t *testing.T) { newSites(t, sites, 2).checkLayouts(mnode + " abw abw") })
	}
}

func TestDatabaseIsSpreadWhenSiteReturns(t *testing.T) {
	w := newSites(t, "aabb", 4)
	w.commit(command.SetBalance{Switch: meta.BalanceOff})
	w.setSiteUp("b", false)
	w.createNow("late", 2)
	w.checkLayouts("aabbw aabbw aabbw aaw aaw")
	if !w.v.UnevenAcrossSites(w.v.Groups[3]) {
		t.Error("a group in one site is not reported as uneven")
	}
	w.setSiteUp("b", true)
	w.checkLayouts("aabbw aabbw aabbw abw abw")
}

// roundsKeepingSites runs n rounds, and fails if a group loses its last voter in site a or b.
func (w *testCluster) roundsKeepingSites(n int) {
	w.t.Helper()
	type groupSite struct {
		group id.Group
		site  string
	}
	copies := func() map[groupSite]bool {
		set := map[groupSite]bool{}
		for _, g := range w.v.Groups {
			if raft := w.rafts[g.ID]; raft != nil && g.State == meta.Formed {
				for _, m := range raft.members {
					if d, _ := w.v.DnodeOf(m.UUID); !m.Witness && !m.Learner {
						set[groupSite{g.ID, d.Labels.Site}] = true
					}
				}
			}
		}
		return set
	}
	for range n {
		before := copies()
		w.rounds(1, nil)
		after := copies()
		for c := range before {
			if !after[c] {
				w.t.Fatalf("group %d has lost its last voter in site %s:\n%s", c.group, c.site, w)
			}
		}
	}
}

// newWaitingDrop returns a cluster in which dnode 3 is being dropped, and waits for the offline dnode 4.
func newWaitingDrop(t *testing.T) *testCluster {
	w := newSites(t, "aabb", 2)
	w.hosts[4].up = false
	w.setSiteUp("a", true)
	w.commit(command.DropDnode{Dnode: 3})
	w.roundsKeepingSites(60)
	return w
}

func TestSiteKeepsItsLastCopy(t *testing.T) {
	t.Run("lower REPLICA", func(t *testing.T) {
		w := newSites(t, "aabb", 4)
		w.setSiteUp("b", false)
		w.commit(command.AlterReplica{Name: "d", Replica: 2})
		w.roundsKeepingSites(60)
		w.setSiteUp("b", true)
		w.roundsKeepingSites(60)
		w.checkLayouts("aabbw abw abw")
	})
	for want, c := range map[string]command.Command{
		"abw abw abw":    command.DropDnode{Dnode: 3},
		"Babw Babw Babw": command.SetRole{Dnode: 3, Role: meta.Learner},
	} {
		t.Run(fmt.Sprintf("%T while the other host is down", c), func(t *testing.T) {
			w := newSites(t, "aabb", 2)
			w.hosts[4].up = false
			w.setSiteUp("a", true)
			w.commit(c)
			w.roundsKeepingSites(60)
			w.setSiteUp("b", true)
			w.roundsKeepingSites(60)
			w.checkLayouts(want)
		})
	}
	t.Run("the departing host restarts", func(t *testing.T) {
		w := newWaitingDrop(t)
		w.setSiteUp("b", false)
		w.roundsKeepingSites(60)
		w.setSiteUp("b", true)
		w.checkLayouts("abw abw abw")
	})
	t.Run("the arbitrator is replaced during the wait", func(t *testing.T) {
		w := newSites(t, "aabb", 4)
		w.setSiteUp("b", false)
		w.commit(command.AlterReplica{Name: "d", Replica: 2})
		w.commit(command.SetArbitrator{EndPoint: w.v.Arbitrator.EndPoint, UUID: id.UUID{0xef}})
		// Raft has no quorum in this fixture without the old arbitrator, so ask the planner directly.
		g := w.v.Groups[1]
		p := &planner{now: w.now, view: w.v, facts: &w.facts}
		if want, _ := p.chooseVoters(g, GroupReport{}, w.v.Dnodes[0], 2); len(want) != 5 || len(p.actions) != 1 {
			t.Errorf("got voters %v and actions %v, want all data voters and a new witness", want, p.actions)
		}
	})
	t.Run("an offline voter is no replacement", func(t *testing.T) {
		w := newSites(t, "aabb", 2)
		w.hosts[2].up, w.hosts[4].up = false, false
		w.now = w.now.Add(2 * maxMissedReports * w.facts.Interval)
		w.commit(command.DropDnode{Dnode: 3})
		w.rounds(60, nil)
		if !slices.Contains(meta.HostsOf(w.v.Groups[0].DataMembers()), 3) {
			t.Errorf("the only current copy of the metadata in site b was removed:\n%s", w)
		}
	})
	for _, hosts := range [][]id.Host{{1, 3}, {2, 4}, {4, 2}, {1, 4}, {2, 3}, {1, 2}} {
		t.Run(fmt.Sprint("move to ", hosts), func(t *testing.T) {
			w := newSites(t, "aabb", 2)
			for _, g := range w.v.Vgroups("d") {
				w.commit(command.MoveGroup{Group: g.ID, Hosts: hosts})
			}
			w.roundsKeepingSites(60)
			w.checkLayouts("aabbw abw abw")
		})
	}
}

// After tnode recover, the arbitrator may have retired a group that the surviving metadata never had.
func TestNewGroupWithRetiredWitnessIsReplaced(t *testing.T) {
	w := newSites(t, "ab", 2)
	reused := w.v.NextGroup
	w.createNow("late", 2)
	w.facts.Retired[Enrollment{reused, 3, w.v.Arbitrator.UUID}] = true
	w.checkLayouts("abw abw abw abw abw")
	if _, exists := w.v.Group(reused); exists {
		t.Errorf("group %d was not replaced", reused)
	}
}

func TestUnlabeledHostGetsNoReplica(t *testing.T) {
	w := newSites(t, "ab", 2)
	w.joinSite("")
	w.createNow("late", 2)
	w.checkLayouts("abw abw abw abw abw")
}

func TestConfiguredLabelsAreAdoptedWhenTheyChange(t *testing.T) {
	w := newSites(t, "aab", 2)
	w.commit(command.SetLabels{Dnode: 2, Labels: meta.Labels{Site: "b"}})
	w.newMaster()
	w.checkLayouts("abw abw abw")
	if got := w.v.SiteOf(2); got != "b" {
		t.Errorf("site is %q after ALTER DNODE, want b", got)
	}
	w.hosts[2].labels.Rack = "7"
	w.checkLayouts("abw abw abw")
	if got := w.v.SiteOf(2); got != "a" {
		t.Errorf("site is %q after a change of the configuration, want a", got)
	}
}

func TestLabelsKeepVotersInThePrimarySite(t *testing.T) {
	for reason, role := range map[string]command.SetRole{
		"voter outside":      {Dnode: 2, Role: meta.Voter},
		"no host would have": {Dnode: 1, Role: meta.Follower},
	} {
		w := newSites(t, "aab", 2)
		w.commit(command.SetPrimarySite{Site: "a"})
		w.commit(role)
		got := formatResult(w.commit(command.SetLabels{Dnode: 2, Labels: meta.Labels{Site: "b"}}))
		if !strings.Contains(got, reason) || w.v.SiteOf(2) != "a" {
			t.Errorf("got %q, want a refusal with %q that changes nothing", got, reason)
		}
	}
}

func TestLearnerHosts(t *testing.T) {
	w := newSites(t, "aabb", 2)
	w.commit(command.SetPlacement{Placement: meta.Placement{Rules: []meta.Rule{{Site: "c", Role: meta.Learner}}}})
	w.joinSite("c")
	w.checkLayouts("Caabbw Cabw Cabw")
	w.commit(command.SetRole{Dnode: 4, Role: meta.Learner})
	w.checkLayouts("BCabw BCabw BCabw")
	w.commit(command.SetRole{Dnode: 4})
	w.commit(command.DropDnode{Dnode: 5})
	w.checkLayouts("aabbw abw abw")
}

func TestImpossiblePlacementChangesNothing(t *testing.T) {
	w := newSites(t, "aab", 2)
	rules := func(primary string, r ...meta.Rule) command.Command {
		return command.SetPlacement{Placement: meta.Placement{Primary: primary, Rules: r}}
	}
	w.commit(rules("", meta.Rule{Site: "c", Role: meta.Learner}))
	w.commit(command.SetDegrade{Database: "d", After: 1})
	w.createNow("single", 1)
	for reason, c := range map[string]command.Command{
		"no host that can vote":     rules("c"),
		"voter outside":             rules("a", meta.Rule{Dnode: 3, Role: meta.Voter}),
		"no host would have":        rules("a", meta.Rule{Site: "a", Role: meta.Follower}),
		"needs 2 that are not":      rules("", meta.Rule{Site: "a", Role: meta.Learner}),
		"needs 1 in site b":         command.SetRole{Dnode: 3, Role: meta.Learner},
		"and 0 would remain":        command.SetLabels{Dnode: 3, Labels: meta.Labels{Site: "c"}},
		"want voter, follower":      rules("", meta.Rule{Site: "a", Role: "leader"}),
		"needs a dnode, dc or rack": rules("", meta.Rule{Role: meta.Voter}),
		"lower-case":                rules("", meta.Rule{Site: "A", Role: meta.Voter}),
		"Dnode does not exist":      rules("", meta.Rule{Dnode: 9, Role: meta.Voter}),
		"at most 256":               rules("", make([]meta.Rule, 257)...),
		"no primary site":           command.BeginSwitchover{To: "b"},
		"DEGRADE DEFAULT first":     command.AlterReplica{Name: "d", Replica: 1},
		"REPLICA 2 first":           command.SetDegrade{Database: "single", After: 1},
	} {
		before := w.v.Clone()
		got := formatResult(w.commit(c))
		before.Index = w.v.Index
		if !strings.Contains(got, reason) || !reflect.DeepEqual(before, w.v) {
			t.Errorf("got %q, want a refusal with %q that changes nothing", got, reason)
		}
	}
}

// A switchover leaves the new site as the primary site only if all leaders are there (S5).
func TestSwitchoverEndsOrRollsBack(t *testing.T) {
	for _, c := range []struct {
		primary, failure string
		then             func(*testCluster)
	}{
		{"b", "", func(w *testCluster) { w.rafts[3].leader = w.hosts[2].uuid }},
		{"a", "timed out", func(w *testCluster) { w.now = w.now.Add(switchoverTimeout) }},
		{"a", "dnode 2 is offline", func(w *testCluster) { w.setSiteUp("b", false) }},
		{"a", "operator canceled", func(w *testCluster) { w.commit(command.Kill{Number: w.v.Switchover.Number}) }},
	} {
		w := newSites(t, "ab", 2)
		w.commit(command.SetPrimarySite{Site: "a"})
		w.commit(command.BeginSwitchover{To: "b"})
		w.rafts[1].leader, w.rafts[2].leader = w.hosts[2].uuid, w.hosts[2].uuid
		w.newMaster()
		if w.settle(nil); !w.v.Switchover.Moving {
			t.Fatalf("ended while a leader was in the old site: %+v", w.v.Switchover)
		}
		c.then(w)
		w.settle(nil)
		if s := w.v.Switchover; s.Moving || w.v.Placement.Primary != c.primary || !strings.Contains(s.Failure, c.failure) {
			t.Errorf("got %+v and primary site %s, want failure %q and site %s", s, w.v.Placement.Primary, c.failure, c.primary)
		}
	}
}

// After any sequence of site failures and changes, each site holds half of every group (S1), and
// each learner host has a replica of it.
func TestRandomSiteOperationsConverge(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 200) {
		rng := rand.New(rand.NewPCG(seed, 3))
		w := newSites(t, "aabbab", 2)
		for step := range 25 {
			site, spare := []string{"a", "b"}[rng.IntN(2)], id.Host(5+rng.IntN(2))
			switch rng.IntN(7) {
			case 0:
				w.setSiteUp("a", true)
				w.setSiteUp("b", true)
				w.setSiteUp(site, rng.IntN(2) == 0)
			case 1:
				w.createNow(fmt.Sprint("d", step), 2+2*rng.IntN(2))
			case 2:
				w.commit(command.AlterReplica{Name: "d", Replica: 2 + 2*rng.IntN(2)})
			case 3:
				w.commit(command.SetLabels{Dnode: spare, Labels: meta.Labels{Site: site}})
			case 4, 5:
				w.commit(command.SetRole{Dnode: spare, Role: []meta.Role{"", meta.Learner}[rng.IntN(2)]})
			case 6:
				w.newMaster()
			}
			w.roundsKeepingSites(rng.IntN(8))
		}
		w.setSiteUp("a", true)
		w.setSiteUp("b", true)
		var learners []string
		for _, d := range w.v.Dnodes {
			if w.v.Placement.Role(d) == meta.Learner {
				learners = append(learners, strings.ToUpper(d.Labels.Site))
			}
		}
		slices.Sort(learners)
		w.settle(nil)
		var want []string
		for _, g := range w.v.Groups {
			voters := "aabbw"
			if w.v.DesiredReplicas(g) == 2 {
				voters = "abw"
			}
			want = append(want, strings.Join(learners, "")+voters)
		}
		t.Log("seed", seed)
		w.checkLayouts(strings.Join(want, " "))
	}
}

// Without its last host a site ceases to exist, and two hosts in the other would satisfy DEGRADE.
func TestSiteInUseKeepsItsLastHost(t *testing.T) {
	for remedy, use := range map[string]command.Command{
		"DEGRADE DEFAULT": command.SetDegrade{Database: "d", After: 1},
		"PRIMARY SITE":    command.SetPrimarySite{Site: "b"},
		"undrain":         command.DrainSite{Site: "b"},
	} {
		for _, c := range []command.Command{command.DropDnode{Dnode: 3}, command.SetLabels{Dnode: 3}} {
			w := newSites(t, "aab", 2)
			w.commit(use)
			if got := formatResult(w.commit(c)); !strings.Contains(got, remedy) {
				t.Errorf("%T after %T: got %q, want a refusal with %q", c, use, got, remedy)
			}
		}
	}
}

func TestOfflineSiteIsNotRemovedAutomatically(t *testing.T) {
	for _, sites := range []string{"aabb", "axbb"} {
		w := newSites(t, sites, 2)
		w.setSiteUp("b", false)
		w.now = w.now.Add(2 * w.facts.OfflineThreshold)
		if w.settle(nil); len(w.v.EligibleHosts()) != 4 {
			t.Errorf("%s: only dnodes %v remain", sites, w.v.EligibleHosts())
		}
	}
}

func TestLearnerCopiesGroupThatLacksVoters(t *testing.T) {
	w := newSites(t, "aabb", 2)
	w.commit(command.SetPlacement{Placement: meta.Placement{Rules: []meta.Rule{{Site: "c", Role: meta.Learner}}}})
	w.joinSite("c")
	w.setSiteUp("b", false)
	w.settle(nil)
	w.createNow("late", 4)
	if w.settle(nil); w.layouts()[3] != "Caaw" {
		t.Errorf("layouts are %v, want a learner in each", w.layouts())
	}
}

// A mistyped label makes the hosts of site a look like two sites. They must not replace site b.
func TestOfflineSiteKeepsItsCopiesBesideAThirdSite(t *testing.T) {
	w := newSites(t, "aabb", 4)
	w.commit(command.SetLabels{Dnode: 2, Labels: meta.Labels{Site: "x"}})
	w.setSiteUp("b", false)
	w.commit(command.AlterReplica{Name: "d", Replica: 2})
	w.roundsKeepingSites(60)
	w.now = w.now.Add(2 * w.facts.OfflineThreshold)
	w.roundsKeepingSites(60)
	w.commit(command.SetLabels{Dnode: 2, Labels: meta.Labels{Site: "a"}})
	w.setSiteUp("b", true)
	w.checkLayouts("aabbw abw abw")
}

func TestGroupStaysInTwoOfThreeSites(t *testing.T) {
	w := newSites(t, "abca", 3)
	w.commit(command.SetBalance{Switch: meta.BalanceOff})
	w.commit(command.AlterReplica{Name: "d", Replica: 2})
	w.settle(nil)
	for _, c := range []struct {
		hosts []id.Host
		want  string
	}{{[]id.Host{1, 2}, "abw"}, {[]id.Host{1, 3}, "acw"}, {[]id.Host{1, 4}, "acw"}} {
		w.commit(command.MoveGroup{Group: w.v.Groups[1].ID, Hosts: c.hosts})
		if w.settle(nil); w.layouts()[1] != c.want {
			t.Errorf("after a move to %v: got %s, want %s", c.hosts, w.layouts()[1], c.want)
		}
	}
}

func TestSwitchoverCheckNamesASplit(t *testing.T) {
	w := newSites(t, "ab", 2)
	w.commit(command.SetPrimarySite{Site: "a"})
	w.commit(command.SplitDatabase{Name: "d", Vgroups: 4, Hosts: slices.Repeat([][]id.Host{{1, 2}}, 4)})
	w.v.Groups[3].State = meta.Formed // no report names its leader yet
	err := CheckSwitchover(command.BeginSwitchover{To: "b"}, w.now, w.v, &w.facts)
	if got := fmt.Sprint(err); !strings.Contains(got, "database d is being split") || !strings.Contains(got, "KILL TRANSACTION") {
		t.Errorf("got %q, want the split and a remedy", got)
	}
}

func TestSplitKeepsAnOfflineSiteBesideAThirdSite(t *testing.T) {
	w := newSites(t, "aabb", 2)
	w.commit(command.SetLabels{Dnode: 2, Labels: meta.Labels{Site: "x"}})
	w.commit(command.SplitDatabase{Name: "d", Vgroups: 4, Hosts: slices.Repeat([][]id.Host{{1, 2}}, 4)})
	for _, want := range []string{"b", ""} {
		w.setSiteUp("b", want == "")
		w.reconcile()
		p := &planner{now: w.now, view: w.v, facts: &w.facts}
		if got := p.siteMissingFromSuccessors(w.splitDB()); got != want {
			t.Errorf("the split waits for site %q, want %q", got, want)
		}
	}
}
