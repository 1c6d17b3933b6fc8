package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file checks the promise of docs/internals/quorum.md, and its converse, under conditions that
// last for a whole run. The product's own functions decide whether the pair is OK.

const (
	promiseAfter = 30 * sec
	// A machine that pauses is the one failure that the pair tolerates, until it is in sync again (R18).
	pauseShadow = 3 * sec
)

// monitor is the alarm loop of one host.
type monitor struct {
	host     *host
	board    alarm.Board
	reports  map[id.Host]plan.ReceivedReport
	warning  alarm.Alarm   // the last one
	warnedAt time.Duration // or when the monitor was started
}

// setUpPlanned starts a pair with one database, whose members the real planner chooses.
func (cl *cluster) setUpPlanned(arbitrators ...string) {
	cl.newHost("A")
	cl.newHost("B")
	for _, name := range arbitrators {
		cl.newWitness(name)
	}
	cl.run(100 * ms)
	m := cl.startMaster()
	cl.load = lightLoad()
	cl.load.interval = 80 * ms
	cl.startLoad()
	m.createDatabase("plant", 2)
	complete := func() bool {
		return m.idle && !slices.ContainsFunc(cl.groups, func(g *group) bool { return !g.hasWitness() })
	}
	if !cl.until(15*sec, complete) {
		cl.fail("I9", "the pair is not set up within 15 s")
	}
	cl.wantArbitratorIdle(6 * sec)
}

// setUpMonitored starts a pair with one database, and a monitor on each host.
func (cl *cluster) setUpMonitored() (monitors []*monitor) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUpPlanned("W")
	cl.run(cl.between(0, 5*sec))
	for _, h := range cl.hosts {
		mon := &monitor{host: h, reports: map[id.Host]plan.ReceivedReport{}, warnedAt: cl.now}
		h.later(cl.between(0, sec), mon.check)
		monitors = append(monitors, mon)
	}
	return monitors
}

// report returns the status report of h, including the results of its probes.
func (h *host) report() plan.Report {
	r := h.cluster.master.reconcileHost(h)
	r.Health = h.machine.Health()
	return r
}

// check runs once a second. Status reports pass any link, so only the probes can reveal a bad one.
func (mon *monitor) check() {
	h := mon.host
	cl := h.cluster
	h.later(sec, mon.check)
	if h.paused {
		return
	}
	now, view := cl.master.now(), cl.master.view
	leader, _ := view.DnodeOf(h.status(id.Mnode).Leader)
	in := status.Inputs{
		Now: now, View: view, Interval: sec, Self: h.number, Directory: h.uuid, Master: leader.ID, ArbitratorAge: -1,
		Reports:     map[id.Host]mnode.RelayedReport{},
		OwnReport:   h.report,
		LocalStatus: func(g id.Group) (core.Status, bool) { return h.status(g), true },
		Stale:       func(id.UUID) bool { return false },
		Gone:        func(id.UUID, time.Time) string { return "" },
		Probed:      func(meta.Dnode) plan.Unready { return plan.Unready{} },
	}
	for _, other := range cl.hosts {
		if h.reaches(&other.box) {
			mon.reports[other.number] = plan.ReceivedReport{Report: other.report(), At: now}
		}
		if r, ok := mon.reports[other.number]; ok {
			in.Reports[other.number] = mnode.RelayedReport{Report: r.Report, Ago: now.Sub(r.At)}
		}
	}
	for _, b := range cl.net.boxes {
		if cl.net.path(&h.box, b).conn != 0 {
			in.Links = append(in.Links, peer.Link{Remote: peer.Remote{UUID: b.uuid, Level: level.Newest}, State: peer.LinkUp})
		}
	}
	mon.board.Step(now, status.Build(&in).Findings())
	for _, a := range mon.board.Raised() {
		if a.Level >= alarm.Warning && a.Code != alarm.DefaultPassword {
			cl.tracef("%s warns: %+v", h.name, a.Finding)
			mon.warning = a
			mon.warnedAt = cl.now
		}
	}
}

// conditions are the upper limits from which a run draws its lasting faults. Zero disables a fault.
type conditions struct {
	hostRTT, witnessRTT   time.Duration
	hostSync, witnessSync time.Duration
	pause                 time.Duration
	narrowLinks           bool // limit the bandwidth or the frame size
}

// impose draws the faults and the write rate. It returns a function that reports whether a machine
// is in the shadow of a pause.
func (cl *cluster) impose(limits conditions) (pausing func() bool) {
	sometimes := func(limit time.Duration) time.Duration {
		if cl.chance(0.7) {
			return 0
		}
		return cl.between(0, limit)
	}
	for i, a := range cl.net.boxes {
		for _, b := range cl.net.boxes[:i] {
			rtt := sometimes(limits.hostRTT)
			if a.witness {
				rtt = sometimes(limits.witnessRTT)
			}
			cl.net.setOrdered(a, b)
			for _, p := range []*path{cl.net.path(a, b), cl.net.path(b, a)} {
				p.extraDelay = rtt / 2
				if limits.narrowLinks && cl.chance(0.1) {
					p.stream.bytesPerSecond = 8000 << cl.pick(6)
				}
				if limits.narrowLinks && cl.chance(0.05) {
					p.stream.maxFrameBytes = 576 + cl.pick(900)
				}
				cl.tracef("link %s-%s: round trip %v, %+v", a, b, rtt, *p.stream)
			}
		}
	}
	for _, h := range cl.hosts {
		h.store.slow = sometimes(limits.hostSync)
	}
	cl.arb().slow = sometimes(limits.witnessSync)
	cl.load.interval = 20 * ms << cl.pick(5)
	cl.load.bytes = 32 << cl.pick(7)
	cl.load.on = cl.chance(0.8)
	cl.tracef("syncs %v, %v and %v, load %+v", cl.hosts[0].store.slow, cl.hosts[1].store.slow, cl.arb().slow, cl.load)
	return cl.pauseEvery(cl.faultTargets()[cl.pick(3)], sometimes(limits.pause), cl.between(5*sec, 20*sec))
}

// pauseEvery freezes m for length once in every period. Its result is that of impose.
func (cl *cluster) pauseEvery(m faultTarget, length, period time.Duration) (pausing func() bool) {
	var shadowEnd time.Duration
	var pause func()
	pause = func() {
		shadowEnd = cl.now + length + pauseShadow
		m.pause()
		cl.after(length, m.resume)
		cl.after(period, pause)
	}
	if length > 0 {
		pause()
	}
	return func() bool { return cl.now < shadowEnd }
}

// keepsPromise destroys a machine once either host has reported OK for promiseAfter. The usual checks
// (I2, I3, I8) detect lost writes.
func keepsPromise(cl *cluster) {
	monitors := cl.setUpMonitored()
	pausing := cl.impose(conditions{
		hostRTT: 600 * ms, witnessRTT: 2 * sec, hostSync: 600 * ms, witnessSync: 8 * sec, pause: sec, narrowLinks: true,
	})
	saysOK := func(mon *monitor) bool { return cl.now-mon.warnedAt >= promiseAfter }
	if cl.until(promiseAfter+10*sec, func() bool { return slices.ContainsFunc(monitors, saysOK) && !pausing() }) {
		cl.destroyOne()
	}
}

// destroyOne powers a random machine off for good, and checks that the others keep storing large rows.
func (cl *cluster) destroyOne() {
	cl.faultTargets()[cl.pick(3)].powerOff()
	if !cl.load.on {
		cl.load.interval = sec
		cl.load.bytes = 2000
		cl.startLoad()
	}
	for range 2 {
		cl.run(2 * sec) // writes in flight complete
		cl.wantService(15 * sec)
	}
}

// staysOK checks the converse: modest delays and any write rate cause no warning, and cost no copy.
func staysOK(cl *cluster) {
	monitors := cl.setUpMonitored()
	cl.impose(conditions{hostRTT: 100 * ms, witnessRTT: sec, hostSync: 40 * ms, witnessSync: 200 * ms})
	cl.load.batch = 1 + cl.pick(4)
	cl.wantMode("converse", core.ModeSync, nil, promiseAfter)
	for _, mon := range monitors {
		if mon.warning.Code != "" {
			cl.fail("converse", "%s warns about a healthy pair: %+v", mon.host, mon.warning.Finding)
		}
	}
	cl.destroyOne()
}

// warnsOfFlapping checks that a pair that keeps dropping out of sync gets a steady warning.
func warnsOfFlapping(cl *cluster) {
	monitors := cl.setUpMonitored()
	cl.load.interval = 300 * ms
	period := cl.between(2*sec, 12*sec)
	cl.pauseEvery(cl.follower(), 350*ms, period)
	cl.run(8 * period)
	silent := func(mon *monitor) bool { return cl.now-mon.warnedAt > 3*sec }
	if cl.until(period, func() bool { return slices.ContainsFunc(monitors, silent) }) {
		cl.fail("R36", "the follower pauses every %v, but a host reports OK", period)
	}
}

// warnsOfFrameLimit checks that an idle pair notices any path that drops large frames.
func warnsOfFrameLimit(cl *cluster) {
	monitors := cl.setUpMonitored()
	cl.load.on = false
	cl.run(cl.between(sec, 11*sec))
	first := cl.pick(3)
	from, to := cl.net.boxes[first], cl.net.boxes[(first+1+cl.pick(2))%3]
	cl.net.setOrdered(from, to)
	cl.net.path(from, to).stream.maxFrameBytes = 1400
	cl.run(promiseAfter)
	for _, mon := range monitors {
		if mon.warning.Code == "" {
			cl.fail("R48", "large frames from %s to %s are lost, but %s reports OK", from, to, mon.host)
		}
	}
}

// warnsOfDistance checks that an idle pair notices if its hosts are so far apart that a new leader
// would step down before the first response.
func warnsOfDistance(cl *cluster) {
	monitors := cl.setUpMonitored()
	cl.load.on = false
	cl.run(cl.between(sec, 11*sec))
	a, b := &cl.hosts[0].box, &cl.hosts[1].box
	rtt := cl.between(440*ms, 600*ms)
	cl.net.setOrdered(a, b)
	cl.net.path(a, b).extraDelay = rtt / 2
	cl.net.path(b, a).extraDelay = rtt / 2
	cl.run(promiseAfter)
	for _, mon := range monitors {
		if cl.now-mon.warnedAt > 3*sec {
			cl.fail("R48", "the round trip between the hosts takes %v, but %s reports OK", rtt, mon.host)
		}
	}
}
