package main

import (
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file has the setup, the faults and the checks for a cluster with two sites. The state
// belongs to the cluster. The invariants S2 to S7 are in docs/internals/sites.md. Their checks read
// the simulated disks and the clients' results.

// site names a location. Voters are in siteA and siteB. The zero value means no site.
type site string

const (
	siteA       site = "a"
	siteB       site = "b"
	learnerSite site = "c"
)

func (s site) other() site {
	if s == siteA {
		return siteB
	}
	return siteA
}

const (
	degradeNever time.Duration = math.MaxInt64
	// quietPeriod replaces Config.StableFor. It is below the default, to keep runs short.
	quietPeriod = 1500 * ms
	// maxPlacementDelay is the longest time that a new Placement takes to reach a host.
	maxPlacementDelay = 300 * ms
)

func (cl *cluster) randomSite() site { return []site{siteA, siteB}[cl.pick(2)] }

// randomPrimary returns a site, or none.
func (cl *cluster) randomPrimary() site { return []site{siteA, siteB, ""}[cl.pick(3)] }

func (cl *cluster) hostsIn(s site) []*host {
	return slices.DeleteFunc(slices.Clone(cl.hosts), func(h *host) bool { return h.site != s })
}

// setUpSites starts 1+1, 2+1 or 2+2 data hosts, an arbitrator and sometimes a learner. It creates
// the mnode and one vgroup for each DEGRADE option, and waits until they are in sync. The leaders
// are on random hosts.
func (cl *cluster) setUpSites(primary site, degradeAfter ...time.Duration) {
	cl.conf.StableFor = quietPeriod
	for i, s := range []site{siteA, siteB, siteA, siteB}[:min(2+cl.pick(4), 4)] {
		cl.newHost(string(s) + itoa(uint64(i/2+1))).site = s
	}
	if cl.chance(0.2) {
		cl.newHost("learner").site = learnerSite
	}
	cl.newWitness("W")
	cl.net.setExtraRTT(&cl.arb().box, cl.between(0, 10*ms))
	delay := cl.between(0, 3*ms)
	cl.betweenSites(func(a, b *box) { cl.net.path(a, b).extraDelay, cl.net.path(b, a).extraDelay = delay, delay })
	cl.run(100 * ms)
	cl.bootstrapGroup(id.Mnode, cl.pickVoters(), cl.arbs)
	for i, d := range degradeAfter {
		cl.bootstrapGroup(id.Mnode+id.Group(i+1), cl.pickVoters(), cl.arbs).degradeAfter = d
	}
	cl.setPrimary(primary)
	cl.run(maxPlacementDelay)
	for _, h := range cl.hostsIn(learnerSite) {
		g := cl.groups[1]
		cl.startTask("add a learner", g.admit(h, g.assignReplicaID(&h.box))...)
	}
	cl.load = lightLoad()
	cl.load.interval = 40 * ms
	cl.startLoad()
	cl.wantService(4 * sec)
	cl.run(cl.between(100*ms, 600*ms)) // varies the phase of the leaders' quorum checks
	cl.wantArbitratorIdle(6 * sec)
}

// pickVoters returns equally many random hosts of each site, in random order. Only the scenarios
// in scenarios_placement.go check S1.
func (cl *cluster) pickVoters() []*host {
	a, b := cl.hostsIn(siteA), cl.hostsIn(siteB)
	voters := slices.Concat(a, b)
	if len(a) != len(b) || cl.chance(0.4) {
		voters = []*host{a[cl.pick(len(a))], b[cl.pick(len(b))]}
	}
	cl.rng.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	return voters
}

// setPrimary builds a Placement as node/host does. Each host adopts it after a random delay, unless
// it has a newer one by then.
func (cl *cluster) setPrimary(primary site) {
	cl.tracef("the primary site is %q", primary)
	p := core.Placement{DegradeAfter: map[id.Group]time.Duration{}, ShareHeartbeats: cl.shareHeartbeats}
	for _, g := range cl.groups {
		p.DegradeAfter[g.id] = g.degradeAfter
	}
	for _, h := range cl.hosts {
		placed := core.PlacedHost{UUID: h.uuid, Site: string(h.site)}
		switch {
		case h.site == learnerSite:
			placed.Rank = 3
		case primary != "" && h.site != primary:
			placed.Rank = 2
		}
		p.Hosts = append(p.Hosts, placed)
	}
	issued := cl.now
	for _, h := range cl.hosts {
		cl.after(cl.between(0, maxPlacementDelay), func() {
			if issued > h.placementIssued {
				h.placement, h.placementIssued = p, issued
				h.post(p)
			}
		})
	}
}

// confirmCopies acknowledges the applied write q once the machine allows it, as
// consensus.Host.Propose does.
func (h *host) confirmCopies(q *request, result uint64) {
	confirm := h.cluster.newRequest(h, q.group)
	confirm.onDone = func(err error) {
		if err == nil {
			q.group.recordAck(h, q.index)
		}
		if q.answer != nil {
			q.answer(err == nil, result)
		}
	}
	h.post(core.ConfirmCopies{Group: q.group.id, Ticket: confirm.ticket})
}

// ---- faults ----

// betweenSites calls f for each pair of a host in siteA and a host in siteB.
func (cl *cluster) betweenSites(f func(a, b *box)) {
	for _, a := range cl.hostsIn(siteA) {
		for _, b := range cl.hostsIn(siteB) {
			f(&a.box, &b.box)
		}
	}
}

// isolateSite cuts all links that leave s, including those to the arbitrator.
func (cl *cluster) isolateSite(s site) {
	for _, h := range cl.hostsIn(s) {
		for _, o := range cl.net.boxes {
			if other := cl.hostAt(o); other == nil || other.site != s {
				cl.net.cutBoth(&h.box, o)
			}
		}
	}
}

// loseSite isolates s, or kills, powers off or freezes all its hosts.
func (cl *cluster) loseSite(s site) {
	if cl.chance(0.2) {
		cl.isolateSite(s)
		return
	}
	fault := []func(*host){(*host).kill, (*host).powerOff, (*host).pause}[cl.pick(3)]
	for _, h := range cl.hostsIn(s) {
		fault(h)
	}
}

// ---- checks ----

// inBothSites reports whether the committed entry i is on a disk in each site.
func (g *group) inBothSites(i id.Index) bool {
	in := func(s site) bool {
		return slices.ContainsFunc(g.cluster.hosts, func(h *host) bool {
			log := h.store.durable[g.id]
			return h.site == s && log != nil && log.has(i, g.at(i).term)
		})
	}
	return in(siteA) && in(siteB)
}

// checkMode checks S2: if h reports mode sync, both sites have every acknowledged write.
func (g *group) checkMode(h *host) {
	if r := h.replicas[g.id]; h.site == "" || r == nil || !r.leads || g.acks == 0 || g.inBothSites(g.acked) {
		return
	}
	row := status.GroupRow{Mode: h.status(g.id).Mode}
	if m := g.cluster.master; m != nil { // otherwise all groups are even
		record, _ := m.view.Group(g.id)
		row.Uneven = m.view.UnevenAcrossSites(record)
	}
	if row.EffectiveMode() == core.ModeSync {
		g.cluster.fail("S2", "%s reports group %d as sync, but only one site has the acknowledged entry %d", h.name, g.id, g.acked)
	}
}

// servingSite returns the site that acknowledged the newest write of every group, if there is one
// and all those writes are later than since.
func (cl *cluster) servingSite(since time.Duration) site {
	s := cl.groups[0].ackedIn
	if slices.ContainsFunc(cl.groups, func(g *group) bool { return g.ackedIn != s || g.ackedAt <= since }) {
		return ""
	}
	return s
}

// wantServedFrom reports a violation of rule unless s acknowledges writes of all groups within d.
func (cl *cluster) wantServedFrom(rule string, s site, d time.Duration) {
	since := cl.now
	if !cl.until(d, func() bool { return cl.servingSite(since) == s }) {
		cl.dump()
		cl.fail(rule, "site %s does not serve all groups within %v", s, d)
	}
}
