package core

import (
	"cmp"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file adapts elections to a cluster with several sites. It keeps two invariants, numbered as in
// docs/internals/sites.md:
//
//   - S7: if the link between sites in mode sync is cut and one reaches the arbitrator, one site
//     serves every group. The mnode's leader sends a heartbeat, the beacon, to all data hosts. A host
//     that stops receiving it leaves the arbitrator (witness) to the other site for a while (awaitsMnode).
//   - S4: a host's rank, its priority as a leader, never delays an election. The voters campaign in
//     turn, because the first may have failed too (scheduleCampaign).
//
// The state belongs to the Machine. This file only starts campaigns and withholds messages for a
// limited time, so it cannot affect Raft's safety. After an election, preference.go moves leadership
// back to the primary site.

// Placement is the event that describes the cluster's data hosts. It replaces the previous one, and
// must not be modified afterwards. The zero value describes a pair without sites.
type Placement struct {
	Hosts []PlacedHost
	// DegradeAfter lists the groups whose writes need two copies, and how long each refuses
	// writes before it accepts a single copy. See copies.go.
	DegradeAfter map[id.Group]time.Duration
	// ShareHeartbeats makes idle groups send fewer heartbeats. See idle.go.
	ShareHeartbeats bool
}

// PlacedHost is one data host of a Placement.
type PlacedHost struct {
	UUID    id.UUID
	Site    string // empty unless the cluster has several sites
	Rank    int    // leaders prefer the hosts with the lowest rank
	Drained bool   // an operator is about to switch it off
}

func (Placement) event() {}

// sites is the current Placement, and this host's contact with the mnode's leader.
type sites struct {
	Placement
	byUUID  map[id.UUID]PlacedHost
	several bool // the hosts name their sites, which implies more than one
	// beaconAge is the time since the mnode's leader was last heard. It advances by ticks, so a
	// pause of this process does not count.
	beaconAge time.Duration
	mnodeSite string // the site of the last beacon's sender
	transfers int    // transfers that preferLeader has started in this tick
}

// place adopts p. A change of rank is an operator's decision, so leaders follow it without waiting
// for the quiet period of preferLeader.
func (m *Machine) place(p Placement) {
	s, reranked := &m.sites, false
	previous := s.byUUID
	s.Placement = p
	s.byUUID = make(map[id.UUID]PlacedHost, len(p.Hosts))
	s.several = false

	for _, h := range p.Hosts {
		s.byUUID[h.UUID] = h
		s.several = s.several || h.Site != ""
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
		if leads && h.UUID != m.self {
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
// before a leader would engage the arbitrator or a follower would campaign.
func (m *Machine) beaconOverdue() bool {
	return m.sites.beaconAge > min(m.conf.SilentAfter, m.conf.FailoverAfter)/2
}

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

	at := m.now + turn*turnLength - m.conf.Tick/4 // a tick can be slightly early
	g.election.scheduled = scheduledCampaign{
		term: g.term, at: at, retryAfter: time.Duration(len(voters)) * turnLength, retryUntil: at + m.conf.election(),
	}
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

// replaceLeader gives up on the leader of g, and schedules a campaign.
func (m *Machine) replaceLeader(g *group) {
	_ = g.node.ForgetLeader() // cannot fail; this replica may now vote for another
	m.drain(g)
	m.scheduleCampaign(g)
}
