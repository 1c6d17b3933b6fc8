package core

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lets the better disk win after a power cut (R58 in docs/internals/quorum.md). It runs
// inside Machine.Step, which owns all its state.
//
// Raft assumes that a synced write survives. A cheap SSD can lose its last writes in a power cut,
// and the log then looks intact but is too short. An idle arbitrator cannot notice that, because
// its position is up to 5 s old. Another data voter can: it has every acknowledged entry (I5), and
// refuses its vote to a shorter log. A replica that is attached after a power cut therefore ignores
// the arbitrator's pre-vote for a while, so that it can win only with the other data voters.
//
// The replica stops waiting as soon as it knows a leader, and does not wait at all if it had
// recorded that the other data voters were behind (group.ahead).
//
// This file only drops messages, so it cannot affect Raft's safety.

type (
	// PowerLost reports that the disk may have lost synced writes before this Machine was started.
	// Until Wait has passed, the attached replicas need the other data voters to become leader.
	PowerLost struct{ Wait time.Duration }

	// EndPeerWait ends the wait of PowerLost for one group, whose other data voters cannot vote.
	EndPeerWait struct{ Group id.Group }
)

func (PowerLost) event()   {}
func (EndPeerWait) event() {}

// peerWait returns how much longer g ignores the arbitrator's pre-vote, or zero.
func (m *Machine) peerWait(g *group) time.Duration {
	if !g.election.awaitsPeer || g.fault != nil {
		return 0
	}
	return max(0, m.peerWaitUntil-m.now)
}

// ignoresPreVote reports whether to drop the response r to a pre-vote. The arbitrator's rejection is
// kept, because it may carry a term that this replica has forgotten.
func (m *Machine) ignoresPreVote(g *group, sender Member, r *raftpb.Message) bool {
	return sender.Witness && !r.GetReject() && m.peerWait(g) > 0
}

// recordAhead updates g.ahead. The change is written no later than the next entries.
//
// If the mark survives a power cut, so does the log before it. An entry that was acknowledged after
// the mark was also sent to the arbitrator, which refuses its vote to a log without that entry.
func (m *Machine) recordAhead(g *group, ahead bool) {
	if g.ahead == ahead {
		return
	}
	g.ahead = ahead
	g.writes.record = true
	m.writeLazily(g)
}
