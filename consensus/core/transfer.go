package core

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file starts and cancels leader transfers inside Step. A leader transfers a group on request,
// when its host stops (R33), when its disk is bad (transferWhileFull, avoidBadDisks), when it is being removed
// (endJoint), to follow the mnode's leader (collocate, R44), and to reach a preferred host, one with
// a lower rank (preferLeader in preference.go). The last two are optional and are called moves here,
// although no replica changes its host. The target refuses if it could not serve at once
// (servesSoon). The rules are in docs/internals/quorum.md.
//
// The Machine owns all the state. A data voter is a voting member other than the arbitrator
// (witness), and g.match(r) is the last entry known to be durable on member r.

// lastMove records when collocate or preferLeader last moved a group, and how long leadership must
// be stable before the next move (R44).
type lastMove struct {
	at          time.Duration
	stableFor   time.Duration
	noWaitUntil time.Duration // until then, preferLeader may make one move without waiting
}

// record stores the time of a move. The stable time doubles if the previous move was recent, and otherwise
// returns to initial.
func (l *lastMove) record(now, initial time.Duration) {
	stableFor := initial
	if l.at > 0 && now-l.at < flapWindow {
		stableFor = min(2*max(l.stableFor, initial), maxStableFor)
	}
	*l = lastMove{at: now, stableFor: stableFor}
}

const (
	movesPerSecond = 50               // rate limit of collocate, for all groups together
	maxStableFor   = 60 * time.Second // limit of the backoff between moves of one group
	hungCooldown   = 30 * time.Second // collocate avoids a host for this long after its disk hung
)

// collocate transfers leadership of g to the host that leads the mnode. With two data hosts, a
// partition between them then leaves one host leading all groups (R44).
//
// The move is optional, so it waits until it is cheap: the target has the whole log, its disk is not
// slow and has not hung recently, and the leaders of g and of the mnode have been stable. The required stable
// time doubles if g moves repeatedly.
func (m *Machine) collocate(g *group) {
	mn := m.groups[id.Mnode]
	if g.id == id.Mnode || mn == nil || mn.leader == 0 || mn.leading() || !g.ready() || m.stopping {
		return
	}
	host := mn.conf.members[mn.leader].UUID
	voters := g.conf.dataVoters()
	at := slices.IndexFunc(voters, func(r id.Replica) bool { return g.conf.members[r].UUID == host })
	unrankedPair := len(m.sites.Hosts) <= 2 && !m.sites.ranked && len(voters) == 2
	if !unrankedPair || at < 0 || m.moves >= movesPerSecond {
		return
	}
	to, stableFor := voters[at], max(g.election.lastMove.stableFor, m.conf.StableFor)
	safe := m.inSync(g) && g.match(to) == g.lastIndex && !m.peer(host).hungOrSlow(m.now)
	if !safe || m.now-max(g.leaderSince, mn.leaderSince) < stableFor {
		return
	}
	g.election.lastMove.record(m.now, m.conf.StableFor)
	m.moves++
	m.out.report(g.id, false, "transferring leadership to the mnode master", "to", host.Short())
	m.transfer(g, to, CauseMoved)
}

// transferTarget returns the data voter that can take over soonest, or zero if none is available.
// During a membership change, it considers only the new set of voters.
func (m *Machine) transferTarget(g *group) id.Replica {
	var best id.Replica
	for _, r := range g.conf.voters[0] {
		if r == g.self || g.conf.members[r].Witness {
			continue
		}
		if !m.responsive(g, r) || g.progress[r].State == tracker.StateSnapshot || m.refusedRecently(g, r) {
			continue
		}
		if best == 0 || m.betterTarget(g, r, best) {
			best = r
		}
	}
	return best
}

// betterTarget reports whether r should take over rather than other. The rank decides between
// replicas that both keep up, and otherwise the longer log.
func (m *Machine) betterTarget(g *group, r, other id.Replica) bool {
	if a, b := m.hostOf(g, r).Rank, m.hostOf(g, other).Rank; a != b && m.keepsUp(g, r) && m.keepsUp(g, other) {
		return a < b
	}
	return g.match(r) > g.match(other)
}

// setDiskFull records whether the disk is full. A leader with a full disk refuses every write, so it
// transfers leadership to a host that may have space.
func (m *Machine) setDiskFull(full bool) {
	was := m.full
	m.full = full
	if full && !was {
		m.fullTransferAt = m.now
		m.transferWhileFull()
	}
}

// fullTransferInterval limits how often two full hosts pass their groups back and forth. Each transfer
// interrupts reads for an election.
const fullTransferInterval = 30 * time.Second

// transferWhileFull transfers the groups that a full host leads to responsive replicas. It skips groups that
// could not commit without this host, because a full host accepts no entries as a follower.
func (m *Machine) transferWhileFull() {
	if !m.stopping && m.now >= m.fullTransferAt && m.transferAll(m.hasQuorumWithoutSelf, CauseDiskFull) {
		m.fullTransferAt = m.now + fullTransferInterval
	}
}

// hasQuorumWithoutSelf reports whether the responsive members of g, including the arbitrator, form a quorum
// without this host.
func (m *Machine) hasQuorumWithoutSelf(g *group) bool {
	return g.conf.quorum(func(mem Member) bool {
		if mem.Witness {
			l := m.peer(mem.UUID)
			return l.heard && !l.exited && m.now-l.heardAt < 2*m.conf.PulseInterval
		}
		return mem.Replica != g.self && m.responsive(g, mem.Replica)
	})
}

// anyGroup is a filter for transferAll that accepts every group.
func anyGroup(*group) bool { return true }

// transferAll starts a leader transfer for every group that this host leads and for which may
// returns true (R33). It reports whether it started any.
func (m *Machine) transferAll(may func(*group) bool, why Cause) (moved bool) {
	for _, g := range m.sorted() {
		if g.fault != nil || !g.leading() || g.transferring() || !may(g) {
			continue
		}
		m.guard(g, func() {
			if to := m.transferTarget(g); to != 0 {
				m.transfer(g, to, why)
				moved = true
			}
		})
	}
	return moved
}

// transfer starts a leader transfer and records its cause.
func (m *Machine) transfer(g *group, to id.Replica, why Cause) {
	g.transfer = transfer{cause: why, at: m.now}
	g.node.TransferLeader(uint64(to))
	m.touch(g)
}

// transferTimeout is the timeout for a leader transfer. The library refuses proposals during a
// transfer, and would otherwise wait for a full election timeout.
const transferTimeout = 500 * time.Millisecond

// expireTransfer cancels a leader transfer that has timed out.
func (m *Machine) expireTransfer(g *group) {
	if g.leading() && g.transfer.cause != CauseUnknown && m.now-g.transfer.at >= transferTimeout && g.transferring() {
		g.node.TransferLeader(uint64(g.self))
	}
}

// transferring reports whether a leader transfer is in progress.
func (g *group) transferring() bool { return g.node.BasicStatus().LeadTransferee != raft.None }

// maxBehind is the number of committed entries that a replica may still have to apply when it
// accepts a leader transfer. That takes a few milliseconds; R33 allows less than 100 ms in total.
const maxBehind = 1024

// servesSoon reports whether this replica could serve at once if it led.
func (g *group) servesSoon() bool {
	return !g.installingSnapshot() && g.commit() <= g.applied+maxBehind
}

// transferRetryDelay is the delay before retrying a transfer to a replica that was not ready.
const transferRetryDelay = 200 * time.Millisecond

// handleUnready cancels a leader transfer whose target has responded that it could not serve at once.
// The library then accepts proposals again.
func (m *Machine) handleUnready(g *group, msg *peer.Message) {
	if !g.leading() || msg.Term != g.term || g.node.BasicStatus().LeadTransferee != uint64(msg.From) {
		return
	}
	g.node.TransferLeader(uint64(g.self)) // a transfer to the leader itself cancels the pending one
	g.notReady[msg.From] = m.now
	if g.transfer.cause == CauseDiskFull {
		m.fullTransferAt = m.now + transferRetryDelay
	}
	g.transfer = transfer{}
	m.out.report(g.id, false, "leader transfer refused: the target replica is not ready", "to", g.conf.members[msg.From].UUID.Short())
}

// refusedRecently reports whether r refused a transfer less than transferRetryDelay ago.
func (m *Machine) refusedRecently(g *group, r id.Replica) bool {
	at, refused := g.notReady[r]
	return refused && m.now-at < transferRetryDelay
}
