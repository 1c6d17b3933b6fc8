package main

import "slices"

// This file checks a pair in every state of its three links. A is the host that leads when the links
// fail, B the other host, and W the arbitrator.

// linkState is the set of directions that are cut on one link. Forward is from the first machine in
// the link's name to the second.
type linkState int

const (
	linkUp linkState = iota
	cutForward
	cutBackward
	linkDown
)

// linkStates holds the states of the links A-B, A-W and B-W.
type linkStates struct{ ab, aw, bw linkState }

const numLinkStates = 64

func nthLinkStates(n int) linkStates {
	return linkStates{linkState(n / 16), linkState(n / 4 % 4), linkState(n % 4)}
}

// master returns the host that must serve: any two machines with a working link are a majority.
// It also returns the number of leader changes that this takes.
func (s linkStates) master() (name string, changes int) {
	switch {
	case s.ab == linkUp || s.aw == linkUp:
		return "A", 0
	case s.bw == linkUp:
		return "B", 1
	}
	return "none", 0
}

func linkScenarios() []scenario {
	return []scenario{{"link-states", func(cl *cluster) { cl.checkLinkStates(nthLinkStates(cl.pick(numLinkStates))) }}}
}

func (n *network) setLink(from, to *box, s linkState) {
	if s&cutForward != 0 {
		n.cut(from, to)
	}
	if s&cutBackward != 0 {
		n.cut(to, from)
	}
}

// checkLinkStates cuts the links of a pair in sync under load, checks that exactly s.master serves all
// groups, and repairs the links. It returns the mode during the fault.
func (cl *cluster) checkLinkStates(s linkStates) (mode string) {
	cl.setUp(2, 3)
	cl.load.interval = moderateWrites
	a, b := cl.leader(), cl.follower()
	cl.until(20*sec, func() bool { return !slices.ContainsFunc(cl.groups, func(g *group) bool { return g.leader() != a }) })
	cl.wantArbitratorIdle(6 * sec)
	cl.run(cl.between(500*ms, sec))
	cl.markFault()
	cl.tracef("links %+v", s)
	cl.net.setLink(&a.box, &b.box, s.ab)
	cl.net.setLink(&a.box, &cl.arb().box, s.aw)
	cl.net.setLink(&b.box, &cl.arb().box, s.bw)
	cl.run(3 * sec)
	name, changes := s.master()
	master := map[string]*host{"A": a, "B": b}[name]
	wrong := func(g *group) bool {
		return a.replicas[g.id].leads != (a == master) || b.replicas[g.id].leads != (b == master)
	}
	if cl.until(4*sec, func() bool { return slices.ContainsFunc(cl.groups, wrong) }) {
		cl.dump()
		cl.fail("links", "%+v: the only master of all groups must be %s", s, name)
	}
	if master == nil {
		cl.wantNoAcks(sec)
	} else {
		cl.wantGap(3 * sec)
		mode = master.status(1).Mode.String()
	}
	cl.wantLeaderChanges(changes)
	cl.heal()
	cl.wantService(2 * sec)
	cl.wantArbitratorIdle(8 * sec)
	if master != nil {
		cl.wantLeaderChanges(changes)
	}
	return mode
}
