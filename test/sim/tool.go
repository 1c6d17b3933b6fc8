package main

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// tool is tnode recover on a stopped host, as far as the arbitrator hears of it:
// it asks for permission until there is an answer or somebody interrupts it.
type tool struct {
	host   *host
	ended  bool
	answer peer.Permission // zero: interrupted
}

// recover runs the tool for a stopped host. Frames are lost now and then.
func (cl *cluster) recover(h *host, a *witness, g *group) *tool {
	t := &tool{host: h}
	a.tools[h.uuid] = t
	ask := []peer.Message{{Kind: peer.KindSurvive, Survive: &peer.Survive{
		Witness: a.uuid, Dnode: h.number, Seats: []peer.Seat{{Group: g.id, Replica: g.witnessSeat()}},
	}}}
	var again func()
	again = func() {
		if t.ended {
			return
		}
		if cl.chance(0.95) {
			a.receive(h.uuid, a.uuid, ask)
		}
		cl.after(300*ms, again)
	}
	again()
	return t
}

// end is an answer, or an interruption.
func (a *witness) end(t *tool, answer peer.Permission) {
	t.ended, t.answer = true, answer
	delete(a.tools, t.host.uuid)
}

// answered brings an answer to the tool that runs for a directory, if one does.
func (a *witness) answered(to id.UUID, s peer.Survivor) {
	a.cluster.tracef("%s answers %d to tnode recover for %s", a.name, s.Permission, to.Short())
	if t := a.tools[to]; t != nil && s.Permission != peer.AskAgain {
		a.end(t, s.Permission)
	}
}

// present lists who is connected but for one: hosts, and tools on stopped ones.
func (a *witness) present(but id.UUID) (list []arbitrator.Present) {
	for _, h := range a.cluster.hosts {
		if h.uuid != but && (a.tools[h.uuid] != nil || a.cluster.net.path(&a.box, &h.box).conn != 0) {
			list = append(list, arbitrator.Present{Directory: h.uuid, Dnode: h.number})
		}
	}
	return list
}

// survivors returns what the store holds of them, after a look whether that is
// what was durable. Of what was not, a part may be there.
func (a *witness) survivors() []arbitrator.Survivor {
	found := a.store.Survivors()
	for c, s := range a.alone {
		if !slices.ContainsFunc(found, func(x arbitrator.Survivor) bool { return x.Cluster == c }) {
			a.cluster.fail("disk", "%s has forgotten that %s went on alone", a.name, s.Directory.Short())
		}
	}
	a.alone = maps.Collect(func(yield func(id.Cluster, arbitrator.Survivor) bool) {
		for _, s := range found {
			if !yield(s.Cluster, s) {
				return
			}
		}
	})
	return found
}
