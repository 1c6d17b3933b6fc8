package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	metacommand "github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file checks S1 of docs/internals/sites.md. The real planner chooses the voters (see master).
// The checks read the voters from the committed log, and the alarms from node/health/status.

// setUpPlacement starts two to four hosts in two sites under a light load, without a database.
func (cl *cluster) setUpPlacement(hosts int) *master {
	for i, s := range []site{siteA, siteB, siteA, siteB}[:hosts] {
		cl.newHost(string(s) + itoa(uint64(i/2+1))).site = s
	}
	cl.newWitness("W")
	cl.run(100 * ms)
	m := cl.startMaster()
	cl.setPrimary("")
	cl.load = lightLoad()
	cl.load.interval = 80 * ms
	cl.startLoad()
	return m
}

// sitesReplicaLowered lowers REPLICA from 4 to 2 while a site is down. That site must keep a voter.
func sitesReplicaLowered(cl *cluster) {
	m := cl.setUpPlacement(4)
	m.createDatabase("early", 4)
	m.wantEven()
	cl.wantArbitratorIdle(6 * sec)
	cl.loseSite(cl.randomSite())
	cl.run(cl.between(noiseGap, 500*ms))
	cl.wantService(3 * sec)
	m.mustApply(metacommand.AlterReplica{Name: "early", Replica: 2})
	cl.run(cl.between(sec, 2*sec))
	cl.heal()
	m.wantEven()
	cl.wantService(3 * sec)
}

// sitesPlacement creates a database while a site is down, and interrupts its repair with a second
// fault. In the layout 2+2, it may also change REPLICA while a site is down.
func sitesPlacement(cl *cluster) {
	m := cl.setUpPlacement(2 + cl.pick(3))
	randomReplicas := func() int { return 2 + 2*cl.pick(len(cl.hosts)/2) }
	m.createDatabase("early", randomReplicas())
	m.wantEven()
	cl.wantArbitratorIdle(6 * sec)

	cl.loseSite(cl.randomSite())
	cl.run(cl.between(noiseGap, 500*ms))
	m.createDatabase("late", randomReplicas())
	if cl.chance(0.7) {
		m.mustApply(metacommand.AlterReplica{Name: "early", Replica: randomReplicas()})
	}
	cl.run(cl.between(200*ms, sec))
	cl.heal()

	cl.run(cl.between(0, 1200*ms))
	if cl.chance(0.4) {
		cl.betweenSites(cl.net.cutBoth)
	} else {
		cl.loseSite(cl.randomSite())
	}
	cl.run(cl.between(100*ms, 1200*ms))
	cl.heal()
	m.wantEven()
	cl.wantService(3 * sec)
}

// createDatabase waits for the next round, and places a database of one vgroup as mnode.Master does.
func (m *master) createDatabase(name string, replicas int) {
	var hosts []id.Host
	acks := m.cluster.group(id.Mnode).acks
	if !m.cluster.until(5*sec, func() (complete bool) {
		if m.acks > acks {
			hosts, complete = m.facts.AvailableHosts(m.now(), m.view)
		}
		return complete && len(hosts) > 0
	}) {
		m.cluster.fail("I9", "the mnode cannot place database %s within 5 s", name)
	}
	c := metacommand.CreateDatabase{Name: name, Options: meta.DefaultOptions()}
	c.Options.Vgroups, c.Options.Replica = 1, replicas
	var err error
	if c.Hosts, err = plan.PlaceDatabase(c, m.view, m.facts, hosts); err != nil {
		m.cluster.fail("metadata", "place database %s: %v", name, err)
	}
	m.mustApply(c)
}

// reportedUnsafe returns the objects of the alarm SiteUnsafe on a host that has only the View.
func (m *master) reportedUnsafe() map[string]bool {
	overview := status.Build(&status.Inputs{
		Now: m.now(), View: m.view, Interval: statusInterval,
		OwnReport:   func() plan.Report { return plan.Report{} },
		LocalStatus: func(id.Group) (core.Status, bool) { return core.Status{}, false },
		Stale:       func(id.UUID) bool { return false },
		Gone:        func(id.UUID, time.Time) string { return "" },
		Probed:      func(meta.Dnode) plan.Unready { return plan.Unready{} },
	})
	objects := map[string]bool{}
	for _, f := range overview.Findings() {
		if f.Code == alarm.SiteUnsafe {
			objects[f.Object] = true
		}
	}
	return objects
}

// countBySite returns how many of the replicas are in siteA and in siteB.
func (g *group) countBySite(replicas []id.Replica) (a, b int) {
	n := map[site]int{}
	for _, r := range replicas {
		if h := g.host(r); h != nil {
			n[h.site]++
		}
	}
	return n[siteA], n[siteB]
}

// checkEvenOrReported checks S1 after each change of the View or of the committed configuration.
// A joint configuration needs a majority of both halves, so one even half is enough.
func (m *master) checkEvenOrReported(g *group) {
	object := "metadata"
	if record, _ := m.view.Group(g.id); g.id != id.Mnode {
		object = "database " + record.Database
	}
	a, b := g.countBySite(g.current().in)
	oldA, oldB := g.countBySite(g.current().out)
	even := a == b || g.current().joint() && oldA == oldB
	if m.cluster.master != nil && !g.dropped && !even && !m.unsafe[object] {
		m.cluster.fail("S1", "group %d has %d+%d voters, but %s is not reported as unsafe", g.id, a, b, object)
	}
}

// checkLastCopy checks that the newest membership change of g has not removed a site's last voter.
func (g *group) checkLastCopy() {
	oldA, oldB := g.countBySite(g.configs[len(g.configs)-2].in)
	if a, b := g.countBySite(g.current().in); oldA > 0 && a == 0 || oldB > 0 && b == 0 {
		g.cluster.fail("S1", "group %d loses the last copy of a site: its voters change from %d+%d to %d+%d", g.id, oldA, oldB, a, b)
	}
}

// wantEven checks that the planner finishes, that each site then has half of the replicas of every
// group, and that the alarm has ended.
func (m *master) wantEven() {
	unfinished := func(record meta.Group) bool {
		g := m.cluster.group(record.ID)
		a, b := g.countBySite(g.current().in)
		db, isVgroup := m.view.Database(record.Database)
		return a != b || isVgroup && a+b != db.Options.Replica || g.current().joint() || !g.hasWitness()
	}
	if !m.cluster.until(15*sec, func() bool { return m.idle && len(m.unsafe) == 0 && !slices.ContainsFunc(m.view.Groups, unfinished) }) {
		m.cluster.dump()
		m.cluster.fail("S1", "the groups are not spread over the sites within 15 s; reported as unsafe: %v", m.unsafe)
	}
}
