package main

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// recoverTool models tnode recover on a stopped host, as the arbitrator sees it. It requests
// permission until it gets an answer or is interrupted.
type recoverTool struct {
	host   *host
	ended  bool
	answer peer.Permission // zero if interrupted
}

// recover starts the tool for a stopped host. 5% of its frames are lost.
func (cl *cluster) recover(h *host, a *witness, g *group) *recoverTool {
	t := &recoverTool{host: h}
	a.tools[h.uuid] = t
	ask := []peer.Message{{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{
		Witness: a.uuid, Dnode: h.number, Replicas: []peer.WitnessReplica{{Group: g.id, Replica: g.witnessID()}},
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

// end ends the tool with an answer, or with zero for an interruption.
func (a *witness) end(t *recoverTool, answer peer.Permission) {
	t.ended, t.answer = true, answer
	delete(a.tools, t.host.uuid)
}

// answered passes an answer to the tool that is running for a directory, if any.
func (a *witness) answered(to id.UUID, s peer.RecoveryResponse) {
	a.cluster.tracef("%s answers %d to tnode recover for %s", a.name, s.Permission, to.Short())
	if t := a.tools[to]; t != nil && s.Permission != peer.RetryLater {
		a.end(t, s.Permission)
	}
}

// present lists the connected hosts and running tools, apart from the directory except.
func (a *witness) present(except id.UUID) (list []arbitrator.ConnectedHost) {
	for _, h := range a.cluster.hosts {
		if h.uuid != except && (a.tools[h.uuid] != nil || a.cluster.net.path(&a.box, &h.box).conn != 0) {
			list = append(list, arbitrator.ConnectedHost{Directory: h.uuid, Dnode: h.number})
		}
	}
	return list
}

// survivors returns the survivor records in the store, after checking that no durable one is
// missing. Unsynced records may or may not be present.
func (a *witness) survivors() []arbitrator.Survivor {
	found := a.store.Survivors()
	for c, s := range a.durableSurvivors {
		if !slices.ContainsFunc(found, func(x arbitrator.Survivor) bool { return x.Cluster == c }) {
			a.cluster.fail("disk", "%s has lost the record that %s continued alone", a.name, s.Directory.Short())
		}
	}
	a.durableSurvivors = maps.Collect(func(yield func(id.Cluster, arbitrator.Survivor) bool) {
		for _, s := range found {
			if !yield(s.Cluster, s) {
				return
			}
		}
	})
	return found
}
