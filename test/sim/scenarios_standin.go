package main

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file tests R60 from both sides. False votes must not harm hosts that reach each other, and an honest
// vote must still replace a host that is connected but cannot lead.

func standInScenarios() []scenario {
	return []scenario{
		{"false-votes", falseVotes},
		{"partner-cannot-lead", pair(partnerCannotLead)},
		{"partner-installs-snapshot", withShortLog(partnerInstallsSnapshot)},
		{"partner-stale", pair(partnerIsStale)},
		{"starved-hosts", starvedHosts},
	}
}

// maxReadDelay is the time that a process may need after a pause to read what has arrived.
const maxReadDelay = 80 * ms

// liar is an arbitrator without a record. It votes for every host in every election, even before it is
// asked, and acknowledges every feed.
type liar struct {
	*witness
	ignored   *host // it gets neither votes nor acknowledgements
	endsTerms bool  // it also names later terms
}

// startLiar replaces the arbitrator's responses.
func (cl *cluster) startLiar() *liar {
	l := &liar{witness: cl.arb()}
	l.liar, cl.witnessLies = l, true
	l.volunteer()
	return l
}

func (l *liar) tell(h *host, m peer.Message) {
	l.cluster.sendFrame(&l.box, &h.box, h.uuid, peer.Beats, []peer.Message{m})
}

// raftResponse returns a response of the arbitrator of g to the replica to.
func raftResponse(g *group, to id.Replica, kind raftpb.MessageType, term id.Term, context []byte) peer.Message {
	from := g.witnessID()
	return peer.Message{Kind: peer.KindRaft, Group: g.id, From: from, To: to, Raft: &raftpb.Message{
		Type: kind.Enum(), From: new(uint64(from)), To: new(uint64(to)), Term: new(uint64(term)), Context: context,
	}}
}

// respond answers votes, heartbeats and feeds. It returns the other messages, which the machine handles.
func (l *liar) respond(from id.UUID, messages []peer.Message) (others []peer.Message) {
	cl := l.cluster
	h := cl.hostAt(cl.net.locate(&l.box, from))
	for _, m := range messages {
		response := peer.Message{Group: m.Group, From: m.To, To: m.From}
		switch m.Kind {
		case peer.KindRaft: // each type of response follows that of its request
			response = raftResponse(cl.group(m.Group), m.From, m.Raft.GetType()+1, id.Term(m.Raft.GetTerm()), m.Raft.GetContext())
		case peer.KindFeed:
			response.Kind, response.Answer = peer.KindAnswer, &peer.Answer{Seq: m.Feed.Seq, Term: m.Feed.Term, Last: m.Feed.Last}
		case peer.KindHostHeartbeat:
			response.Kind, response.Heartbeats = peer.KindHostHeartbeatAck, m.Heartbeats
		default:
			others = append(others, m)
			continue
		}
		if h != l.ignored {
			l.tell(h, response)
		}
	}
	return others
}

// volunteer sends votes and later terms that no host has asked for, every few milliseconds.
func (l *liar) volunteer() {
	cl := l.cluster
	for _, g := range cl.groups {
		for _, h := range cl.hosts {
			s, runs := h.view(g.id)
			if !runs || h.paused {
				continue
			}
			self := h.replicas[g.id].id
			if h != l.ignored && !h.replicas[g.id].leads {
				l.tell(h, raftResponse(g, self, raftpb.MsgPreVoteResp, s.Term+1, nil))
				l.tell(h, raftResponse(g, self, raftpb.MsgVoteResp, s.Term, nil))
			}
			if l.endsTerms && cl.chance(0.05) {
				l.tell(h, raftResponse(g, self, raftpb.MsgAppResp, s.Term+id.Term(1+cl.pick(100)), nil))
			}
		}
	}
	cl.after(cl.between(5*ms, 40*ms), l.volunteer)
}

// falseVotes causes elections in a pair whose arbitrator lies. Each begins while the pair is in sync, and the link
// between the hosts is never cut while both run. All invariants of the data must hold.
func falseVotes(cl *cluster) {
	cl.setUp(2, 1)
	cl.load.interval = 25 * ms
	l := cl.startLiar()

	for range 5 {
		h, other := cl.leader(), cl.follower()
		if cl.chance(0.3) {
			h, other = other, h
		}

		back := cl.takeAway(h, other)
		cl.run(cl.between(100*ms, 1500*ms))

		// The other host may have acknowledged writes alone. The liar now tries to depose it, and to elect the host that returns.
		if cl.chance(0.6) {
			l.ignored, l.endsTerms = other, cl.chance(0.5)
			cl.run(cl.between(0, sec))
		}
		back()
		cl.run(2 * sec)

		l.ignored, l.endsTerms = nil, false
		cl.wantService(3 * sec)
		cl.wantArbitratorIdle(8 * sec)
	}

	// The first election of a new group needs no fault.
	cl.bootstrapGroup(2, cl.hosts, cl.arbs)
	cl.wantService(3 * sec)
	cl.wantArbitratorIdle(8 * sec)
}

// takeAway pauses or stops h, and returns the function that brings it back.
func (cl *cluster) takeAway(h, other *host) (back func()) {
	connectSlowly := func() { cl.net.path(&h.box, &other.box).connectsAt = cl.now + cl.between(0, dialTimeout-100*ms) }
	resume := func() { h.resumeSlowly(cl.between(ms, maxReadDelay)) }

	switch cl.pick(5) {
	case 0: // it may find a request to take over, which the leader has since cancelled
		h.pause()
		other.post(core.Transfer{Group: 1, To: h.replicas[1].id})
		return resume
	case 1: // the other host has closed their connection, but the liar has kept its own
		h.pause()
		cl.net.cutBoth(&h.box, &other.box)
		return func() {
			cl.net.drop(&other.box, &h.box)
			cl.net.drop(&h.box, &other.box)
			connectSlowly()
			cl.net.healBoth(&h.box, &other.box)
			resume()
		}
	case 2:
		cl.crash(h)
		return func() {
			connectSlowly()
			h.start()
		}
	}
	h.pause()
	return resume
}

// partnerCannotLead starts an election in which one host has a fault. That host often has the longer log, and so
// refuses its vote. The arbitrator is honest.
func partnerCannotLead(cl *cluster) {
	faulty, healthy := cl.leader(), cl.follower()
	if cl.chance(0.3) {
		faulty, healthy = healthy, faulty
	}

	// Unacknowledged entries make the leader's log longer.
	cl.load.bytes = 512
	cl.isolate(&faulty.box)
	cl.run(60 * ms)
	for _, h := range cl.hosts {
		h.kill()
	}
	cl.heal()
	cl.run(cl.between(30*ms, 400*ms))

	switch cl.pick(6) {
	case 0:
		faulty.mayFail = true
		faulty.post(core.Failed{Group: 1, Err: errors.New("bad entry")})
	case 1:
		faulty.store.disk.SetCapacity(faulty.store.disk.Used())
	case 2:
		faulty.hang(time.Hour)
	case 3:
		faulty.pause()
	case 4:
		cl.net.cut(&faulty.box, &healthy.box)
	default:
		cl.net.cut(&healthy.box, &faulty.box)
	}
	cl.wantService(3 * sec)
	cl.run(2 * sec)
	cl.wantService(sec)
}

// partnerInstallsSnapshot restarts the leader while the other host installs a snapshot, which takes a minute.
func partnerInstallsSnapshot(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	cl.crash(f)
	cl.run(cl.between(5*sec, 6*sec))
	f.installTime = time.Minute
	f.start()

	isInstall := func(e core.Effect) bool { _, ok := e.(core.Install); return ok }
	cl.until(2*sec, func() bool { return slices.ContainsFunc(f.replicas[1].queue, isInstall) }) // times out if the log suffices
	cl.crash(l)
	l.start()
	cl.wantService(2 * sec)
}

// partnerIsStale restarts the leader beside a host whose directory was restored from a backup.
func partnerIsStale(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	b := f.backup()
	cl.load.interval = 100 * ms
	cl.run(announceDelay + lastSeenInterval + sec)
	f.kill()
	cl.run(sec) // until it no longer counts as responsive
	f.restore(b)

	cl.crash(l)
	f.start()
	l.start()
	cl.wantService(2 * sec)
}

// starvedHosts pauses both hosts together, as on a machine that has no processor time for them. No host may
// blame the other one: the leader stays, and the arbitrator stays idle.
func starvedHosts(cl *cluster) {
	cl.setUp(2, 1)
	g := cl.groups[0]
	engagements := g.engagements[g.newestTerm]
	cl.markFault()

	for range 8 {
		for _, h := range cl.hosts {
			h.pause()
		}
		cl.run(cl.between(150*ms, sec))
		for _, h := range cl.hosts {
			h.resumeSlowly(cl.between(ms, maxReadDelay))
		}
		cl.run(cl.between(150*ms, sec))
	}

	cl.wantLeaderChanges(0)
	if g.engagements[g.newestTerm] > engagements {
		cl.fail("R60", "a leader has engaged the arbitrator because of its own pause")
	}
}
