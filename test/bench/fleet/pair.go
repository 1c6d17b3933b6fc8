package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// witnessReplica is the arbitrator's replica id in every group. The hosts are 1 and 2.
const witnessReplica = 3

// A pair is one cluster of two hosts. It uses the real transport, and sends the messages that
// package consensus/core would send.
type pair struct {
	witness id.UUID
	hosts   [2]*peer.Net
	linked  atomic.Int32  // connections made
	waiting atomic.Int32  // groups whose enrolment or election is in progress
	unacked atomic.Int32  // heartbeats without a response
	voted   chan struct{} // signals a vote outside an election

	mu     sync.Mutex // guards the fields below
	leader int        // index in hosts
	groups []group
}

type group struct {
	id       id.Group
	term     id.Term
	last     id.Index
	lastTerm id.Term // of entry last; votes alone advance only term
	seq      uint64  // of the last feed
	electing bool
}

// enrolKey lets the clusters share the arbitrator.
var enrolKey = peer.Secret{2}

// newPair connects cluster number n to the arbitrator until ctx ends.
func newPair(ctx context.Context, n int, witness id.UUID, addr string) *pair {
	p := &pair{witness: witness, voted: make(chan struct{}, 1)}
	for g := range id.Group(*groups) {
		p.groups = append(p.groups, group{id: g + 1, term: 1, last: 1, lastTerm: 1})
	}
	for h := range p.hosts {
		p.hosts[h] = peer.NewNet(peer.Config{
			Key: peer.NewKey(), Addr: fmt.Sprintf("h%d.site%d.example.com:6030", h+1, n), OnFrame: p.receive,
			OnLink: func(_ peer.Remote, s peer.LinkState) {
				if s == peer.LinkUp {
					p.linked.Add(1)
				}
			},
		}, peer.Identity{Cluster: id.Cluster(n), Host: id.Host(h + 1), Secret: peer.Secret{1}}, slog.New(slog.DiscardHandler))
		p.hosts[h].SetPeers([]peer.Peer{{UUID: witness, Addrs: []string{addr}, Arbitrator: true, AdmissionKey: enrolKey}})
		go func() { _ = p.hosts[h].Run(ctx, make(noListener)) }() // fails only when ctx ends
	}
	return p
}

// noListener is a listener without a port.
type noListener chan struct{}

func (l noListener) Accept() (net.Conn, error) { <-l; return nil, net.ErrClosed }
func (l noListener) Close() error              { close(l); return nil }
func (l noListener) Addr() net.Addr            { return &net.TCPAddr{} }

// send sends a frame of n messages from the leader, taking the groups in turn.
func (p *pair) send(n int, message func(*group) peer.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make([]peer.Message, n)
	for i := range out {
		out[i] = message(&p.groups[i%len(p.groups)])
	}
	p.hosts[p.leader].Send(p.witness, peer.Beats, out)
}

// voteRequest returns a request for a vote or a pre-vote in the next term.
func (p *pair) voteRequest(g *group, t raftpb.MessageType) peer.Message {
	return peer.Message{Kind: peer.KindRaft, Group: g.id, From: id.Replica(p.leader + 1), To: witnessReplica, Raft: &raftpb.Message{
		Type: &t, From: new(uint64(p.leader + 1)), To: new(uint64(witnessReplica)), Term: new(uint64(g.term + 1)),
		Index: new(uint64(g.last)), LogTerm: new(uint64(g.lastTerm)),
	}}
}

// feed returns a pulse, which reports the whole log as committed.
func (p *pair) feed(g *group) peer.Message {
	g.seq++
	return peer.Message{Kind: peer.KindFeed, Group: g.id, From: id.Replica(p.leader + 1), To: witnessReplica, Feed: &peer.Feed{
		Seq: g.seq, Term: g.term, Base: g.last, BaseTerm: g.lastTerm, BaseCommitted: true, Last: g.last, Commit: g.last,
	}}
}

// beginTerm appends a new leader's first entry and returns the feed for it.
func (p *pair) beginTerm(g *group) peer.Message {
	m := p.feed(g)
	g.term, g.lastTerm, g.last = g.term+1, g.term+1, g.last+1
	m.Feed.Term, m.Feed.Last, m.Feed.Runs, m.Feed.Lease = g.term, g.last, []peer.Run{{First: g.last, Term: g.term}}, true
	return m
}

func (p *pair) enrol() {
	p.waiting.Store(int32(*groups))
	p.send(*groups, func(g *group) peer.Message {
		return peer.Message{Kind: peer.KindEnroll, Group: g.id, To: witnessReplica, Enroll: &peer.Enroll{Witness: p.witness}}
	})
}

// failOver starts the other host's election in all groups. receive continues it.
func (p *pair) failOver() {
	p.mu.Lock()
	p.leader = 1 - p.leader
	p.mu.Unlock()
	p.waiting.Store(int32(*groups))
	p.send(*groups, func(g *group) peer.Message {
		g.electing = true
		return p.voteRequest(g, raftpb.MsgPreVote)
	})
}

// receive handles the arbitrator's responses. A group is writable after a pre-vote, a vote and the
// acknowledgement of its first entry.
func (p *pair) receive(_ peer.Remote, _ peer.Class, msgs []peer.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []peer.Message
	for _, m := range msgs {
		if m.Kind == peer.KindHostHeartbeatAck {
			p.unacked.Add(-1)
		}
		if m.Group == 0 || m.Raft.GetReject() {
			continue
		}
		switch g := &p.groups[m.Group-1]; {
		case m.Kind == peer.KindEnrolled, g.electing && m.Answer != nil && m.Answer.Seq == g.seq && m.Answer.Last == g.last:
			g.electing = false
			p.waiting.Add(-1)
		case g.electing && m.Raft.GetType() == raftpb.MsgPreVoteResp:
			out = append(out, p.voteRequest(g, raftpb.MsgVote))
		case g.electing && m.Raft.GetType() == raftpb.MsgVoteResp:
			out = append(out, p.beginTerm(g))
		case m.Raft.GetType() == raftpb.MsgVoteResp:
			g.term++
			p.voted <- struct{}{}
		}
	}
	if len(out) > 0 {
		p.hosts[p.leader].Send(p.witness, peer.Beats, out)
	}
}

// ping sends the liveness probe of one host (R19).
func (p *pair) ping(host int) {
	p.hosts[host].Send(p.witness, peer.Beats, []peer.Message{{Kind: peer.KindPing, Ping: peer.Ping{At: time.Hour}}})
}

// pulse reports five seconds of writes to all groups (R19, R42).
func (p *pair) pulse() {
	p.send(*groups, func(g *group) peer.Message {
		g.last += 500
		return p.feed(g)
	})
	for _, h := range p.hosts {
		h.AnnounceSequence(uint64(time.Now().Unix()))
	}
}

// heartbeat sends the heartbeat of a master whose other host is away (R49).
func (p *pair) heartbeat() {
	if p.waiting.Load() > 0 {
		return
	}
	p.unacked.Add(1)
	p.send(1, func(*group) peer.Message {
		beats := make([]peer.Heartbeat, len(p.groups))
		for i, g := range p.groups {
			beats[i] = peer.Heartbeat{Group: g.id, Leader: id.Replica(p.leader + 1), Witness: witnessReplica, Term: g.term, Commit: g.last}
		}
		return peer.Message{Kind: peer.KindHostHeartbeat, Lease: true, Heartbeats: beats}
	})
}

// flood sends a hundred needless pre-votes.
func (p *pair) flood() {
	p.send(100, func(g *group) peer.Message { return p.voteRequest(g, raftpb.MsgPreVote) })
}
