package node

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// A host whose data directory turns out to be an old copy of itself has
// forgotten what it acknowledged and voted. It must not take part in anything
// any more, as a whole and for ever: its vote or its log could undo what others
// rely on (R42). The process stays, so that an operator can read why.
//
//	           refused by a host, or at its start by the arbitrator
//	serving ─────────────────────────────────────────────────────▶ old copy
//	   ▲                                                            │   ▲
//	   └── tnode start --trust-directory, if only an arbitrator ────┘   │
//	       has said so                                                  │
//	                    start with a directory that is marked as one ───┘
//
// A directory is put back while no process runs over it. So an arbitrator that has once
// let this process in knows nothing new, but that others went on without this host: a
// stolen one can't stop hosts that serve. At a start its word counts: it may be the only
// one who has seen rows that this directory lacks, if the other host was down.

// noteRefusal takes the news that somebody refuses this directory. It never
// waits; the first news is enough.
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

// refusal is somebody's word that this directory is an old copy.
type refusal struct {
	why        string
	arbitrator id.UUID // whose word it is; zero: a data host's
}

// becomeOldCopy stops everything that serves or votes, and makes sure that no
// later start does.
func (n *Node) becomeOldCopy(r refusal) {
	if n.isOldCopy() {
		return
	}
	n.host.BecomeOldCopy(oldCopyTexts(n.host.Dnode(), r)) // from here on clients are answered with it
	n.net.MarkOldCopy()
	n.net.SetPeers(nil)
	if err := n.record.MarkOldCopy(r.why, r.arbitrator); err != nil {
		n.log.Error("the next start will not know that this directory is an old copy", "err", err)
	}
	n.log.Error("this host has stopped: its data directory is an old copy", "text", n.host.Readiness().Err().Error())
	n.parts.stopOnly("gossip", "host", "groups")
}

// isOldCopy reports whether the data directory is known to be one.
func (n *Node) isOldCopy() bool { return n.host.Readiness().State == host.OldCopy }

// oldCopyTexts says what an old copy is, and what to do. Nobody is told to delete
// anything: which of two directories is the true one the host can't know, and that the
// true one is lost only its operator does.
func oldCopyTexts(d id.Host, r refusal) (what, next string) {
	if peer.CauseOf(r.why) == peer.Cloned {
		return fmt.Sprintf("dnode %d runs on two machines, and this is the second (%s): it serves and votes nothing", d, r.why),
			fmt.Sprintf("stop tnode here; if dnode %d is to be on this machine, stop the other one first, move what is in dataDir here aside and copy the directory from there", d)
	}
	takeBack := ""
	if !r.arbitrator.IsZero() { // an operator may know better than it
		takeBack = "; if you know that it is the true directory, and nothing newer is anywhere: tnode start --trust-directory"
	}
	return fmt.Sprintf("this directory is an old copy of dnode %d (%s): it serves and votes nothing", d, r.why),
		fmt.Sprintf("stop tnode here and put the true directory back, from whatever disk or machine has it; only if it is lost for good, move what is in dataDir aside, start tnode and type RESTORE DNODE %d on another host%s", d, takeBack)
}

// receive takes a frame from the network.
func (n *Node) receive(from peer.Remote, class peer.Class, msgs []peer.Message) {
	if n.isOldCopy() {
		return
	}
	if from.Host == 0 {
		n.lineages.HeardAnswers(from, msgs)
	}
	n.groups.Receive(from.UUID, class, msgs)
}

// linked takes news of a connection.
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

// startMarked starts what an old copy still runs: the HTTP server, which says what it
// is, and the network, where it says so to whoever asks.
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

// verify refuses directories that were given up here (R35) and old copies (R42).
func (n *Node) verify(c id.Cluster, u id.UUID, l peer.Lineage) error {
	if err := n.record.GivenUp(u); err != nil {
		return err
	}
	return n.lineages.Verify(c, u, l)
}
