package faults

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// cut cuts links in both directions.
func (cl *cluster) cut(pairs ...[2]string) {
	cl.t.Helper()
	for _, p := range pairs {
		cl.must(cl.CutLink(p[0], p[1]), cl.CutLink(p[1], p[0]))
	}
}

// isolate cuts a host off from both other machines, but not from its clients. The arbitrator comes first. Otherwise a master
// could continue with it between the two cuts, and the other host could then rightly not take over.
func (cl *cluster) isolate(host string) {
	cl.t.Helper()
	cl.cut([2]string{host, rig.Arbitrator}, [2]string{host, otherHost(host)})
}

// holdFault keeps a fault in place for longer than two elections and two status reports.
func holdFault() { time.Sleep(3 * time.Second) }

// TestLinkBetweenHostsCut cuts the link between the hosts while both reach the arbitrator. One of
// them must lead every group, after at most one failover.
func TestLinkBetweenHostsCut(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	master, other := cl.roles()
	cl.write(master)
	before := cl.terms(master)
	cl.cut([2]string{rig.A, rig.B})
	cl.write(master, other)
	holdFault()
	cl.write(master, other)
	now, ok := cl.leader(master)
	if !ok {
		now, ok = cl.leader(other)
	}
	if !ok {
		t.Errorf("no host leads every group")
	}
	groups := uint64(len(cl.replicas(now)))
	if after := cl.terms(now); after > before+groups {
		t.Errorf("terms have grown by %d in %d groups: want one change of master at most", after-before, groups)
	}
	cl.must(cl.Heal())
	cl.checkIntact()
	cl.write(other)
	cl.checkIntact()
}

// TestHostCutOff isolates a host from everything but its clients. It must refuse writes and
// linearizable reads while the other host serves.
func TestHostCutOff(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	master, other := cl.roles()
	cl.write(master)
	cl.isolate(master)
	cl.write(other)
	cl.awaitRefusesAll(master, `"code":11,`, "cut off")
	cl.write(other)
	cl.must(cl.Heal())
	cl.checkIntact()
}

// TestLinksCutOneWay cuts each direction of each link in turn.
func TestLinksCutOneWay(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for _, l := range [][2]string{
		{rig.A, rig.B}, {rig.B, rig.A}, {rig.A, rig.Arbitrator}, {rig.Arbitrator, rig.A}, {rig.B, rig.Arbitrator}, {rig.Arbitrator, rig.B},
	} {
		cl.must(cl.CutLink(l[0], l[1]))
		cl.write(rig.A, rig.B)
		time.Sleep(time.Second)
		cl.write(rig.B, rig.A)
		cl.must(cl.Heal())
		cl.checkIntact()
		if t.Failed() {
			t.Fatalf("after the link from %s to %s was cut", l[0], l[1])
		}
	}
}

// TestArbitratorCut cuts the arbitrator off from each host and then from both. The pair must stay
// in sync and hold no election.
func TestArbitratorCut(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	master, other := cl.roles()
	before := cl.terms(master)
	for _, from := range [][]string{{master}, {other}, {master, other}} {
		for _, name := range from {
			cl.cut([2]string{name, rig.Arbitrator})
		}
		cl.write(master)
		holdFault()
		cl.write(other)
		if !cl.all(cl.clientFor(master), "SHOW VGROUPS", "mode", "sync") {
			t.Errorf("cut off from %v: not in sync", from)
		}
		cl.must(cl.Heal())
		cl.awaitHealthy()
	}
	if after := cl.terms(master); after != before {
		t.Errorf("the sum of terms went from %d to %d: there was an election", before, after)
	}
	cl.checkIntact()
}

// TestFlappingLink repeatedly cuts and heals the link between the hosts. All rows written meanwhile
// must be kept, and elections must stop once the link is stable.
func TestFlappingLink(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for round := range 10 {
		cl.cut([2]string{rig.A, rig.B})
		cl.write(rig.A, rig.B)
		time.Sleep(time.Duration(100+70*round) * time.Millisecond)
		cl.must(cl.Heal())
		cl.write(rig.B, rig.A)
	}
	cl.checkIntact()
	before := cl.terms(rig.A)
	holdFault()
	if after := cl.terms(rig.A); after != before {
		t.Errorf("the sum of terms went from %d to %d on a healthy link", before, after)
	}
	if roles := cl.column(cl.both(), "SHOW MNODES", "role"); !slices.Contains(roles, "master") {
		t.Errorf("the mnode has roles %v", roles)
	}
}

// TestGossipPortBlocked blocks the gossip port, as a misconfigured firewall would. Both hosts must
// log that, hold no election, and not consider each other offline. A frozen host must still be
// detected through its missing status reports.
func TestGossipPortBlocked(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	awaitGossipState := func(state string, times int) {
		t.Helper()
		cl.await("gossip has the other host as "+state, func() bool {
			return cl.countInLog(rig.A, "msg=\"gossip state changed\" host=2 state="+state) == times && cl.countInLog(rig.B, "msg=\"gossip state changed\" host=1 state="+state) == times
		})
	}
	awaitGossipState("alive", 1)
	master, other := cl.roles()
	before := cl.terms(master)
	cl.must(cl.BlockPort(6031))
	awaitGossipState("silent", 1)
	cl.await("both hosts log that gossip is blocked", func() bool {
		cl.write(master, other)
		if dnodes := cl.query(cl.both(), "SHOW DNODES"); slices.ContainsFunc(cells(dnodes, "status"), func(s string) bool { return s != "ready" }) {
			t.Fatalf("a host that gossip cannot reach counts as offline: %v", dnodes.Data)
		}
		const message = "gossip cannot reach a connected host"
		return cl.countInLog(rig.A, message) == 1 && cl.countInLog(rig.B, message) == 1
	})
	if after := cl.terms(master); after != before {
		t.Errorf("the sum of terms went from %d to %d: there was an election", before, after)
	}

	cl.must(cl.Freeze(other))
	cl.write(master)
	cl.await("SHOW DNODES shows that the other host's reports timed out", func() bool {
		return slices.Contains(cl.column(cl.clientFor(master), "SHOW DNODES", "offline reason"), "status msg timeout")
	})
	cl.must(cl.Thaw(other))
	cl.awaitHealthy()
	cl.kill(master)
	cl.write(other)
	cl.start(master)
	cl.checkIntact()
	cl.must(cl.Heal())
	cl.await("gossip works again", func() bool {
		return cl.countInLog(other, "msg=\"gossip state changed\"") > 2 && cl.countInLog(master, "state=alive") > 1
	})
	cl.write(master, other)
	cl.checkIntact()
}
