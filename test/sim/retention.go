package main

import (
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// pinnedAfter returns the index after which a state machine at applied pins the log, or zero if it
// has no pin. It models a pipe that is repeatedly created, ships in two steps, and is removed.
func (cl *cluster) pinnedAfter(applied id.Index) id.Index {
	if cl.pinStep == 0 || applied/cl.pinStep%3 == 2 {
		return 0
	}
	return max(applied-applied%cl.pinStep, 1)
}

// pinState is the checker's record of the retention pins during one incarnation of a host.
type pinState struct {
	applied      map[id.Group]id.Index // as reported to the machine
	mayCompactTo map[id.Group]id.Index // up to here the log exceeded its budget, or disk space was low
	tight        bool
	full         bool
}

// retain sends the machine the retention pin that the state has at applied.
func (r *replica) retain(applied id.Index) {
	if cl := r.host.cluster; cl.pinStep != 0 {
		r.host.post(core.RetainAtMost{Group: r.group.id, Bytes: cl.pinBudgetBytes})
		r.host.post(core.Retain{Group: r.group.id, After: cl.pinnedAfter(applied)})
	}
}

// allowForcedCompaction records how far the step that handles events may compact the log in spite
// of a pin. The compaction itself is written later.
func (h *host) allowForcedCompaction(events []core.Event) {
	cl, x := h.cluster, &h.pins
	if cl.pinStep == 0 {
		return
	}
	short := x.tight || x.full
	for _, e := range events {
		switch e := e.(type) {
		case core.Attach:
			x.applied[e.Group] = e.Applied
		case core.Applied:
			x.applied[e.Group] = max(x.applied[e.Group], e.Index)
		case core.DiskTight:
			x.tight = e.KeepBytes > 0
		case core.DiskSpace:
			x.full = e.Full
		}
		short = short || x.tight || x.full
	}
	for g, applied := range x.applied {
		for x.mayCompactTo[g] < applied && (short || cl.pinBudgetBytes > 0 && h.store.log.Pinned(g, x.mayCompactTo[g]) > cl.pinBudgetBytes) {
			x.mayCompactTo[g]++
		}
	}
}

// checkCompaction checks P6 of docs/internals/pipes.md.
func (h *host) checkCompaction(w core.Write) {
	for _, op := range w.Ops {
		after := h.cluster.pinnedAfter(h.pins.applied[op.Group])
		if after != 0 && op.Compact > max(after, h.pins.mayCompactTo[op.Group]) {
			h.cluster.fail("P6", "%s compacts the log of group %d up to %d, but it is pinned after %d", h.name, op.Group, op.Compact, after)
		}
	}
}

// pinnedLogChaos pins the log during random faults, with or without a budget and low disk space.
func pinnedLogChaos(cl *cluster) {
	cl.pinStep, cl.pinBudgetBytes = 100<<cl.pick(5), uint64(cl.pick(3))<<(10+cl.pick(6))
	if cl.chance(0.3) {
		tightDisksChaos(cl)
		return
	}
	cl.setUp(2, 1)
	cl.startClients(2)
	c := &chaos{cluster: cl}
	c.injectFaults(8 * sec)
	c.healAndCheck()
	c.continueWithDeadMember(2)
}
