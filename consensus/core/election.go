package core

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides when a replica campaigns, and slows the Raft library's clock for a distant
// arbitrator (witness). It runs inside Machine.Step, which owns all its state. Rules such as R32
// are in docs/internals/quorum.md.
//
// The Raft library starts an election after an election timeout, measured by tickRaft, and on a
// leader transfer (transfer.go). A replica campaigns earlier when waiting is known to be useless:
//
//	it is the only voter                                 campaignAlone
//	its group is formed on the mnode leader's host       campaignIfMnodeLeader (R44)
//	it has installed a snapshot and there is no leader   campaignAfterSnapshot (R3)
//	its leader's process has exited                      peerExited (R32)
//	its leader's host is silent                          watchLeader (R50)
//	its leader's disk hangs                              handleHung (R43)
//	two candidates have split the vote                   breakTie (R32)
//	it was deposed by a candidate that has not won       campaignAfterDeposition (R32)
//	its turn has come, in a cluster with sites           scheduleCampaign (sites.go)
//	all groups of a pair campaign on this tick           campaignInStep (side.go)
//
// Invariants: only a formed voter that has not failed campaigns (canLead), and never while it
// installs a snapshot (route). This file does not influence which candidate may win, so a needless
// campaign costs time but never an entry.
//
// A group is formed once the mnode has confirmed that all its members exist. A lease is a short
// time after a leader's message in which the arbitrator votes for no other candidate.

// election is a replica's election state.
type election struct {
	previous   previousLeader // the last leader, for failover reports and for ending its lease
	partOfTick time.Duration  // fraction of a tick not yet passed to the library (tickRaft)
	tie        tie            // a split vote that this replica will retry early
	takeover   takeover       // an attempt to replace a leader whose disk hangs
	lastMove   lastMove       // backoff for moving the group to a better host
	standIn    standIn        // whether the arbitrator's vote counts

	// leaderHeardAt is the time of the last Raft message from the current or the previous leader.
	leaderHeardAt time.Duration
	// nextTermAt is the time from which the gate admits another later term from an arbitrator (gate.go).
	nextTermAt time.Duration

	scheduled   scheduledCampaign // a campaign that is due later
	requestedAt time.Duration     // when the arbitrator was last asked for its vote
	waited      time.Duration     // since then, without stalls of the connection; see campaignInStep
	request     voteRequest       // the last one to an arbitrator

	// early is the last pre-vote request that arrived before this replica was formed, or nil.
	early *peer.Message
}

// voteRequest is a copy of a request for an arbitrator's vote.
type voteRequest struct {
	to     id.UUID
	msg    peer.Message
	sentAt time.Duration
}

// canLead reports whether this replica may campaign. During a membership change, both the incoming
// voters (voters[0]) and the outgoing ones (voters[1]) may.
func (g *group) canLead() bool {
	return g.formed && g.fault == nil && !g.leading() && g.conf.isVoter(g.self)
}

// campaign starts an election if this replica may lead. A refusal by the library is harmless.
func (g *group) campaign() {
	if g.canLead() {
		_ = g.node.Campaign()
	}
}

// campaignAlone makes a starting replica campaign immediately if it is the only voter.
func (g *group) campaignAlone() {
	if g.conf.alone() {
		g.campaign()
	}
}

// campaignIfMnodeLeader makes a new group's replica campaign if this host leads the mnode (R44).
func (m *Machine) campaignIfMnodeLeader(g *group) {
	if mn := m.groups[id.Mnode]; mn != nil && mn.leading() {
		g.campaign()
	}
}

// keepEarlyPreVote keeps a member's request for a pre-vote until this replica is formed. The hosts read that a
// group is formed at slightly different times. A candidate that got no response would wait for the failover timeout (R60).
func (g *group) keepEarlyPreVote(from id.UUID, msg *peer.Message) {
	sender, known := g.conf.members[msg.From]
	if known && sender.UUID == from && msg.Kind == peer.KindRaft && msg.Raft.GetType() == raftpb.MsgPreVote {
		g.election.early = new(*msg)
	}
}

// answerEarlyPreVote handles the request that keepEarlyPreVote has kept, as if the network had delayed it.
func (m *Machine) answerEarlyPreVote(g *group) {
	if early := g.election.early; early != nil {
		g.election.early = nil
		m.receiveRaft(g, g.conf.members[early.From].UUID, early)
	}
}

// campaignAfterSnapshot campaigns if there is no leader. Campaigns were suppressed while the snapshot
// was being installed.
func (g *group) campaignAfterSnapshot() {
	if g.leader == 0 {
		g.campaign()
	}
}

// peerExited handles a host whose process is known to have exited, without waiting for a timeout.
// In each group that it led, the remaining data voter with the lowest replica id campaigns
// immediately. The others forget their leader, so that they can vote (R32). A host's campaigns
// share frames and one sync, so they need no limit.
func (m *Machine) peerExited(u id.UUID, cause Cause) {
	l := m.peer(u)
	l.exited, l.goodbye = true, l.goodbye || cause == CauseStopped
	m.recordCause(u, cause)

	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		m.touch(g)
		if g.leader == 0 || g.conf.members[g.leader].UUID != u || !g.canLead() {
			continue
		}

		m.guard(g, func() {
			switch {
			case m.sites.several:
				m.replaceLeader(g)
			case g.firstAlive(m) == g.self:
				g.campaign()
			default:
				// A follower that still knows its leader would ignore the candidate until its election timeout.
				_ = g.node.ForgetLeader()
			}
		})
	}
}

// firstAlive returns the data voter with the lowest id whose process is not known to have exited.
func (g *group) firstAlive(m *Machine) id.Replica {
	for _, r := range g.conf.dataVoters() {
		if r == g.self || !m.peer(g.conf.members[r].UUID).exited {
			return r
		}
	}
	return g.self
}

// scheduledCampaign is a campaign that is due at a given time, unless the term has changed by then.
type scheduledCampaign struct {
	term id.Term // zero: none
	at   time.Duration
	// An attempt before retryUntil is repeated after retryAfter. A voter ignores an attempt if it
	// has not given up on the leader yet.
	retryAfter, retryUntil time.Duration
	// unlessVoted cancels the campaign if this replica has voted in term by then.
	unlessVoted bool
}

// campaignIfDue starts the scheduled campaign, unless another election has made it unnecessary.
func (m *Machine) campaignIfDue(g *group) {
	due := g.election.scheduled
	if due.term == 0 || m.now < due.at {
		return
	}
	g.election.scheduled = scheduledCampaign{}

	s := g.node.BasicStatus()
	if due.unlessVoted && s.GetVote() != raft.None {
		return
	}
	if s.Lead == raft.None && s.RaftState != raft.StateCandidate && id.Term(s.GetTerm()) == due.term {
		g.campaign()
		if m.now < due.retryUntil {
			due.at = m.now + due.retryAfter
			g.election.scheduled = due
		}
	}
}

// campaignAfterDeposition schedules a campaign for a leader that has just learned of a higher term
// without a leader (R32). The candidate of that term may be unable to win, because this replica has
// renewed its lease or fed new entries to the arbitrator since the pre-vote. The delay lets a
// candidate that can win do so.
func (m *Machine) campaignAfterDeposition(g *group) {
	// A leader that steps down within its term still has its own vote, and the target of a
	// transfer has received it. Its request can also arrive just after another message of the new term.
	if g.leader == 0 && g.node.BasicStatus().GetVote() == raft.None && !m.disk.hung && !m.stopping {
		g.election.scheduled = scheduledCampaign{term: g.term, at: m.now + m.conf.Tick/2 + 2*m.witnessRTT(g), unlessVoted: true}
	}
}

// tie is a split vote after which this replica is to retry first.
type tie struct {
	term id.Term // zero: none
	at   time.Duration
}

// detectSplitVote handles a vote request for a term in which this replica has also campaigned. If the third
// member is down or refuses both, neither gets a majority, and both would wait for another election timeout,
// possibly an equal one. Instead, the candidate with the longer log retries early. If the logs are
// equal, the lower id does (R32).
func (m *Machine) detectSplitVote(g *group, r *raftpb.Message) {
	own, last := g.node.BasicStatus(), g.log.last
	campaigned := own.RaftState == raft.StateCandidate || lostElection(own)
	if !campaigned || own.GetTerm() != r.GetTerm() {
		return
	}
	first := cmp.Or(cmp.Compare(last.Term, id.Term(r.GetLogTerm())), cmp.Compare(last.Index, id.Index(r.GetIndex())),
		cmp.Compare(r.GetFrom(), uint64(g.self)))
	if first > 0 {
		g.election.tie = tie{term: id.Term(own.GetTerm()), at: m.now}
	}
}

// lostElection reports whether a replica has campaigned in its term, has given up, and knows no leader.
// The library makes a candidate a follower as soon as a majority has refused it.
func lostElection(s raft.BasicStatus) bool {
	return s.RaftState == raft.StateFollower && s.GetVote() == s.ID && s.Lead == raft.None
}

// breakTie retries a split election, unless a slow arbitrator has decided it in the meantime.
//
// It also retries one that this replica has lost. The hosts of a pair campaign at equal intervals
// (campaignInStep), so two that have collided once would otherwise collide every time.
func (m *Machine) breakTie(g *group) {
	if g.election.tie.term == 0 {
		return
	}

	own := g.node.BasicStatus()
	lost := lostElection(own)
	if m.now-g.election.tie.at < m.tieDelay(g, lost) {
		return
	}

	undecided := own.RaftState == raft.StateCandidate || lost
	if undecided && id.Term(own.GetTerm()) == g.election.tie.term {
		g.campaign()
	}
	g.election.tie = tie{}
}

// tieDelay returns the time from a split vote to its retry. A replica that has lost awaits no further vote.
func (m *Machine) tieDelay(g *group, lost bool) time.Duration {
	if lost {
		return m.conf.SilentAfter
	}

	wait := m.conf.SilentAfter
	// The loss of a site can take two elections in a row, and neighbouring turns can collide (R50).
	if m.sites.several || len(g.conf.dataVoters()) > 2 {
		wait = m.conf.Tick / 2
	}
	return wait + 2*m.witnessRTT(g) + m.voteDelay(g)
}

// takeover is an attempt to replace a leader whose disk hangs.
type takeover struct {
	from  id.Replica // that leader; zero if there is no attempt
	until time.Duration
}

// handleHung handles KindHung: the leader asks this host to take over (R43).
func (m *Machine) handleHung(g *group, msg *peer.Message) {
	from, ok := g.conf.members[msg.From]
	if !ok || m.disk.hung || g.leader != msg.From || g.term != msg.Term {
		return
	}
	l := m.peer(from.UUID)
	l.hung, l.hungAt = true, m.now
	if g.canLead() {
		g.election.takeover = takeover{from: msg.From, until: m.now + m.conf.Tick + 2*m.witnessRTT(g)}
		g.campaign()
	}
}

// clearHung clears the hung flag of a leader that still sends heartbeats and has not reported a
// hung disk recently. A follower must instead acknowledge an append (see answeredInTerm).
func (m *Machine) clearHung(u id.UUID) {
	if l := m.peer(u); l.hung && m.now-l.hungAt > 3*hungReportInterval {
		l.hung = false
	}
}

// ignoresHungLeader reports whether to drop an append or heartbeat from a hung leader during a takeover. The
// leader sends them continuously, and each would abort the pre-vote before the arbitrator responds.
// The window is as short as the arbitrator's round trip allows, so that replication resumes quickly
// if the leader stays.
func (g *group) ignoresHungLeader(from id.Replica, now time.Duration) bool {
	try := g.election.takeover
	return try.from == from && now < try.until && g.node.BasicStatus().RaftState == raft.StatePreCandidate
}

// electionExtension returns the extension of g's election timeout and quorum check for a distant
// arbitrator. The extended timeout covers detecting a silent replica and then querying the
// arbitrator, even at twice its usual round-trip time.
func (m *Machine) electionExtension(g *group) time.Duration {
	if rtt := m.witnessRTT(g); rtt > 0 {
		return max(0, m.conf.SilentAfter+2*m.conf.Tick+2*rtt-m.conf.election())
	}
	return 0
}

// extendedTimeout returns the election timeout of a leader or candidate. Only a vote waits for the
// arbitrator's disk.
func (m *Machine) extendedTimeout(g *group) time.Duration {
	timeout := m.conf.election() + m.electionExtension(g)
	if g.role == raft.StateCandidate {
		timeout += m.voteDelay(g)
	}
	return timeout
}

// repeatVoteRequest asks a slow arbitrator again, as often as a fast one would see a new election.
// Otherwise a lost request or response would cost the whole voteDelay. A repetition causes no write.
func (m *Machine) repeatVoteRequest(g *group) {
	r := &g.election.request
	if g.role != raft.StateCandidate || id.Term(r.msg.Raft.GetTerm()) != g.term {
		return
	}
	interval := m.conf.election() + m.electionExtension(g)
	if m.voteDelay(g) > interval && m.now-r.sentAt > interval {
		r.sentAt = m.now
		m.out.send(r.to, peer.Beats, r.msg)
	}
}

// tickRaft advances the library's clock by one tick. For a leader or candidate with a distant
// or slow arbitrator it skips some ticks, but a leader still sends a heartbeat on each.
//
// A leader that may not engage the arbitrator yet skips all ticks. Otherwise its quorum check could
// depose it just as the wait ends. So does a replica whose connection to the arbitrator has stalled.
func (m *Machine) tickRaft(g *group) {
	if g.leader == 0 {
		m.drain(g) // a message of this Step may have changed its role
	}

	mayNotEngage := g.leading() && len(g.feeders) > 0 && m.avoidsWitness(g)
	if mayNotEngage || m.awaitsRetransmission(g) {
		m.sendHeartbeats(g)
		return
	}

	m.repeatVoteRequest(g)
	if m.campaignsInStep(g) {
		m.campaignInStep(g)
		return
	}

	if g.role != raft.StateFollower {
		election := m.conf.election()
		// Pass on the fraction election/whole of the ticks. With a timeout of 500 ms and an
		// extension of 500 ms, that is every second tick.
		whole := m.extendedTimeout(g)
		g.election.partOfTick += election
		if g.election.partOfTick < whole {
			m.sendHeartbeats(g)
			return
		}
		g.election.partOfTick -= whole
	}

	g.node.Tick()
}

// sendHeartbeats sends the heartbeats of a tick that tickRaft skipped. It checks the library's term because
// g.role and g.term date from the last drain, and an earlier message in this Step may have ended
// the leadership.
func (m *Machine) sendHeartbeats(g *group) {
	if !g.leading() || g.raftTerm() != g.term {
		return
	}
	for _, r := range slices.Sorted(maps.Keys(g.progress)) {
		if r != g.self {
			m.route(g, &raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(g.self)), To: new(uint64(r)), Term: new(uint64(g.term)),
				Commit: new(uint64(min(g.match(r), g.commit()))), // never above the member's log
			})
		}
	}
}
