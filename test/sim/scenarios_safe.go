package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// maintenance is an operator who asks in the middle of faults whether a machine may be
// switched off, and pulls its plug whenever the answer is yes (R48).
func maintenance() []scenario {
	return []scenario{
		{"safe-pair", operator(2, false)},
		{"safe-three", operator(3, false)},
		{"safe-four", operator(4, false)},
		{"safe-members", operator(2, true)},
		{"safe-timeouts", func(cl *cluster) {
			election := cl.between(200*ms, 2*sec)
			cl.conf = cl.conf.Timed(election, cl.between(50*ms, election/2))
			operator(2, false)(cl)
		}},
		{"safe-far", func(cl *cluster) {
			cl.away = cl.between(50*ms, sec)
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
		cl.cell(data, groups)
		cl.load.every = 20 * ms
		if cl.away > 0 {
			cl.run(20 * sec) // until both hosts know
		}
		changes := &chaos{cluster: cl}
		if m := changes.victim(); !cl.switchOffIfSafe(m) { // else "no" would always pass
			cl.fail("R48", "all is well, and %s may not be switched off", m.addr().name)
		}
		for range questions {
			cl.heal()
			cl.run(cl.between(0, 3*sec))
			c := &chaos{cluster: cl}
			c.storm(cl.between(ms, sec)) // the faults that it leaves behind stay
			if membership && changes.changes == 0 && changes.changeSomebody() {
				cl.run(cl.between(0, 300*ms))
			}
			asked := c.victim()
			switch cl.pick(3) {
			case 0:
				c.cutSomething() // nobody has noticed yet
			case 1:
				cl.lag(c.host())
				if l := cl.groups[0].leader(); l != nil {
					asked = l
				}
			}
			// These would be new faults after the answer, which promises nothing about those.
			cl.net.loss = 0
			for _, m := range cl.everyone() {
				m.fuse(0)
			}
			cl.switchOffIfSafe(asked)
		}
	}
}

// lag leaves a host that answers again, and whose log is behind that of the arbitrator.
func (cl *cluster) lag(h *host) {
	h.pause()
	cl.run(cl.conf.SilentAfter + noise)
	h.store.slow = cl.between(20*ms, 60*ms)
	h.resume()
}

// switchOffIfSafe asks as tnode safe does, and holds a yes to its word. That nothing
// acknowledged is lost is checked as ever, when the others go on (I2, I3, I8).
func (cl *cluster) switchOffIfSafe(m mortal) bool {
	var stall time.Duration
	for range core.SafeRounds {
		rolls := cl.callRolls()
		for _, g := range cl.groups {
			v := rolls.Without(m.addr().uuid, g.id)
			cl.tracef("group %d without %s: %+v", g.id, m.addr().name, v)
			if v.Obstacle != core.ObstacleNone || g.planned > 0 { // as changePlanned in node/host
				return false
			}
			stall = max(stall, v.Stall)
		}
	}
	if stall == 0 {
		return false // it has no vote, so nothing was said about those that have
	}
	cl.fault()
	m.powerOff()
	cl.run(stall + sec)
	cl.wantGap(stall)
	return true
}

// callRolls has every data host that runs call the roll.
func (cl *cluster) callRolls() core.HealthReports {
	rolls, asked := core.HealthReports{}, 0
	for _, h := range cl.hosts {
		if h.up {
			asked++
			q := cl.newRequest(h, nil)
			q.onRoll = func(r core.HealthReport) { rolls[h.uuid] = r }
			h.post(core.HealthCheck{Ticket: q.ticket})
		}
	}
	cl.until(core.RollCallWithin+noise, func() bool { return len(rolls) == asked })
	return rolls
}
