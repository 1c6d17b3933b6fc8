package node

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// An old copy is a stale data directory, such as one restored from a disk image. Its host has
// forgotten acknowledgements and votes, so its vote or its log could undo committed writes (R42).
// The whole host therefore permanently stops participating in the cluster. The process keeps
// running so that an operator can read the reason.
//
//	           refused by a host, or at its start by the arbitrator
//	serving ─────────────────────────────────────────────────────▶ old copy
//	   ▲                                                            │   ▲
//	   └── tnode start --trust-directory, if only an arbitrator ────┘   │
//	       has refused it                                               │
//	                    start with a directory that is marked as one ───┘
//
// A directory can be replaced only while no process uses it. Once an arbitrator has accepted this
// process, its later rejections are therefore ignored, unless they report that another host was
// recovered without this one. This keeps a compromised arbitrator from stopping serving hosts. At
// startup its rejection counts: if the other host was down, the arbitrator may be the only witness
// of writes that this directory lacks.

// noteRefusal is called when a peer rejects this directory as stale. It does not block; only
// the first rejection is needed.
func (n *Node) noteRefusal(by peer.Remote, why string) {
	if n.record.Overrules(by.UUID) {
		return
	}
	r := refusal{why: fmt.Sprintf("found by dnode %d (%s): %s", by.Host, by.Addr, why)}
	if by.Host == 0 {
		if in := n.letIn.Load(); in != nil && *in == by.UUID && peer.CauseOf(why) != peer.Abandoned {
			n.unheeded.Do(func() {
				n.log.Error("the arbitrator calls this directory an old copy, and has let it in before: it is not believed; look who runs it, and replace it if that is not you", "arbitrator", by.UUID.Short(), "why", why)
			})
			return
		}
		r = refusal{why: "found by the arbitrator: " + why, arbitrator: by.UUID}
	}
	select {
	case n.refused <- r:
	default:
	}
}

// refusal is a peer's claim that this directory is stale.
type refusal struct {
	why        string
	arbitrator id.UUID // the arbitrator that made the claim; zero for a data host
}

// becomeOldCopy stops all components that serve or vote, and marks the directory as stale for
// later starts.
func (n *Node) becomeOldCopy(r refusal) {
	if n.isOldCopy() {
		return
	}
	n.host.BecomeOldCopy(oldCopyTexts(n.host.Dnode(), r)) // clients get this error from now on
	n.net.MarkOldCopy()
	n.net.SetPeers(nil)
	if err := n.record.MarkOldCopy(r.why, r.arbitrator); err != nil {
		n.log.Error("the next start will not know that this directory is an old copy", "err", err)
	}
	n.log.Error("this host has stopped: its data directory is an old copy", "text", n.host.Readiness().Err().Error())
	n.parts.stopOnly("gossip", "host", "groups")
}

// isOldCopy reports whether the data directory is known to be stale.
func (n *Node) isOldCopy() bool { return n.host.Readiness().State == host.OldCopy }

// oldCopyTexts returns the description and the remedy for a stale directory. The remedy never
// suggests deleting anything: the host cannot determine which of two directories is current, or
// whether the current one is lost.
func oldCopyTexts(d id.Host, r refusal) (what, next string) {
	if peer.CauseOf(r.why) == peer.Cloned {
		return fmt.Sprintf("dnode %d runs on two machines, and this is the second (%s): it serves and votes nothing", d, r.why),
			fmt.Sprintf("stop tnode here; if dnode %d is to be on this machine, stop the other one first, move what is in dataDir here aside and copy the directory from there", d)
	}
	takeBack := ""
	if !r.arbitrator.IsZero() { // an operator may override the arbitrator
		takeBack = "; if you know that it is the true directory, and nothing newer is anywhere: tnode start --trust-directory"
	}
	return fmt.Sprintf("this directory is an old copy of dnode %d (%s): it serves and votes nothing", d, r.why),
		fmt.Sprintf("stop tnode here and put the true directory back, from whatever disk or machine has it; only if it is lost for good, move what is in dataDir aside, start tnode and type RESTORE DNODE %d on another host%s", d, takeBack)
}

// receive handles a frame from the network.
func (n *Node) receive(from peer.Remote, class peer.Class, msgs []peer.Message) {
	if n.isOldCopy() {
		return
	}
	if from.Host == 0 {
		n.lineages.HeardAnswers(from, msgs)
	}
	n.groups.Receive(from.UUID, class, msgs)
}

// linked handles a change of a connection's state.
func (n *Node) linked(r peer.Remote, s peer.LinkState) {
	if s != peer.LinkUp {
		n.lineages.LinkLost()
	} else if r.Host == 0 {
		n.letIn.Store(&r.UUID)
	}
	n.gossip.linked(r, s)
	if !n.isOldCopy() {
		n.groups.Linked(r.UUID, s)
	}
}

// startMarked starts the components that run with a stale directory. The HTTP server and the
// network report the condition to clients and peers, and the alarms to the operator.
func (n *Node) startMarked(r refusal) {
	n.host.BecomeOldCopy(oldCopyTexts(n.host.Dnode(), r))
	n.net.MarkOldCopy()
	n.log.Error("this host does not start: its data directory is an old copy", "text", n.host.Readiness().Err().Error())
	n.parts.start("network", n.runNet)
	n.parts.start("clock", n.clock.run)
	n.parts.start("alarms", n.alarms.run)
	n.parts.start("teller", n.teller.run)
	n.parts.start("http", n.runHTTP)
	n.config.Ready() // there is nothing to wait for, and a restart would not help
}

// verify rejects directories that a recovery on this host abandoned (R35), and stale ones (R42).
func (n *Node) verify(c id.Cluster, u id.UUID, l peer.Lineage) error {
	if err := n.record.GivenUp(u); err != nil {
		return err
	}
	return n.lineages.Verify(c, u, l)
}
