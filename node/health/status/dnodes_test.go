package status

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// Another host's status follows from its connection, its last report and the mnode leader's remark.
func TestOtherHostIsAssessed(t *testing.T) {
	const interval = time.Second
	misfit := plan.Unready{Reason: "another timezone", Cause: plan.SettingsDiffer}
	emptied := plan.Unready{Reason: "new directory", Cause: plan.NewDirectory}
	overdue := plan.Unready{Reason: "overdue", Cause: plan.RemovalBlocked}
	reason := func(text string) plan.Unready { return plan.Unready{Reason: text} }
	for _, c := range []struct {
		name     string
		evidence evidence
		online   bool
		why      plan.Unready
	}{
		{"it reports", evidence{connected: true, reported: true}, true, plan.Unready{}},
		{"it reports late", evidence{connected: true, reported: true, age: 2 * interval}, true, plan.Unready{}},
		{"it reports late, and is not connected", evidence{reported: true, age: 2 * interval}, false, reason("status msg timeout")},
		{"it reports, and only the master is connected with it", evidence{reported: true, age: interval}, true, plan.Unready{}},
		{"it has never reported", evidence{connected: true}, false, reason("status not received")},
		{"never reported, and there is no leader", evidence{connected: true, noMaster: true}, true, plan.Unready{}},
		{"it is incompatible with the cluster", evidence{connected: true, reported: true, objection: misfit}, true, misfit},
		{"it was emptied", evidence{reported: true, age: time.Minute, problem: emptied}, false, emptied},
		{"it has stopped a moment ago", evidence{reported: true, gone: "stopped"}, false, reason("stopped")},
		{"it has stopped, and the leader has a remark", evidence{reported: true, gone: "stopped", problem: emptied}, false, emptied},
		{"a probe has found more than the leader", evidence{problem: reason("late"), probed: misfit}, false, misfit},
		{"the leader knows the cause", evidence{problem: emptied, probed: misfit}, false, emptied},
		{"it is overdue, and was emptied", evidence{problem: overdue, probed: emptied}, false, emptied},
		{"it is overdue, and has another problem", evidence{problem: overdue, probed: misfit}, false, overdue},
		{"its directory is stale", evidence{reported: true, stale: true}, false, reason("stale data directory, see SHOW ALARMS")},
	} {
		if online, why := c.evidence.assess(interval); online != c.online || why != c.why {
			t.Errorf("%s: got %v, %+v, want %v, %+v", c.name, online, why, c.online, c.why)
		}
	}
}

// A host that gossip has lost is online if, and only if, its connection carries traffic.
func TestGossipNeverOverrulesTraffic(t *testing.T) {
	other := meta.Dnode{ID: 2, UUID: id.UUID{2}}
	for _, c := range []struct{ silent, noMaster bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		in := Inputs{
			View: &meta.View{Dnodes: []meta.Dnode{other}}, Interval: time.Second, NoMaster: c.noMaster,
			Reports: map[id.Host]mnode.RelayedReport{other.ID: {Ago: 3 * time.Second}},
			Links:   []peer.Link{{Remote: peer.Remote{UUID: other.UUID}, State: peer.LinkUp, Silent: c.silent}},
			Stale:   func(id.UUID) bool { return false },
			Gone:    func(id.UUID, time.Time) string { return "it is unreachable" },
			Probed:  func(meta.Dnode) plan.Unready { return plan.Unready{} },
		}
		if online := in.hostStatuses()[other.ID].online; online == c.silent {
			t.Errorf("%+v: online: %t", c, online)
		}
	}
}

// An outdated arbitrator blocks nothing, so its status row must point out the missing upgrade.
func TestOlderArbitratorIsShown(t *testing.T) {
	arb := meta.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}}
	hosts := map[id.Host]hostStatus{1: {online: true, report: plan.Report{Arbitrator: arb.UUID}}}
	for l, want := range map[level.Level]string{level.None: "older version: upgrade it", level.Newest: ""} {
		in := Inputs{
			View: &meta.View{Arbitrator: arb}, Interval: time.Second, ArbitratorAge: -1, Stale: func(id.UUID) bool { return false },
			Links: []peer.Link{{Remote: peer.Remote{UUID: arb.UUID, Level: l}, State: peer.LinkUp}},
		}
		if row := in.arbitratorRow(hosts); row.Status != DnodeReady || row.Reason != want {
			t.Errorf("level %d: %s, %q, want ready, %q", l, row.Status, row.Reason, want)
		}
	}
}

// Dnode 1 has diverged, and has informed only dnode 2. Neither other host may list it as ready.
func TestDivergedHostIsOffline(t *testing.T) {
	reports := map[id.Host]mnode.RelayedReport{
		1: {Ago: time.Minute},
		2: {Report: plan.Report{Health: core.HostHealth{Diverged: id.UUID{1}}}},
	}
	for _, self := range []id.Host{2, 3} {
		in := Inputs{
			View:     &meta.View{Dnodes: []meta.Dnode{{ID: 1, UUID: id.UUID{1}}, {ID: 2, UUID: id.UUID{2}}, {ID: 3, UUID: id.UUID{3}}}},
			Interval: time.Second, Self: self, Reports: reports,
			Links:     []peer.Link{{Remote: peer.Remote{UUID: id.UUID{1}}, State: peer.LinkUp}},
			OwnReport: func() plan.Report { return reports[self].Report },
			Stale:     func(id.UUID) bool { return false },
			Gone:      func(id.UUID, time.Time) string { return "" },
			Probed:    func(meta.Dnode) plan.Unready { return plan.FoundNewDirectory() },
		}
		o := Build(&in)
		if d := o.Dnodes[0]; d.Status != DnodeOffline || !strings.Contains(d.Reason, "diverged") {
			t.Errorf("dnode %d lists it as %s: %q", self, d.Status, d.Reason)
		}
		if o.isCutOff() {
			t.Errorf("dnode %d is connected to it, but reports being cut off", self)
		}
		in.Links = nil // the operator has emptied its directory
		if d := Build(&in).Dnodes[0]; d.Cause != plan.NewDirectory {
			t.Errorf("dnode %d does not report the new directory: %q", self, d.Reason)
		}
	}
}

func TestArbitratorRow(t *testing.T) {
	link := func(u id.UUID, cause error) []peer.Link {
		return []peer.Link{{Remote: peer.Remote{UUID: u}, Cause: cause}}
	}
	unresolved := &net.DNSError{Name: "w"}
	const rejects = "it does not serve this cluster: "
	for _, c := range []struct {
		name   string
		change func(*Inputs)
		reason string
	}{
		{"silent", func(*Inputs) {}, ""},
		{"answers lookups only", func(in *Inputs) { in.ArbitratorAge = 0 }, rejects + errNotConnected.Error()},
		{"answered three intervals ago", func(in *Inputs) { in.ArbitratorAge = 3 * time.Second }, rejects + errNotConnected.Error()},
		{"answered earlier", func(in *Inputs) { in.ArbitratorAge = 3*time.Second + 1 }, ""},
		{"answers, and is not needed", func(in *Inputs) { in.ArbitratorAge, in.View.Groups = 0, nil }, notInUseReason},
		{"answers with another directory", func(in *Inputs) {
			in.ArbitratorAge, in.Links = 0, link(uuidW, nil)
			in.Links[0].Answered = id.UUID{7}
		}, "different data directory: it cannot vote yet"},
		{"was stale, and has reset itself", func(in *Inputs) {
			in.Links, in.Stale = link(uuidW, nil), func(id.UUID) bool { return true }
			in.Links[0].Answered = id.UUID{7}
		}, unknownReason},
		{"answers with a stale directory", func(in *Inputs) {
			in.ArbitratorAge, in.Stale = 0, func(id.UUID) bool { return true }
		}, "stale data directory: it resets itself, or must be emptied"},
		{"rejects a lookup", func(in *Inputs) { in.ArbitratorErr = peer.ErrNeedsKey }, rejects + peer.ErrNeedsKey.Error()},
		{"rejects the link", func(in *Inputs) { in.Links = link(uuidW, peer.ErrOtherSecret) }, rejects + peer.ErrOtherSecret.Error()},
		{"another host rejects its link", func(in *Inputs) { in.Links = link(uuidB, peer.ErrOtherSecret) }, ""},
		{"unresolved in a lookup", func(in *Inputs) { in.ArbitratorErr = unresolved }, "the name w does not resolve"},
		{"unresolved on the link", func(in *Inputs) { in.Links = link(uuidW, unresolved) }, "the name w does not resolve"},
		{"another host is unresolved", func(in *Inputs) { in.Links = link(uuidB, unresolved) }, ""},
	} {
		in := Inputs{View: healthyPair().View, Interval: time.Second, ArbitratorAge: -1, Stale: func(id.UUID) bool { return false }}
		c.change(&in)
		// Only an offline host has reported a connection to it.
		row := in.arbitratorRow(map[id.Host]hostStatus{1: {online: true}, 2: {report: plan.Report{Arbitrator: uuidW}}})
		if row.Status != DnodeOffline || row.Reason != c.reason {
			t.Errorf("%s: got %s, %q, want offline, %q", c.name, row.Status, row.Reason, c.reason)
		}
	}
}

func TestDnodeRows(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*pairState)
		want   string // of b
	}{
		{"ready", func(*pairState) {}, "ready, 1 vnodes, connected true, refuses true, reaches true"},
		{"connected only to others", func(p *pairState) { p.offline = true }, "ready, 1 vnodes, connected false, refuses true, reaches true"},
		{"dropping", func(p *pairState) { p.Dnodes[1].Dropping = true }, "dropping, 1 vnodes, connected true, refuses true, reaches true"},
		{"offline", (*pairState).dies, "offline, 1 vnodes, connected false, refuses false, reaches false"},
	} {
		p := healthyPair()
		p.b.RejectsRows = true
		c.change(p)
		rows := p.overview().Dnodes
		a, b := rows[0], rows[1]
		got := fmt.Sprintf("%s, %d vnodes, connected %t, refuses %t, reaches %t", b.Status, b.Vnodes, b.Connected, b.RefusesRows, b.ReachesArbitrator)
		if got != c.want || !a.Connected || a.RefusesRows {
			t.Errorf("%s: got %s, want %s; this host is %+v", c.name, got, c.want, a)
		}
	}
}
