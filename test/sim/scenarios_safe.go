package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// maintenanceScenarios models an operator who asks during faults whether a machine is safe to
// switch off, and powers it off whenever the answer is yes (R48).
func maintenanceScenarios() []scenario {
	return []scenario{
		{"safe-pair", operator(2, false)},
		{"safe-three", operator(3, false)},
		{"safe-four", operator(4, false)},
		{"safe-members", operator(2, true)},
		{"safe-timeouts", func(cl *cluster) {
			election := cl.between(200*ms, 2*sec)
			cl.conf = cl.conf.WithTimeouts(election, cl.between(50*ms, election/2))
			operator(2, false)(cl)
		}},
		{"safe-far", func(cl *cluster) {
			cl.witnessRTT = cl.between(50*ms, sec)
			operator(2, false)(cl)
		}},
	}
}

func operator(data int, membership bool) func(*cluster) {
	const questions = 4
	return func(cl *cluster) {
		groups := 1
		if !membership {
			groups += cl.pick(2)
		}
		cl.setUp(data, groups)
		cl.load.interval = 20 * ms
		if cl.witnessRTT > 0 {
			cl.run(20 * sec) // until both hosts have measured the round trip
		}
		changes := &chaos{cluster: cl}
		if m := changes.victim(); !cl.switchOffIfSafe(m) { // otherwise a constant "no" would pass
			cl.fail("R48", "the cluster is healthy, but %s is not safe to switch off", m.addr().name)
		}
		for range questions {
			cl.heal()
			cl.run(cl.between(0, 3*sec))
			c := &chaos{cluster: cl}
			c.injectFaults(cl.between(ms, sec)) // unfinished faults stay in effect
			if membership && changes.pendingChanges == 0 && changes.replaceRandomMember() {
				cl.run(cl.between(0, 300*ms))
			}
			asked := c.victim()
			switch cl.pick(3) {
			case 0:
				c.cutRandomLinks() // not yet detected by any member
			case 1:
				cl.lag(c.randomHost())
				if l := cl.groups[0].leader(); l != nil {
					asked = l
				}
			}
			// Cancel the faults that would occur after the answer, which does not cover them.
			cl.net.loss = 0
			for _, m := range cl.faultTargets() {
				m.dieAfter(0)
			}
			cl.switchOffIfSafe(asked)
		}
	}
}

// lag makes h a responsive host whose log is behind the arbitrator's.
func (cl *cluster) lag(h *host) {
	h.pause()
	cl.run(cl.conf.SilentAfter + noiseGap)
	h.store.slow = cl.between(20*ms, 60*ms)
	h.resume()
}

// switchOffIfSafe asks as tnode safe does. If the answer is yes, it powers m off, checks the
// promised stall and returns true. The usual checks (I2, I3, I8) detect lost writes.
func (cl *cluster) switchOffIfSafe(m faultTarget) bool {
	var stall time.Duration
	for range core.SafeRounds {
		reports := cl.checkHealth()
		for _, g := range cl.groups {
			v := reports.Without(m.addr().uuid, g.id)
			cl.tracef("group %d without %s: %+v", g.id, m.addr().name, v)
			if v.Obstacle != core.ObstacleNone || g.planned > 0 { // as changePlanned in node/health/status
				return false
			}
			stall = max(stall, v.Stall)
		}
	}
	if stall == 0 {
		return false // m is not a voter, so the answer promises nothing about the voters
	}
	cl.markFault()
	m.powerOff()
	cl.run(stall + sec)
	cl.wantGap(stall)
	return true
}

// checkHealth runs a health check on every running data host.
func (cl *cluster) checkHealth() core.HealthReports {
	reports, asked := core.HealthReports{}, 0
	for _, h := range cl.hosts {
		if h.up {
			asked++
			q := cl.newRequest(h, nil)
			q.onHealth = func(r core.HealthReport) { reports[h.uuid] = r }
			h.post(core.HealthCheck{Ticket: q.ticket})
		}
	}
	cl.until(core.HealthCheckTimeout+noiseGap, func() bool { return len(reports) == asked })
	return reports
}
