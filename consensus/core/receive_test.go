package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Messages from a replica are accepted only from the directory that its id is bound to (R31). An
// acknowledgement from any other directory commits nothing.
func TestAckFromWrongDirectoryIsIgnored(t *testing.T) {
	s, a, b := newPair(t)
	s.hung["b"] = true // it acknowledges nothing itself
	g := a.m.groups[2]
	was := g.commit()
	s.write(a, 1, 10)
	acknowledge := func(from id.UUID) id.Index {
		has := &raftpb.Message{
			Type: raftpb.MsgAppResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(g.term)), Index: new(uint64(was + 1)),
		}
		a.inbox = append(a.inbox, Received{From: from, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindRaft, Group: 2, From: 2, To: 1, Raft: has}}})
		s.settle()
		return g.commit()
	}
	if got := acknowledge(id.UUID{'x'}); got != was {
		t.Errorf("commit index is %d after an acknowledgement from the wrong directory, want %d", got, was)
	}
	if got := acknowledge(b.uuid); got != was+1 {
		t.Errorf("commit index is %d after an acknowledgement from the other replica, want %d", got, was+1)
	}
}

// A pending enrolment is resent as soon as the arbitrator connects, but not after it was answered.
func TestEnrolmentResentOnConnect(t *testing.T) {
	a := newCluster(t).host("a")
	asked := func(at time.Duration, e Event) int {
		n := 0
		for _, e := range a.m.Step(at, []Event{e}) {
			if s, ok := e.(Send); ok && s.To == arbUUID {
				for _, msg := range s.Messages {
					if msg.Kind == peer.KindEnroll && msg.Group == 2 && msg.To == 3 {
						n++
					}
				}
			}
		}
		return n
	}
	if n := asked(0, EnrollWitness{Ticket: 1, Group: 2, To: 3, Witness: arbUUID}); n != 1 {
		t.Fatalf("the arbitrator was asked %d times, want once", n)
	}
	if n := asked(10*time.Millisecond, Link{Peer: arbUUID, State: peer.LinkUp}); n != 1 {
		t.Errorf("asked %d times when it was connected, want once", n)
	}
	if n := asked(20*time.Millisecond, Link{Peer: a.uuid, State: peer.LinkUp}); n != 0 {
		t.Errorf("asked %d times when another peer connected", n)
	}
	answer := peer.Message{Kind: peer.KindEnrolled, Group: 2, From: 3}
	asked(30*time.Millisecond, Received{From: arbUUID, Role: peer.Arbitrator, Messages: []peer.Message{answer}})
	if n := asked(40*time.Millisecond, Link{Peer: arbUUID, State: peer.LinkUp}); n != 0 {
		t.Errorf("asked %d times after the answer", n)
	}
}

// A leader with a distant arbitrator sends its own heartbeats between the library's ticks. If it
// sees a newer term in the same Step, it must not send a heartbeat in that term (I1).
func TestDeposedLeaderSendsNoHeartbeat(t *testing.T) {
	s, a, b := newPair(t)
	s.arbitratorDelay = 800 * time.Millisecond
	s.run(time.Minute)
	g := a.m.groups[2]
	if !g.leading() || a.m.electionExtension(g) == 0 {
		t.Fatal("want a to be the leader, with an extended election timeout")
	}
	g.election.partOfTick = 0 // the next tick is not passed to the library
	newer := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(g.term + 1))}
	heard := Received{From: b.uuid, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindRaft, Group: 2, From: 2, To: 1, Raft: newer}}}
	for _, e := range a.m.Step(s.now+s.conf.Tick, []Event{heard, Tick{}}) {
		send, _ := e.(Send)
		for _, msg := range send.Messages {
			if msg.Raft.GetType() == raftpb.MsgHeartbeat {
				t.Errorf("a sent a heartbeat in term %d, which b leads", msg.Raft.GetTerm())
			}
		}
	}
}
