package status

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// healthy returns the first host's Overview of a healthy pair with an arbitrator. Each call returns
// a new value, which the test may modify.
func healthy() *Overview {
	members := []meta.Member{{Replica: 1, Dnode: 1}, {Replica: 2, Dnode: 2}, {Replica: 3, Witness: true}}
	roles := func() []MemberRow {
		return []MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2, Role: consensus.RoleSlave}}
	}
	return &Overview{
		Self: 1, Master: 1, Alive: 1,
		View: &meta.View{
			Arbitrator: meta.Arbitrator{EndPoint: "w:6042"},
			Users:      []meta.User{{Name: "root"}},
			Groups: []meta.Group{
				{ID: id.Mnode, State: meta.Formed, Members: members}, {ID: 2, Database: "plant", State: meta.Formed, Members: members},
			},
		},
		Dnodes: []DnodeRow{
			{ID: 1, EndPoint: "a:6030", Status: DnodeReady, ReachesArbitrator: true}, {ID: 2, EndPoint: "b:6030", Status: DnodeReady, ReachesArbitrator: true},
		},
		Arbitrator: &DnodeRow{EndPoint: "w:6042", Status: DnodeReady, Role: "arb"},
		Metadata:   GroupRow{Group: id.Mnode, Status: meta.Formed, Onlines: 2, Members: roles(), Mode: consensus.ModeSync, Arbitrator: consensus.ArbitratorIdle},
		Groups:     []GroupRow{{Group: 2, Database: "plant", Status: meta.Formed, Onlines: 2, Members: roles(), Mode: consensus.ModeSync, Arbitrator: consensus.ArbitratorIdle}},
	}
}

func (o *Overview) groups(change func(*GroupRow)) {
	change(&o.Metadata)
	for i := range o.Groups {
		change(&o.Groups[i])
	}
}

// otherDies updates o to show that the second host has died.
func (o *Overview) otherDies() {
	o.Dnodes[1].Status, o.Dnodes[1].Reason = DnodeOffline, "status msg timeout"
	o.groups(func(g *GroupRow) {
		g.Members[1].Role, g.Mode, g.Arbitrator, g.Onlines = consensus.RoleOffline, consensus.ModeAsync, consensus.ArbitratorEngaged, 1
	})
}

// noMaster updates o to show that no group has a leader.
func (o *Overview) noMaster() {
	o.groups(func(g *GroupRow) {
		g.Members[0].Role, g.Mode, g.Arbitrator, g.Onlines = consensus.RoleUnsynced, consensus.ModeUnknown, consensus.ArbitratorNone, 0
	})
	o.Master = 0
}

// arbitratorLink returns a change of the first host's link to the arbitrator.
func arbitratorLink(l core.LinkHealth) func(*Overview) {
	return func(o *Overview) { o.Dnodes[0].Health.Links = map[id.UUID]core.LinkHealth{o.View.Arbitrator.UUID: l} }
}

func TestFindings(t *testing.T) {
	for _, c := range []struct {
		name   string
		mutate func(*Overview)
		want   string // the code and object of each finding, in order
		next   string // a substring of the first finding's remedy
	}{
		{"healthy", func(*Overview) {}, "", ""},
		{"a rebuild is unfinished", func(o *Overview) { o.Rebuilding = true },
			"WRITES_BLOCKED cluster", "repeat it"},
		{"the other host dies", (*Overview).otherDies,
			"HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, ASYNC metadata, ASYNC database plant", "start tnode there"},
		{"it is off for maintenance", func(o *Overview) { o.otherDies(); o.View.Drain.Dnode = 2 },
			"HOST_OFFLINE dnode 2, ASYNC metadata, ASYNC database plant", "tnode undrain"},
		{"it comes back and catches up", func(o *Overview) {
			o.groups(func(g *GroupRow) { g.Members[1].Role, g.Mode = consensus.RoleUnsynced, consensus.ModeSyncRecover })
		}, "SYNC_RECOVER metadata, SYNC_RECOVER database plant", "wait"},
		{"the arbitrator dies", func(o *Overview) { o.Arbitrator.Status = DnodeOffline },
			"ARBITRATOR_UNREACHABLE arbitrator", "start tarbitrator there"},
		{"the arbitrator serves others only", func(o *Overview) { o.Arbitrator.Status, o.Arbitrator.Rejection = DnodeOffline, errNotConnected },
			"ARBITRATOR_REFUSES arbitrator", "tarbitrator status"},
		{"the arbitrator wants a key", func(o *Overview) { o.Arbitrator.Status, o.Arbitrator.Rejection = DnodeOffline, peer.ErrNeedsKey },
			"ARBITRATOR_REFUSES arbitrator", "run tarbitrator key there"},
		{"the arbitrator has another key", func(o *Overview) { o.Arbitrator.Status, o.Arbitrator.Rejection = DnodeOffline, peer.ErrOtherKey },
			"ARBITRATOR_REFUSES arbitrator", "if it is your arbitrator, run tarbitrator key"},
		{"the arbitrator serves another cluster", func(o *Overview) { o.Arbitrator.Status, o.Arbitrator.Rejection = DnodeOffline, peer.ErrOtherCluster },
			"ARBITRATOR_REFUSES arbitrator", "the command that it prints; if its cluster no longer exists, run tarbitrator forget"},
		{"another party has enrolled this cluster ID", func(o *Overview) { o.Arbitrator.Status, o.Arbitrator.Rejection = DnodeOffline, peer.ErrOtherSecret },
			"ARBITRATOR_REFUSES arbitrator", "aside and start it"},
		{"the other host does not reach the arbitrator", func(o *Overview) { o.Dnodes[1].ReachesArbitrator = false },
			"ARBITRATOR_UNREACHABLE dnode 2", "network path from it"},
		{"the master does not reach the arbitrator", func(o *Overview) {
			o.Dnodes[0].ReachesArbitrator = false
		}, "ARBITRATOR_UNREACHABLE dnode 1", "network path"},
		{"the arbitrator is full", func(o *Overview) { o.Tasks = []plan.Task{{Group: 3, ArbitratorFull: true}} },
			"ARBITRATOR_REFUSES arbitrator", "ALTER CLUSTER SET arbitrator"},
		{"an arbitrator that no group has as a member", func(o *Overview) {
			o.Arbitrator.Status = DnodeOffline
			for i := range o.View.Groups {
				o.View.Groups[i].Members = o.View.Groups[i].Members[:1]
			}
		}, "", ""},
		{"both others die", func(o *Overview) { o.otherDies(); o.Arbitrator.Status = DnodeOffline; o.noMaster() },
			"HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, ARBITRATOR_UNREACHABLE arbitrator, CUT_OFF dnode 1", ""},
		{"the host with the newest data is offline", func(o *Overview) { o.otherDies(); o.noMaster() },
			"HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, NO_MASTER cluster", ""},
		{"one database has no master", func(o *Overview) {
			o.Groups[0].Members[0].Role, o.Groups[0].Mode = consensus.RoleUnsynced, consensus.ModeUnknown
		}, "NO_MASTER database plant", "wait for an election"},
		{"its only replica is on a dead host that is being dropped", func(o *Overview) {
			o.Dnodes = append(o.Dnodes, DnodeRow{ID: 3, EndPoint: "c:6030", Status: DnodeDropping, Unready: plan.Unready{Reason: "status msg timeout"}})
			o.Groups[0].Members, o.Groups[0].Mode = []MemberRow{{Dnode: 3}}, consensus.ModeUnknown
		}, "NO_MASTER database plant", "bring back dnode 3 (c:6030) with its data directory"},
		{"a database that is being created", func(o *Overview) {
			o.Groups[0].Members[0].Role, o.Groups[0].Mode, o.Groups[0].Status = consensus.RoleOffline, consensus.ModeUnknown, meta.Creating
		}, "", ""},
		{"no arbitrator is configured", func(o *Overview) { o.View.Arbitrator, o.Arbitrator = meta.Arbitrator{}, nil },
			"NO_FAILOVER cluster", "ALTER CLUSTER SET arbitrator 'HOST:6042'"},
		{"the arbitrator was wiped", func(o *Overview) { o.groups(func(g *GroupRow) { g.Refusal = peer.UnknownGroup }) },
			"ARBITRATOR_NOT_ENROLLED arbitrator", "keep both data hosts up"},
		{"another directory answers for the arbitrator", func(o *Overview) { o.Arbitrator.Unknown, o.Arbitrator.Status = id.UUID{7}, DnodeOffline },
			"ARBITRATOR_NOT_ENROLLED arbitrator", "TRUST ARBITRATOR '07000000000000000000000000000000'"},
		{"its replacement has no alert targets", func(o *Overview) { o.Arbitrator.Unknown, o.Arbitrator.Status = id.UUID{7}, DnodeOffline },
			"ARBITRATOR_NOT_ENROLLED arbitrator", "tarbitrator alerts add"},
		{"the arbitrator was wiped while the other host is down", func(o *Overview) {
			o.otherDies()
			o.Arbitrator.Unknown, o.Arbitrator.Status = id.UUID{7}, DnodeOffline
			o.noMaster()
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, ARBITRATOR_NOT_ENROLLED arbitrator, NO_MASTER cluster", ""},
		{"the arbitrator serves others only, and the other host is down", func(o *Overview) {
			o.otherDies()
			o.Arbitrator.Rejection, o.Arbitrator.Status = peer.ErrOtherSecret, DnodeOffline
			o.noMaster()
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2, ARBITRATOR_REFUSES arbitrator, NO_MASTER cluster", ""},
		{"the arbitrator has lost state", func(o *Overview) { o.Groups[0].Refusal = peer.Tainted },
			"ARBITRATOR_NOT_ENROLLED arbitrator", "keep both data hosts up"},
		{"the arbitrator is stale", func(o *Overview) { o.Arbitrator.Stale, o.Arbitrator.Status = true, DnodeOffline },
			"STALE_DIRECTORY arbitrator", "it resets"},
		{"the other host is stale", func(o *Overview) { o.Dnodes[1].Stale, o.Dnodes[1].Status = true, DnodeOffline },
			"STALE_DIRECTORY dnode 2", "tnode join --replace"},
		{"the other host has lost its directory", func(o *Overview) {
			o.Dnodes[1].Status, o.Dnodes[1].Cause = DnodeOffline, plan.NewDirectory
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2", "tnode join --replace"},
		{"the other host is offline for too long", func(o *Overview) {
			o.Dnodes[1].Status, o.Dnodes[1].Unready = DnodeOffline, plan.NewUnready(plan.RemovalBlocked, "no other host can take its replicas")
		}, "HOST_OFFLINE dnode 2, HOST_DOWN dnode 2", "tnode join --replace"},
		{"the other host's settings differ", func(o *Overview) {
			o.Dnodes[1].Status, o.Dnodes[1].Cause, o.Dnodes[1].Detail = DnodeOffline, plan.SettingsDiffer, "timezone"
		}, "SETTINGS_DIFFER dnode 2", "restart again: timezone"},
		{"its clock is ahead", func(o *Overview) { o.Dnodes[1].ClockOffset = time.Minute }, "CLOCK_SKEW dnode 2", "NTP"},
		{"its clock is behind", func(o *Overview) { o.Dnodes[1].ClockOffset = -time.Minute }, "CLOCK_SKEW dnode 2", "NTP"},
		{"it reports a jump of its clock", func(o *Overview) {
			o.Dnodes[1].ClockOffset = time.Hour
			o.Dnodes[1].Findings = []alarm.Finding{{Code: alarm.ClockSkew, Object: "dnode 2", Description: "jump", Action: "TRUST CLOCK"}}
		}, "CLOCK_SKEW dnode 2", "TRUST CLOCK"},
		{"its clock is nearly right", func(o *Overview) { o.Dnodes[1].ClockOffset = maxClockSkew }, "", ""},
		{"a replica has failed", func(o *Overview) { o.Groups[0].Members[1].Fault = "open: bad block" },
			"FAULTY vgroup 2 on dnode 2", "leave its directory as it is"},
		{"a replica cannot apply an entry", func(o *Overview) { o.Groups[0].Members[1].Fault, o.Groups[0].Members[1].FailedEntry = "apply", 41 },
			"FAULTY vgroup 2 on dnode 2", "copied from the master"},
		{"no replica can apply an entry", func(o *Overview) {
			o.Groups[0].Status, o.Groups[0].Members = meta.Creating, []MemberRow{{Dnode: 1, Fault: "apply", FailedEntry: 41}}
		}, "FAULTY vgroup 2 on dnode 1", "skip-entry --vgroup 2 --entry 41"},
		{"a write has one copy for a moment", func(o *Overview) { o.Groups[0].OneCopyAge = maxOneCopyAge - 1 }, "", ""},
		{"a write has one copy for too long", func(o *Overview) { o.Groups[0].OneCopyAge = maxOneCopyAge }, "ASYNC database plant", "write less"},
		{"a replica is missing", func(o *Overview) { o.Groups[0].Missing = 1 }, "ASYNC database plant", alarm.AddHost},
		{"it is being added", func(o *Overview) { o.Groups[0].Missing, o.Groups[0].Joining = 1, 1 }, "SYNC_RECOVER database plant", "wait"},
		{"it is being added, and another is offline", func(o *Overview) {
			o.Groups[0].Missing, o.Groups[0].Joining, o.Groups[0].Mode = 1, 1, consensus.ModeAsync
		}, "ASYNC database plant", "the data host that the master cannot reach"},
		{"a slow disk", func(o *Overview) {
			o.Groups[0].Mode, o.Dnodes[1].Findings = consensus.ModeAsync, []alarm.Finding{{Code: alarm.DiskSlow, Object: "dnode 2", Description: "slow", Action: "look"}}
		}, "ASYNC database plant, DISK_SLOW dnode 2", "the disk alarm of dnode 2"},
		{"the other host was abandoned", func(o *Overview) { o.Dnodes[1].Status, o.Dnodes[1].Abandoned = DnodeOffline, true },
			"HOST_OFFLINE dnode 2", alarm.ReplaceHost},
		{"a host is being removed", func(o *Overview) { o.View.Dnodes = []meta.Dnode{{ID: 3, Removal: meta.RemovalUnacknowledged}} },
			"HOST_REMOVED dnode 3", "keep the other hosts up"},
		{"it was removed", func(o *Overview) {
			o.View.Dnodes = []meta.Dnode{{ID: 3, Removal: meta.RemovalUnacknowledged, Dropped: true}}
		},
			"HOST_REMOVED dnode 3", "DROP DNODE 3"},
		{"a job is parked", func(o *Overview) { o.View.Jobs = []meta.Job{{ID: 8}, {ID: 9, Parked: "crashed"}} },
			"JOB_PARKED transaction 9", "RESUME TRANSACTION 9"},
		{"the arbitrator's name does not resolve", func(o *Overview) {
			o.Arbitrator.Status, o.Arbitrator.Unready = DnodeOffline, plan.Unready{Cause: plan.Unresolved, Detail: "w"}
		}, "ARBITRATOR_UNREACHABLE arbitrator", "make w resolve"},
		{"its syncs are just fast enough", arbitratorLink(core.LinkHealth{SyncTime: peer.SlowWitnessSync - 1}), "", ""},
		{"it stalls because of its disk", arbitratorLink(core.LinkHealth{SyncTime: peer.SlowWitnessSync, Stalls: true}),
			"ARBITRATOR_SLOW arbitrator", "check the disk"},
		{"default password", func(o *Overview) { o.View.Users[0].Default = true },
			"DEFAULT_PASSWORD user root", "tnode password -u root"},
		{"the other host's disk is full", func(o *Overview) {
			o.Dnodes[1].Findings = []alarm.Finding{{Code: alarm.DiskFull, Object: "dnode 2", Description: "full", Action: "free space"}}
		}, "DISK_FULL dnode 2", "free space"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := healthy()
			c.mutate(o)
			found := o.Findings()
			var got []string
			for _, f := range found {
				got = append(got, fmt.Sprintf("%s %s", f.Code, f.Object))
				if f.Description == "" || f.Action == "" {
					t.Errorf("%s has text %q, remedy %q", f.Code, f.Description, f.Action)
				}
			}
			if g := strings.Join(got, ", "); g != c.want {
				t.Errorf("got %q, want %q", g, c.want)
			}
			if len(found) > 0 && !strings.Contains(found[0].Action, c.next) {
				t.Errorf("next is %q, want %q in it", found[0].Action, c.next)
			}
		})
	}
}

// tnode recover would make a host serve beside the cluster that has taken its partner's name.
func TestNoRecoveryBesideAnotherCluster(t *testing.T) {
	o := healthy()
	o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
	o.otherDies()
	o.Arbitrator.Status = DnodeOffline
	o.noMaster()
	advisesRecovery := func() bool {
		return slices.ContainsFunc(o.Findings(), func(f alarm.Finding) bool { return strings.Contains(f.Action, "tnode recover") })
	}

	o.ForeignHosts = []ForeignHost{{EndPoint: "stranger:6030", Cluster: 9}}
	if !advisesRecovery() {
		t.Errorf("a mistake in secondEp hides the remedy: %v", o.Findings())
	}
	o.ForeignHosts[0].EndPoint = o.Dnodes[1].EndPoint
	if advisesRecovery() {
		t.Errorf("got %v, want no advice to recover", o.Findings())
	}
}

// The remedy for a group without a leader names only the machine that the group is waiting for.
// That machine may be dead, or serving behind a broken link.
func TestNoMasterAdviceNamesOfflineHost(t *testing.T) {
	o := healthy()
	o.otherDies()
	o.noMaster()
	i := slices.IndexFunc(o.Findings(), func(f alarm.Finding) bool { return f.Code == alarm.NoMaster })
	if f := o.Findings()[i]; f.Action != "bring back dnode 2 (b:6030). If only the network has failed, another host may still be serving: run tnode status there"+adviseStaleRead {
		t.Errorf("got %q", f.Action)
	}
}

// The usual remedy for a stale arbitrator is to keep both hosts running, but a divergence requires stopping them.
func TestDivergenceOverridesStaleArbitrator(t *testing.T) {
	o := healthy()
	o.Arbitrator.Stale, o.Dnodes[0].Findings = true, []alarm.Finding{{Code: alarm.Diverged}}
	if f := o.Findings()[0]; f.Code != alarm.StaleDirectory || !strings.Contains(f.Action, "DIVERGED first") {
		t.Errorf("got %+v, want STALE_DIRECTORY with a reference to DIVERGED", f)
	}
}

// DROP DNODE is advised only for a host that has never joined.
func TestAdviceForOfflineHost(t *testing.T) {
	const mistyped = "if its endpoint was mistyped, run DROP DNODE 3; otherwise "
	for _, c := range []struct {
		row  DnodeRow
		want string // the start of the advice
	}{
		{DnodeRow{ID: 2, Unready: plan.Unready{Cause: plan.Unresolved, Detail: "b"}}, "make b resolve"},
		{DnodeRow{ID: 3, Unready: plan.Unready{Cause: plan.Unresolved, Detail: "c"}}, mistyped + "make c resolve"},
		{DnodeRow{ID: 2, Unready: plan.Unready{Cause: plan.OtherCluster}}, "its name resolves to another machine"},
		{DnodeRow{ID: 3, Unready: plan.Unready{Cause: plan.OtherCluster}}, mistyped + "back up"},
		{DnodeRow{ID: 3, Unready: plan.Unready{Cause: plan.DroppedDirectory}}, "its replicas were moved"},
	} {
		if got := healthyPair().overview().adviseOffline(c.row); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// actionOf returns the remedy of the first finding with a code.
func (o *Overview) actionOf(code alarm.Code) string {
	for _, f := range o.Findings() {
		if f.Code == code {
			return f.Action
		}
	}
	return ""
}

// lastCopies are states in which the directory of the second host may have the only copy of some rows.
var lastCopies = map[string]func(*Overview){
	"no group has a master":      (*Overview).noMaster,
	"the metadata has no master": func(o *Overview) { o.Metadata.Members[0].Role = consensus.RoleOffline },
	"it has the only replica": func(o *Overview) {
		o.Groups = append(o.Groups, GroupRow{Group: 3, Database: "one", Status: meta.Formed, Members: []MemberRow{{Dnode: 2, Role: consensus.RoleMaster}}})
	},
	"the other disk has damaged rows": func(o *Overview) {
		o.Dnodes[0].Findings = []alarm.Finding{{Code: alarm.RowsUnreadable, Object: "dnode 1"}}
	},
}

func TestStaleHostIsReplacedOnlyWhileOthersServe(t *testing.T) {
	stale := func() *Overview {
		o := healthy()
		o.otherDies()
		o.Dnodes[1].Stale = true
		return o
	}
	if got := stale().actionOf(alarm.StaleDirectory); !strings.Contains(got, "power cut") || !strings.Contains(got, "--replace") {
		t.Errorf("the other host serves everything: got %q", got)
	}
	if got := stale().actionOf(alarm.Async); got != "resolve the alarm STALE_DIRECTORY first" {
		t.Errorf("a stale host never catches up, but ASYNC advises %q", got)
	}
	for name, change := range lastCopies {
		o := stale()
		change(o)
		if got := o.actionOf(alarm.StaleDirectory); !strings.Contains(got, "keep its data directory") || strings.Contains(got, "--replace") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestReplicaThatIsNotReplacedPromisesNoCopy(t *testing.T) {
	faulty := func(twice bool) *Overview {
		o := healthy()
		g := &o.Groups[0]
		g.Mode, g.Members[1].Role, g.Members[1].Fault = consensus.ModeAsync, consensus.RoleOffline, "bad block"
		g.Members[1].Irreplaceable, g.Members[1].ReplacedRecently = true, twice
		o.Metadata.Members[0].Role, o.Metadata.Members[1].Role = consensus.RoleSlave, consensus.RoleMaster
		return o
	}
	if got := faulty(true).actionOf(alarm.Faulty); !strings.Contains(got, "one day after") || strings.Contains(got, "--replace") {
		t.Errorf("damaged twice: got %q", got)
	}
	if got := faulty(false).actionOf(alarm.Faulty); strings.Contains(got, "copied") || strings.Contains(got, "disk") {
		t.Errorf("another obstacle: got %q", got)
	}

	for name, change := range lastCopies {
		o := faulty(true)
		change(o)
		if got := o.actionOf(alarm.Faulty); !strings.Contains(got, "leave its directory as it is") || strings.Contains(got, "copied") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

// The page for a missing master stays unless the arbitrator vouches for the other host in every group.
func TestCutLink(t *testing.T) {
	const link = "HOST_OFFLINE the link between dnode 1 (a:6030) and dnode 2 (b:6030) is cut, but both reach the arbitrator"
	const offline, page = "HOST_OFFLINE b:6030 is offline", "NO_MASTER no master"
	all := []id.Group{id.Mnode, 2}
	for name, c := range map[string]struct {
		leads    bool
		sighting peer.Sighting
		want     []string
		sends    bool
	}{
		"the other host serves": {
			sighting: peer.Sighting{Heard: true, Leads: all},
			want:     []string{link + ": dnode 2 serves, so only the clients of this host, dnode 1, are affected"},
			sends:    true,
		},
		"this host serves": {
			leads:    true,
			sighting: peer.Sighting{Heard: true},
			want:     []string{link + ": dnode 1 serves, so only the clients of dnode 2 are affected", "ASYNC", "ASYNC"},
		},
		"a vgroup has no master":       {sighting: peer.Sighting{Heard: true, Leads: all[:1]}, want: []string{link, page}},
		"the other host has just died": {sighting: peer.Sighting{Leads: all}, want: []string{offline, page}},
		"a silent or old arbitrator":   {want: []string{offline, page}},
	} {
		o := healthy()
		o.otherDies()
		if !c.leads {
			o.noMaster()
		}
		o.sighting = c.sighting

		if advisesLink := o.actionOf(alarm.HostDown) == adviseCutLink; advisesLink != c.sighting.Heard {
			t.Errorf("%s: HOST_DOWN advises %q", name, o.actionOf(alarm.HostDown))
		}
		found := slices.DeleteFunc(o.Findings(), func(f alarm.Finding) bool { return f.Code == alarm.HostDown })
		matches := func(f alarm.Finding, want string) bool {
			return strings.HasPrefix(string(f.Code)+" "+f.Description, want)
		}
		if !slices.EqualFunc(found, c.want, matches) || found[0].ReplacesNoMaster != c.sends {
			t.Errorf("%s: got %+v, want %q", name, found, c.want)
		}
		if text := o.serving().Text; strings.Contains(text, "dnode 2 serves") != c.sends {
			t.Errorf("%s: the status says %q", name, text)
		}
	}
}
