package core

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file sends a leader's log positions to the arbitrator (witness in identifiers) and handles
// its answers. A feed is the message that carries them: the indexes and terms of a range of
// entries, without data. An engaged arbitrator receives feeds continuously. An idle one receives
// only a pulse, which is a feed with just the commit index. engagement.go decides which state
// applies.
//
// The feeders are part of a group's leadership, so they last for one term and only Machine.Step
// uses them. Rules such as R11 are in docs/internals/quorum.md.

// feeder runs on the leader and sends one group's log positions to one arbitrator (R9 to R13). It
// replaces the Raft library's appends, which would read and send every entry since the arbitrator
// was last engaged. A feed conveys the same information in one message, whatever the lag.
//
// Invariant: a feed never ends beyond the index that is durable on this host when it is sent
// (R10). Otherwise a crash could leave the arbitrator ahead of every data replica, and it would vote
// for none. A leader that is being removed has a further limit (R10b).
type feeder struct {
	to Member

	match id.Index // highest index that the arbitrator has acknowledged
	sent  id.Index // highest index that it may have received
	// rebase is set after a rejection: the next feed starts at the commit index (R13).
	rebase bool
	// baseCommitted is set if the newest feed starts at a committed entry, which the arbitrator must accept.
	baseCommitted bool

	seq          uint64           // of the newest feed
	lastPulse    uint64           // seq of the newest pulse
	inflight     bool             // the newest feed is unanswered
	waitingSince time.Duration    // start of the wait for a response, while inflight
	sentAt       [8]time.Duration // of the newest feeds, at seq modulo 8
	responseTime time.Duration    // smoothed response time
	resends      int              // resends since the last response

	refusal       peer.Refusal // why the arbitrator refuses feeds; zero if it accepts them
	refusalLogged bool
	laterTermAt   time.Duration // when the gate first dropped an answer with a later term; zero: never

	// Heartbeats (heartbeat.go).
	listed      bool   // the group needed a heartbeat in the last tick
	readContext []byte // of the last heartbeat that was sent for a read
	readSentAt  time.Duration
	// nextResponseTick is the value of Machine.ticks from which the gate admits another response to a heartbeat.
	nextResponseTick int
}

// resendAfter returns the timeout for an unanswered feed (R12). It starts at twice the response
// time, plus 20 ms so that jitter on a fast link causes no resend. It doubles with every resend, so
// that a slow arbitrator is not flooded before its first response updates the response time.
//
// The limit depends on rtt, the link's minimum round-trip time, and not on the response time:
// responses that a cut link has delayed can raise that to seconds.
func (f *feeder) resendAfter(rtt time.Duration) time.Duration {
	limit := max(maxResendDelay, 2*rtt)
	first := min(20*time.Millisecond+2*f.responseTime, limit)
	return rate.Backoff{Min: first, Max: limit}.Delay(f.resends)
}

const maxResendDelay = time.Second // exceeded only for a distant arbitrator

// resendAt returns the time at which the feed in flight is resent.
func (m *Machine) resendAt(f *feeder) time.Duration {
	return f.sentAt[f.seq%uint64(len(f.sentAt))] + f.resendAfter(m.peer(f.to.UUID).rtt.min())
}

// unanswered returns how long the leader has been waiting for the arbitrator to respond to a feed,
// including the round-trip time. A refusal counts as a response.
func (f *feeder) unanswered(now time.Duration) time.Duration {
	if !f.inflight || f.refusal != 0 || f.match >= f.sent {
		return 0
	}
	return now - f.waitingSince
}

// discountPause excludes a process pause from the response time. Otherwise the next lost feed would be
// resent only after twice the inflated time.
func (f *feeder) discountPause(pause time.Duration) {
	f.waitingSince += pause
	for i := range f.sentAt {
		f.sentAt[i] += pause
	}
}

// observeResponse updates the response time from the response to feed seq. It also accepts superseded
// feeds, because a slow arbitrator responds to those first.
func (f *feeder) observeResponse(seq uint64, now time.Duration) {
	if seq <= f.seq && f.seq-seq < uint64(len(f.sentAt)) {
		// Exponential moving average, in which the new sample has a weight of 1/4.
		f.responseTime += (now - f.sentAt[seq%uint64(len(f.sentAt))] - f.responseTime) / 4
		f.resends = 0
	}
}

// syncFeeders creates a feeder for each arbitrator in the configuration that lacks one. Positions
// sent by earlier leaders cannot exceed this leader's log: they were durable on the sender, and
// every later leader had them when it was elected (R10).
func (m *Machine) syncFeeders(g *group) {
	var fresh []*feeder
	for _, half := range g.conf.voters {
		for _, r := range half {
			if mem := g.conf.members[r]; mem.Witness && findFeeder(fresh, r) == nil {
				f := findFeeder(g.feeders, r)
				if f == nil {
					f = &feeder{to: mem, sent: g.lastIndex, responseTime: m.peer(mem.UUID).rtt.min()}
				}
				fresh = append(fresh, f)
			}
		}
	}
	g.feeders = fresh
}

func findFeeder(fs []*feeder, r id.Replica) *feeder {
	for _, f := range fs {
		if f.to.Replica == r {
			return f
		}
	}
	return nil
}

// maxFeedSent returns the highest index that any arbitrator may have received.
func (g *group) maxFeedSent() id.Index {
	var t id.Index
	for _, f := range g.feeders {
		t = max(t, f.sent)
	}
	return t
}

// feedLimit returns the highest index that may be sent to an arbitrator. The entry must be durable
// here (R10) and, if the new configuration excludes this leader, also on a remaining data voter
// (R10b).
func (g *group) feedLimit() id.Index {
	limit := g.log.durable
	if in(g.conf.voters[0], g.self) {
		return limit
	}
	var stays id.Index
	for _, r := range g.conf.voters[0] {
		if !g.conf.members[r].Witness {
			stays = max(stays, g.match(r))
		}
	}
	return min(limit, stays)
}

// feedWitnesses sends the feeds that are due, if the arbitrator is engaged.
func (m *Machine) feedWitnesses(g *group) {
	if g.engagement.state != ArbitratorEngaged {
		return
	}

	limit := g.feedLimit()
	if limit < g.termStart || g.termStart == 0 {
		return // this feed could commit nothing, and would delay the next one
	}
	if m.awaitClaim(g, limit) {
		return
	}

	for _, f := range g.feeders {
		due := f.match < limit || f.rebase
		if f.inflight && f.seq != f.lastPulse { // the arbitrator may defer its response to a pulse
			due = due && m.now >= m.resendAt(f)
		}
		if due && !m.witnessSilent(m.peer(f.to.UUID)) {
			m.sendFeed(g, f, limit, false)
		}
	}
}

// sendFeed sends one feed (R11), which describes the entries in (base, last]. For example, with
// commit index 10, f.match 12 and limit 15:
//
//	normal feed        (12, 15]  continues after the acknowledged entries
//	after a rejection  (10, 15]  the arbitrator may jump to a committed base
//	pulse              (10, 10]  only the commit index
//
// Except in a pulse, a leader with a working disk also requests a lease, during which the
// arbitrator refuses other candidates (R26).
func (m *Machine) sendFeed(g *group, f *feeder, limit id.Index, pulse bool) {
	// Choose the range. After a rejection, start again at the commit index: the arbitrator may jump to a committed
	// position without the entries before it.
	commit := g.commit()
	base := max(commit, f.match)
	if f.rebase || pulse {
		base = commit
	}
	base = min(base, limit)
	last := min(limit, base+peer.MaxFeedEntries)
	if pulse {
		last = base
	}

	// The arbitrator stores no data. It needs only the terms, to compare the logs of candidates.
	baseTerm, err := g.log.term(base)
	if err != nil {
		return // the log is compacted above it; the next commit moves the base
	}
	runs, err := g.runs(base, last)
	if err != nil {
		return
	}

	if f.inflight {
		f.resends++
	} else {
		f.waitingSince = m.now
	}
	f.seq++
	if pulse {
		f.lastPulse = f.seq
	}
	f.sentAt[f.seq%uint64(len(f.sentAt))] = m.now
	f.inflight, f.sent = true, max(f.sent, last)
	f.baseCommitted = base <= commit

	m.out.send(f.to.UUID, peer.Beats, peer.Message{
		Kind: peer.KindFeed, Group: g.id, From: g.self, To: f.to.Replica,
		Feed: &peer.Feed{
			Seq: f.seq, Term: g.term, Base: base, BaseTerm: baseTerm, BaseCommitted: f.baseCommitted,
			Runs: runs, Last: last, Commit: min(commit, last), Lease: !pulse && !m.disk.hung,
		},
	})
}

// runs returns the terms of the entries in (base, last]. A run is consecutive entries with one term.
func (g *group) runs(base, last id.Index) ([]peer.Run, error) {
	var runs []peer.Run
	term := id.Term(0)
	for i := base + 1; i <= last; i++ {
		t, err := g.log.term(i)
		if err != nil {
			return nil, err
		}
		if t != term {
			runs = append(runs, peer.Run{First: i, Term: t})
			term = t
		}
	}
	return runs, nil
}

// handleFeedAnswer handles the arbitrator's response to a feed (R12, R13). A higher term makes this
// leader step down. An acknowledgement counts towards commits even if it is for an older feed. Only
// the response to the newest feed ends the wait and, if it is a rejection, sets f.rebase.
func (m *Machine) handleFeedAnswer(g *group, from Member, a *peer.Answer) {
	if a.Term > g.raftTerm() {
		m.stepAppResp(g, from.Replica, a.Term, 0)
		return
	}

	f := findFeeder(g.feeders, from.Replica)
	if f == nil || !g.leading() || a.Term != g.term {
		return
	}

	newest := a.Seq == f.seq
	f.waitingSince = m.now // a late response also shows that the arbitrator works
	m.checkWitnessLog(g, f, a, newest)
	if f.refusal != 0 {
		// The same feed would get the same answer. It stays in flight, as after any other refusal, so that it is resent
		// with a backoff (R12).
		return
	}

	if a.Seq > f.lastPulse {
		f.observeResponse(a.Seq, m.now)
	} else { // the response to a pulse may have waited for a shared sync (R19)
		f.responseTime += (m.peer(from.UUID).rtt.min() - f.responseTime) / 4
		f.resends = 0
	}

	f.inflight = f.inflight && !newest
	switch {
	case a.Reject && newest:
		f.match, f.rebase = 0, true
	case !a.Reject:
		f.match = max(f.match, a.Last)
		f.rebase = f.rebase && !newest
		m.stepAppResp(g, from.Replica, a.Term, a.Last)
	}
}

// checkWitnessLog sets f.refusal according to the response a, which is to the newest feed or an older one.
//
// A leader has every committed entry (I3), unless a disk has lost synced writes that were on no other
// host. The arbitrator then has committed positions that contradict the leader's log. It never gives
// those up, so it refuses feeds, or acknowledges entries that it has not recorded. Its record counts as
// tainted, and the mnode replaces it (R23, R25).
func (m *Machine) checkWitnessLog(g *group, f *feeder, a *peer.Answer, newest bool) {
	beyondLog := a.Last > f.sent // it is not for this leader's entries, and must not commit them
	otherTerm := a.Reject && newest && f.baseCommitted
	if !beyondLog && !otherTerm {
		f.refusal = 0
		return
	}

	m.reportLoss(g, 0)
	f.refusal = peer.Tainted
}

// stepAppResp passes the arbitrator's acknowledgement to the Raft library. The library advances
// the arbitrator's progress in any progress state.
func (m *Machine) stepAppResp(g *group, from id.Replica, term id.Term, index id.Index) {
	f, t, i, self := uint64(from), uint64(term), uint64(index), uint64(g.self)
	_ = g.node.Step(&raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: &f, To: &self, Term: &t, Index: &i,
	})
}

// toWitness forwards a message from the Raft library to an arbitrator, or drops it (R6, R9).
func (m *Machine) toWitness(g *group, to Member, msg *raftpb.Message) {
	if m.avoidsWitness(g) {
		return
	}

	switch msg.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		g.election.requestedAt = m.now
		g.election.waited = 0
		// Without this hint, the arbitrator would refuse its vote until the dead leader's lease has expired (R32).
		if u := g.election.previous.leader; !u.IsZero() && m.peer(u).exited && len(msg.GetContext()) == 0 {
			msg.Context = peer.LeaderGone(u)
		}
	case raftpb.MsgHeartbeat:
		if !g.leading() || g.engagement.state == ArbitratorIdle {
			return
		}
		if f := findFeeder(g.feeders, to.Replica); f == nil || !m.shouldConfirmRead(f, msg.GetContext()) {
			return // the host heartbeat stands for it (R49)
		}
	default:
		return // feeds replace appends
	}

	out := peer.Message{
		Kind: peer.KindRaft, Group: g.id, From: g.self, To: to.Replica, Raft: msg,
		Lease: msg.GetType() == raftpb.MsgHeartbeat && !m.disk.hung,
	}
	if msg.GetType() == raftpb.MsgVote {
		g.election.request = voteRequest{to: to.UUID, msg: out, sentAt: m.now}
	}
	m.out.send(to.UUID, peer.Beats, out)
}

// pulse sends the commit index of every group with an idle arbitrator, all in one frame (R19). This
// limits the data that can be lost if a data host is restored from a stale data directory.
func (m *Machine) pulse() {
	if m.now < m.pulseAt {
		return
	}
	m.pulseAt = m.now + m.conf.PulseInterval

	for _, g := range m.sorted() {
		if g.fault != nil || !g.leading() || g.engagement.state != ArbitratorIdle {
			continue
		}

		commit := g.commit()
		// Send only an index that a quorum of data replicas has, so that each can still win the vote.
		held := g.conf.quorum(func(mem Member) bool { return !mem.Witness && g.match(mem.Replica) >= commit })
		for _, f := range g.feeders {
			if held && commit > f.match && !f.listed { // a pulse would end the lease of R50
				m.guard(g, func() { m.sendFeed(g, f, g.feedLimit(), true) })
			}
		}
	}
}
