package arbitrator

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file handles votes, heartbeats and feeds (a leader's log positions) inside Machine.Step. No
// Raft node outlives a message: run builds one from the vote record (the arbitrator's term, vote
// and log position in one group), steps the message and copies the changes back. Every vote and
// acknowledgement goes through respond, which holds it until the record is durable.
//
// A leader's heartbeat or feed may request a lease, during which requests for a vote in a later
// term are ignored. Rules such as R26 are in docs/internals/quorum.md.
//
// In the handlers, rep is the vote record that the message addresses, and from is the sending host.
// A record is tainted if it has evidently lost state, for example if a heartbeat commits an entry
// that it lacks. It then never votes again. queueChanges schedules a changed record for the disk.

// campaignTransfer is the Context that the library sets on the vote requests of a leader transfer.
// Such requests bypass the lease.
var campaignTransfer = []byte("CampaignTransfer")

// notableSync is the sync time from which a candidate is told to wait for its vote (R47).
const notableSync = 20 * time.Millisecond

// handleRaft handles a message of the Raft library: votes and heartbeats. All
// other kinds are dropped: the arbitrator never campaigns, leads or serves
// reads (R6), and its log comes as feeds (R9).
func (m *Machine) handleRaft(now time.Duration, rep *replica, from id.UUID, msg *peer.Message) {
	in := msg.Raft
	if in == nil || in.GetFrom() != uint64(msg.From) || in.GetTo() != uint64(msg.To) || in.GetTerm() == 0 {
		return
	}

	term := id.Term(in.GetTerm())
	switch in.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if u, ok := peer.ParseLeaderGone(in.GetContext()); ok && rep.leaseFrom == u {
			rep.leaseUntil = 0 // R32: the lease holder's process has exited
		}
		if now < rep.leaseUntil && term > rep.Term && !bytes.Equal(in.GetContext(), campaignTransfer) {
			m.counts.Leased++
			// A host that has merely lost its link to the leader must not depose that leader.
			return // R26: the leader's lease is still valid
		}

		rep.activity.recordVoteRequest(now, m.voteRetryWindow(rep.Cluster))
		m.counts.Votes++
	case raftpb.MsgHeartbeat:
		// A heartbeat commits only entries that this record has acknowledged. If the record lacks them, it has
		// lost state.
		if term == rep.Term && id.Index(in.GetCommit()) > rep.Last {
			m.taint(rep, "commit", in.GetCommit(), "last", rep.Last)
			m.refuse(rep, from, msg, peer.Tainted)
			return // R25, step 3
		}
		m.counts.Heartbeats++
	default:
		return
	}

	out, err := rep.run(nil, in)
	m.queueChanges(rep, err)
	if err != nil {
		m.refuse(rep, from, msg, peer.Tainted)
		return
	}

	if in.GetType() == raftpb.MsgHeartbeat && term == rep.Term {
		rep.setLease(now, m.leaseDuration(rep.Cluster), from, msg.Lease)
		rep.activity.recordLeader(now, true) // R9: an idle arbitrator receives no heartbeats
	}
	if rep.isFailover(from, in) {
		m.clusters[rep.Cluster].lastFailover = now
	}

	isVote := in.GetType() == raftpb.MsgVote
	for _, o := range out {
		response := peer.Message{Kind: peer.KindRaft, Group: msg.Group, From: msg.To, To: msg.From, Raft: o}
		switch {
		case o.GetTo() != uint64(msg.From):
		case !isVote && m.answersAtOnce(now, rep):
			m.send(rep.Cluster, from, response)
		default:
			m.respond(rep, from, response)
		}
	}

	// The vote waits for the disk. Without this notice, the candidate could time out and start another election
	// first (R47).
	if syncTime := m.speed.estimate(now); isVote && syncTime >= notableSync {
		m.send(rep.Cluster, from, peer.Message{Kind: peer.KindDiskResponse, SyncTime: syncTime})
	}
}

// isFailover reports whether in, which r has just handled, won its vote for a host other than the
// last leader. A group's first election and a planned transfer do not count.
func (r *replica) isFailover(from id.UUID, in *raftpb.Message) bool {
	granted := in.GetType() == raftpb.MsgVote && uint64(r.Term) == in.GetTerm() && uint64(r.Vote) == in.GetFrom()
	return granted && r.Last > 0 && from != r.leaseFrom && !bytes.Equal(in.GetContext(), campaignTransfer)
}

// handleFeed applies a leader's log positions and sends at most one response (R12).
func (m *Machine) handleFeed(now time.Duration, rep *replica, from id.UUID, msg *peer.Message) {
	f := msg.Feed
	if rep.newest.step == m.step && rep.newest.after(f) {
		m.counts.Superseded++
		return // a newer one came in the same batch (R12)
	}

	m.counts.Feeds++
	if f.Last >= f.Base && f.Last-f.Base > peer.MaxFeedEntries { // R11b
		m.refuse(rep, from, msg, peer.TooLong)
		return
	}
	if f.Check() != nil {
		return // the decoder would have closed the connection
	}

	// The feed may overwrite the only evidence that a disk has lost committed entries, so the leader gets it first (R58).
	if rep.commitUnconfirmedBy(f) {
		m.send(rep.Cluster, from, rep.committedPosition(msg))
	}

	pulse := f.Term == rep.Term && f.BaseCommitted && f.Last == f.Base && !f.Lease // no commit waits for it
	previousLast := rep.Last
	out, err := rep.run(f, rep.fromFeed(f, msg.From)...)
	if rep.Last < previousLast {
		// A new leader has truncated the log. Queued responses to the old one could acknowledge
		// positions beyond its end.
		m.dropResponses(&rep.pendingResponses)
	}
	if pulse {
		rep.changed = min(rep.changed, syncSoon)
	}

	m.queueChanges(rep, err)
	if err != nil {
		m.refuse(rep, from, msg, peer.Tainted)
		return
	}

	if f.Term == rep.Term {
		rep.setLease(now, m.leaseDuration(rep.Cluster), from, f.Lease)
		rep.activity.recordLeader(now, f.Lease || f.Last > f.Base) // otherwise it is the periodic feed of an idle arbitrator (R19)
	}

	if len(out) == 0 {
		return
	}
	last := out[len(out)-1] // skip the response to the snapshot that fromFeed may add (R12)
	a := &peer.Answer{Seq: f.Seq, Term: id.Term(last.GetTerm()), Reject: last.GetReject()}
	if !a.Reject && a.Term == f.Term {
		a.Last = id.Index(last.GetIndex())
	}

	answer := peer.Message{Kind: peer.KindAnswer, Group: msg.Group, From: msg.To, To: msg.From, Answer: a}
	if pulse {
		m.sendWhenDurable(&rep.pendingResponses, rep.Cluster, from, answer)
		return
	}
	m.respond(rep, from, answer)

	// A leader that keeps its data quorum drops a later term, and has this record replaced (R59). It needs the
	// evidence too.
	if f.Term < rep.Term && rep.Commit > 0 {
		m.respond(rep, from, rep.committedPosition(msg))
	}
}

// committedPosition returns the message that tells the sender of feed the record's last committed entry.
func (r *replica) committedPosition(feed *peer.Message) peer.Message {
	return peer.Message{Kind: peer.KindPosition, Group: feed.Group, From: feed.To, To: feed.From, Term: r.CommitTerm, Index: r.Commit}
}

// commitUnconfirmedBy reports whether f is from a new leader, which must have the record's last committed
// entry (I3), and does not show that it has.
func (r *replica) commitUnconfirmedBy(f *peer.Feed) bool {
	isNewLeader := f.Term >= r.Term && f.Term > r.CommitTerm
	confirms := f.BaseTerm == r.CommitTerm && f.Base >= r.Commit
	return r.Commit > 0 && isNewLeader && !confirms
}

// fromFeed converts a feed into standard Raft messages. If the feed's base is committed and missing
// from this log, the first is a snapshot that jumps to the base. The last is an append of entries
// without data.
func (r *replica) fromFeed(f *peer.Feed, leader id.Replica) []*raftpb.Message {
	var in []*raftpb.Message
	from, to, term := new(uint64(leader)), new(uint64(r.Replica)), new(uint64(f.Term))
	if f.BaseCommitted && f.Base > r.Commit && !r.mayContain(f.Base, f.BaseTerm) {
		in = append(in, &raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: from, To: to, Term: term,
			Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
				Index: new(uint64(f.Base)), Term: new(uint64(f.BaseTerm)), ConfState: onlyVoter(r.Replica), // R8
			}},
		})
	}
	return append(in, &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: from, To: to, Term: term,
		Index: new(uint64(f.Base)), LogTerm: new(uint64(f.BaseTerm)),
		Entries: entriesOf(f), Commit: new(uint64(f.Commit)),
	})
}

// run builds a temporary RawNode from the record, steps the messages through it, updates the record
// and returns the node's responses (R25, step 5). f is the feed that the messages came from, or nil. On
// an error, including a panic of the library (R5), the record is unchanged.
func (r *replica) run(f *peer.Feed, in ...*raftpb.Message) (out []*raftpb.Message, err error) {
	defer func() {
		if p := recover(); p != nil {
			out, err = nil, fmt.Errorf("raft library: %v", p)
		}
	}()

	node, err := raft.NewRawNode(&raft.Config{
		ID: uint64(r.Replica), Storage: storage{&r.Record, f},
		ElectionTick: 10, HeartbeatTick: 1, // it never ticks
		PreVote: true, CheckQuorum: true, // so that it responds to stale leaders with its term
		MaxInflightMsgs: 1,
		// Committed entries are not used, so load as few as possible.
		MaxCommittedSizePerReady: 1,
		Logger:                   peer.RaftLogger{},
	})
	if err != nil {
		return nil, fmt.Errorf("build node: %w", err)
	}

	for _, msg := range in {
		if err := node.Step(msg); err != nil && !errors.Is(err, raft.ErrProposalDropped) {
			return nil, fmt.Errorf("step %v: %w", msg.GetType(), err)
		}
	}

	if !node.HasReady() {
		return nil, nil
	}
	rd := node.Ready()
	r.applyReady(&rd, f)
	return rd.Messages, nil
}

// applyReady applies the changes in rd to the record and updates r.changed.
func (r *replica) applyReady(rd *raft.Ready, f *peer.Feed) {
	next := r.Record
	if !raft.IsEmptySnap(rd.Snapshot) {
		at := rd.Snapshot.GetMetadata()
		next.jump(id.Index(at.GetIndex()), id.Term(at.GetTerm()))
		r.changed = mustSync
	}

	if len(rd.Entries) > 0 {
		next.replace(rd.Entries)
		r.changed = mustSync
	}

	if !raft.IsEmptyHardState(rd.HardState) {
		if id.Term(rd.GetTerm()) != r.Term {
			r.leaseUntil = 0 // the lease belonged to the previous leader
			r.activity.lastLeader, r.activity.lastEngaged = 0, 0
		}
		next.Term, next.Vote = id.Term(rd.GetTerm()), id.Replica(rd.GetVote())
		if next.Term != r.Term || next.Vote != r.Vote {
			r.changed = newTerm
		}

		// Advancing Commit needs the term of that entry. If the record has discarded that term, only the feed can
		// supply it.
		if c := id.Index(rd.GetCommit()); c > next.Commit {
			term, known := feedTermAt(f, c)
			if !next.termDiscarded(c) {
				term, known = next.termAt(c), true
			}
			if known { // otherwise a later message advances the commit index
				next.compact(c, term)
				r.changed = max(r.changed, syncLater)
			}
		}
	}

	r.Record = next
}
