package core

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides where the groups of a cluster with several sites are led. Its state belongs to
// the Machine. It only starts campaigns and transfers, and withholds messages for a limited time,
// so it cannot affect Raft's safety. The invariants S1 to S7 are in docs/internals/sites.md.
// In identifiers, witness means the arbitrator.
//
// A beacon is the heartbeat that the mnode's leader sends to all data hosts. The quiet period is how
// long a preferred host must stay in sync before it is made the leader. It is Config.StableFor, or
// longer if the group has moved repeatedly.
//
//	problem                                      solution
//	a cut link would leave leaders in each site  awaitsMnode (S7)
//	the first candidate may have failed too      scheduleCampaign (S4)
//	leaders belong in the primary site           preferLeader (S6)

// Placement is the event that describes the cluster's data hosts. It replaces the previous one, and
// must not be modified afterwards. The zero value describes a pair without sites.
type Placement struct {
	Hosts []PlacedHost
	// DegradeAfter lists the groups whose writes need two copies, and how long each refuses
	// writes before it accepts a single copy. See copies.go.
	DegradeAfter map[id.Group]time.Duration
}

// PlacedHost is one data host of a Placement.
type PlacedHost struct {
	UUID id.UUID
	Site string // empty unless the cluster has several sites
	Rank int    // leaders prefer the hosts with the lowest rank
}

// DiskDamaged is the event that reports whether this host has data that it cannot read. If so, it
// declines leadership that is offered only because of its rank.
type DiskDamaged struct{ Damaged bool }

func (Placement) event()   {}
func (DiskDamaged) event() {}

// sites is the current Placement, and this host's contact with the mnode's leader.
type sites struct {
	Placement
	byUUID  map[id.UUID]PlacedHost
	several bool // the hosts name their sites, which implies more than one
	ranked  bool // the hosts differ in rank
	damaged bool // the last DiskDamaged
	// beaconAge is the time since the mnode's leader was last heard. It advances by ticks, so a
	// pause of this process does not count.
	beaconAge time.Duration
	mnodeSite string // the site of the last beacon's sender
	transfers int    // transfers that preferLeader has started in this tick
}

// place adopts p. A change of rank is an operator's decision, so leaders follow it without waiting
// for a quiet period.
func (m *Machine) place(p Placement) {
	s, reranked := &m.sites, false
	previous := s.byUUID
	s.Placement, s.byUUID, s.several, s.ranked = p, make(map[id.UUID]PlacedHost, len(p.Hosts)), false, false
	for _, h := range p.Hosts {
		s.byUUID[h.UUID] = h
		s.several = s.several || h.Site != ""
		s.ranked = s.ranked || h.Rank != p.Hosts[0].Rank
		if was, known := previous[h.UUID]; known && was.Rank != h.Rank {
			reranked = true
		}
	}
	if reranked {
		for _, g := range m.groups {
			g.election.lastMove = lastMove{noWaitUntil: m.now + noWaitWindow}
		}
	}
}

// hostOf returns the site and rank of member r.
func (m *Machine) hostOf(g *group, r id.Replica) PlacedHost {
	return m.sites.byUUID[g.conf.members[r].UUID]
}

// tickSites runs at the start of each tick. The mnode's leader sends a beacon to all data hosts,
// because those without an mnode replica receive none of its heartbeats. It sends none during a
// transfer, because after a cut it would not learn that the other site has taken over.
func (m *Machine) tickSites() {
	m.sites.transfers = 0
	if !m.sites.several {
		return
	}
	m.sites.beaconAge += m.conf.Tick
	mn := m.groups[id.Mnode]
	leads := mn != nil && mn.fault == nil && mn.leading() && !mn.transferring()
	if leads {
		m.heardBeacon(m.self)
	}
	for _, h := range m.sites.Hosts {
		if h.UUID == m.self {
			continue
		}
		m.peer(h.UUID).silentTicks++
		if leads {
			m.out.send(h.UUID, peer.Beats, peer.Message{Kind: peer.KindBeacon})
		}
	}
}

// heardBeacon records contact with the mnode's leader, and repeats the campaigns that awaitsMnode
// may have held up.
func (m *Machine) heardBeacon(from id.UUID) {
	m.sites.mnodeSite = m.sites.byUUID[from].Site
	if m.beaconOverdue() {
		for _, g := range m.sorted() {
			if g.leader == 0 && g.canLead() {
				m.scheduleCampaign(g)
			}
		}
	}
	m.sites.beaconAge = 0
}

// beaconOverdue reports whether contact with the mnode's leader is lost. After a cut, this happens
// before a leader would engage the arbitrator.
func (m *Machine) beaconOverdue() bool { return m.sites.beaconAge > m.conf.SilentAfter/2 }

// mnodeWaitElections limits awaitsMnode, in election timeouts. It covers an election of the mnode
// and then one of a vgroup, each of which can take two timeouts.
const mnodeWaitElections = 4

// awaitsMnode reports whether vgroup g must neither engage the arbitrator nor ask for its vote,
// because this host has just lost contact with the mnode's leader.
//
// A site cannot distinguish a cut link from the loss of the other site, so the mnode's election
// decides. If the other site is lost, the mnode elects a leader here, which ends the wait. If the
// link is cut, the mnode keeps its leader, and that site takes over g in the meantime (S7). The
// wait is limited, so that vgroups still fail over when the mnode cannot.
func (m *Machine) awaitsMnode(g *group) bool {
	return m.sites.several && g.id != id.Mnode && m.beaconOverdue() &&
		m.sites.beaconAge < mnodeWaitElections*(m.conf.election()+m.witnessRTT(g))
}

// avoidsWitness reports whether Raft messages to the arbitrator are withheld. A leader that has
// already engaged it continues, because the other site may lack entries and could not take over.
func (m *Machine) avoidsWitness(g *group) bool {
	return g.engagement.state != ArbitratorEngaged && m.awaitsMnode(g)
}

// scheduledCampaign is a campaign that is due at a given time, unless the term has changed by then.
type scheduledCampaign struct {
	term id.Term // zero: none
	at   time.Duration
	// retryAfter is the delay of one more attempt, or zero. A voter ignores the first attempt if it
	// has not given up on the leader yet.
	retryAfter time.Duration
}

// scheduleCampaign makes the voters of a leaderless group campaign in turn (see campaignsBefore).
// A single candidate is not enough: it may have failed together with the leader, or lack entries.
// The library's election timer keeps running, so a rank never delays an election (S4).
func (m *Machine) scheduleCampaign(g *group) {
	var turn time.Duration
	voters, turnLength := g.conf.dataVoters(), m.conf.Tick+m.witnessRTT(g)
	for _, r := range voters {
		u := g.conf.members[r].UUID
		if m.campaignsBefore(g, r) && u != g.election.previous.leader && !m.peer(u).exited {
			turn++
		}
	}
	g.election.scheduled = scheduledCampaign{term: g.term, at: m.now + turn*turnLength, retryAfter: time.Duration(len(voters)) * turnLength}
	m.withGroup(g.id, m.campaignIfDue)
}

// campaignsBefore reports whether voter r has an earlier turn than this replica. In a vgroup, the
// site that leads the mnode is first, because the other one may be lost. Then rank and id decide.
func (m *Machine) campaignsBefore(g *group, r id.Replica) bool {
	other, self, first := m.hostOf(g, r), m.hostOf(g, g.self), m.sites.mnodeSite
	if g.id != id.Mnode && (other.Site == first) != (self.Site == first) {
		return other.Site == first
	}
	return cmp.Or(cmp.Compare(other.Rank, self.Rank), cmp.Compare(r, g.self)) < 0
}

// campaignIfDue starts the scheduled campaign, unless another election has made it unnecessary.
func (m *Machine) campaignIfDue(g *group) {
	due := g.election.scheduled
	if due.term == 0 || m.now < due.at {
		return
	}
	g.election.scheduled = scheduledCampaign{}
	if s := g.node.BasicStatus(); s.Lead == raft.None && s.RaftState != raft.StateCandidate && id.Term(s.GetTerm()) == due.term {
		g.campaign()
		if due.retryAfter > 0 {
			g.election.scheduled = scheduledCampaign{term: due.term, at: m.now + due.retryAfter}
		}
	}
}

// replaceLeader gives up on the leader of g, and schedules a campaign.
func (m *Machine) replaceLeader(g *group) {
	_ = g.node.ForgetLeader() // cannot fail; this replica may now vote for another
	m.drain(g)
	m.scheduleCampaign(g)
}

// watchLeader runs on each tick. It replaces a leader whose host has been silent for the election
// timeout. The library waits up to twice as long, which is too slow for two elections in a row.
func (m *Machine) watchLeader(g *group) {
	if !m.sites.several {
		return
	}
	if g.leader != 0 && g.canLead() && m.peer(g.conf.members[g.leader].UUID).silentTicks > m.conf.ElectionTick {
		m.replaceLeader(g)
	}
	m.campaignIfDue(g)
}

// noWaitWindow is how long after a change of rank a group may move without a quiet period.
const noWaitWindow = 20 * time.Second

// transfersPerTick limits preferLeader, because a burst of elections delays the writes of all groups.
// A host still transfers all its groups within 128 ticks, which is at most 6.4 s.
func (m *Machine) transfersPerTick() int { return max(4, len(m.groups)/128+1) }

// preferLeader runs on each tick, and transfers leadership of g to a host with a lower rank. Such a
// host must have been in sync for a whole quiet period, so a flapping link does not move leaders
// back and forth (S6).
func (m *Machine) preferLeader(g *group) {
	if !m.sites.ranked || !g.ready() {
		return
	}
	to := m.preferredVoter(g)
	if to == 0 || m.stopping || g.transferring() {
		g.unpreferredAt = m.now
		return
	}
	move := &g.election.lastMove
	quiet := m.now-max(g.unpreferredAt, g.leaderSince) >= max(move.stableFor, m.conf.StableFor)
	if m.sites.transfers < m.transfersPerTick() && (quiet || m.now < move.noWaitUntil) {
		m.sites.transfers++
		g.preferredTries++
		move.record(m.now, m.conf.StableFor)
		g.unpreferredAt = m.now
		m.transfer(g, to, CausePreferred)
	}
}

// preferredVoter returns a voter that ranks before this leader and could take over now, or zero.
// Among equals the group's id decides, which spreads the groups over the hosts of a site. After a
// failed transfer it returns the next one, because a host may keep declining.
func (m *Machine) preferredVoter(g *group) id.Replica {
	if g.conf.joint() {
		return 0
	}
	var best []id.Replica
	bestRank := m.hostOf(g, g.self).Rank - 1
	for _, r := range g.conf.voters[0] {
		h, placed := m.sites.byUUID[g.conf.members[r].UUID]
		if !placed || h.Rank > bestRank || !m.canTakeOver(g, r) || m.now-m.peer(h.UUID).hungAt < hungCooldown {
			continue
		}
		if h.Rank < bestRank {
			best, bestRank = nil, h.Rank
		}
		best = append(best, r)
	}
	if len(best) == 0 {
		return 0
	}
	return best[(int(g.id)+g.preferredTries)%len(best)]
}

// canTakeOver reports whether voter r is current enough for preferLeader. Normally g must be in sync.
// After a change of rank, it is enough that r has all committed entries: a short delay can keep the
// arbitrator engaged for longer than a switchover may take (R18).
func (m *Machine) canTakeOver(g *group, r id.Replica) bool {
	switch {
	case !m.keepsUp(g, r):
		return false
	case len(g.feeders) == 0 || m.inSync(g):
		return true
	}
	return m.now < g.election.lastMove.noWaitUntil && g.match(r) >= g.commit()
}

// keepsUp reports whether data replica r responds, has confirmed an entry of this leader, and has
// the entries that were committed a second ago.
func (m *Machine) keepsUp(g *group, r id.Replica) bool {
	return m.responsive(g, r) && g.match(r) >= max(g.commitBefore, g.termStart)
}

// declinesPreference reports whether to refuse a leader transfer with the given message context.
func (m *Machine) declinesPreference(context []byte) bool {
	return (m.full || m.sites.damaged) && slices.Equal(context, []byte{byte(CausePreferred)})
}
