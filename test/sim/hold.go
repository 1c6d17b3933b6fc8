package main

import (
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// heldAfter is behind which entry a state holds the log once it has applied another; zero: it does not. It
// stands for a pipe that is made, ships in two leaps, and is removed, again and again.
func (cl *cluster) heldAfter(applied id.Index) id.Index {
	if cl.holdLeap == 0 || applied/cl.holdLeap%3 == 2 {
		return 0
	}
	return max(applied-applied%cl.holdLeap, 1)
}

// holds is what the checker knows of the holds of one life of a host.
type holds struct {
	applied map[id.Group]id.Index // as the machine has been told
	excused map[id.Group]id.Index // so far the log was beyond its budget, or the disk short of room
	tight   bool
	full    bool
}

// retain tells the machine what the state holds at an entry.
func (r *replica) retain(applied id.Index) {
	if cl := r.host.cluster; cl.holdLeap != 0 {
		r.host.post(core.RetainAtMost{Group: r.group.id, Bytes: cl.holdBudget})
		r.host.post(core.Retain{Group: r.group.id, After: cl.heldAfter(applied)})
	}
}

// excuseCuts notes how far the step with these events may cut what is held. A cut is written later.
func (h *host) excuseCuts(events []core.Event) {
	cl, x := h.cluster, &h.holds
	if cl.holdLeap == 0 {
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
		for x.excused[g] < applied && (short || cl.holdBudget > 0 && h.store.log.Pinned(g, x.excused[g]) > cl.holdBudget) {
			x.excused[g]++
		}
	}
}

// checkCuts is P6 of docs/pipes.md.
func (h *host) checkCuts(w core.Write) {
	for _, op := range w.Ops {
		after := h.cluster.heldAfter(h.holds.applied[op.Group])
		if after != 0 && op.Compact > max(after, h.holds.excused[op.Group]) {
			h.cluster.fail("P6", "%s cuts the log of group %d up to %d, and it is held behind %d", h.name, op.Group, op.Compact, after)
		}
	}
}

// heldLogChaos has the log held through any fault, with or without a budget and tight disks.
func heldLogChaos(cl *cluster) {
	cl.holdLeap, cl.holdBudget = 100<<cl.pick(5), uint64(cl.pick(3))<<(10+cl.pick(6))
	if cl.chance(0.3) {
		tightDisksChaos(cl)
		return
	}
	cl.cell(2, 1)
	cl.startClients(2)
	c := &chaos{cluster: cl}
	c.storm(8 * sec)
	c.calm()
	c.afterDeath(2)
}
