package arbitrator

import (
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// raftModel is a group of two data replicas and an arbitrator whose record stores only one or two
// terms. The data replicas are a hand-written model of Raft, in which elections can happen at any
// time and interrupt replication.
type raftModel struct {
	*testing.T
	*rand.Rand
	m         *Machine
	logs      [2][]id.Term // terms of entries 1, 2, ...
	terms     [2]id.Term   // current term of each data replica
	committed []id.Term    // terms of the committed entries

	leader         int // -1: none
	term           id.Term
	commit         int // the leader's commit index
	other, witness int // match indexes of the follower and the arbitrator
	seq            uint64
}

func newRaftModel(t *testing.T, seed uint64) *raftModel {
	conf := DefaultConfig()
	conf.Runs = 1 + int(seed%2)
	h := &raftModel{T: t, Rand: rand.New(rand.NewPCG(seed, 1)), m: NewMachine(conf, selfUUID, 0, nil), term: 1, leader: -1}
	h.send(peer.Message{Kind: peer.KindEnroll, Enroll: &peer.Enroll{Witness: selfUUID}})
	return h
}

// send delivers msg and returns the arbitrator's response, or nil.
func (h *raftModel) send(msg peer.Message) *peer.Message {
	msg.Group, msg.To = 7, 3
	effects := checkedStep(h.m, 0, []Event{Received{Cluster: 1, From: hostA, To: selfUUID, Messages: []peer.Message{msg}}})
	for _, e := range effects {
		if w, ok := e.(Write); ok {
			effects = append(effects, checkedStep(h.m, 0, []Event{Synced{Seq: w.Seq}})...)
		}
	}
	for _, e := range effects {
		s, _ := e.(Send)
		for i, response := range s.Messages {
			if response.Kind != peer.KindPosition {
				return &s.Messages[i]
			}
			// The leader would raise a false alarm if it lacked this entry (R58).
			if log := h.logs[h.leader]; int(response.Index) > len(log) || log[response.Index-1] != response.Term {
				h.Fatalf("the leader lacks the committed entry %d of term %d", response.Index, response.Term)
			}
		}
	}
	return nil
}

func last(log []id.Term) id.Term {
	if len(log) == 0 {
		return 0
	}
	return log[len(log)-1]
}

// elect makes a random data replica request a vote from the other one or from the arbitrator.
func (h *raftModel) elect() {
	x := h.IntN(2)
	log, y := h.logs[x], 1-x
	h.term++
	h.terms[x] = h.term
	var elected bool
	if h.IntN(2) == 0 {
		theirs := h.logs[y]
		elected = last(log) > last(theirs) || last(log) == last(theirs) && len(log) >= len(theirs)
		h.terms[y] = h.term
	} else {
		self := uint64(x + 1)
		a := h.send(peer.Message{Kind: peer.KindRaft, From: id.Replica(self), Raft: &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: &self, To: new(uint64(3)), Term: new(uint64(h.term)),
			Index: new(uint64(len(log))), LogTerm: new(uint64(last(log))),
		}})
		elected = a != nil && a.Raft != nil && !a.Raft.GetReject()
	}
	h.leader = -1
	if !elected {
		return
	}
	if len(log) < len(h.committed) || !slices.Equal(log[:len(h.committed)], h.committed) {
		h.Fatalf("term %d: elected with %v, and %v is committed", h.term, log, h.committed)
	}
	h.leader, h.other, h.witness, h.commit = x, 0, 0, h.IntN(len(h.committed)+1)
	h.write()
}

func (h *raftModel) write() {
	h.logs[h.leader] = append(slices.Clone(h.logs[h.leader]), h.term)
}

// replicate sends a prefix of the leader's log to the follower, which drops conflicting entries.
func (h *raftModel) replicate() {
	log, y := h.logs[h.leader], 1-h.leader
	if h.terms[y] > h.term {
		return
	}
	h.terms[y] = h.term
	to := h.other + h.IntN(len(log)-h.other+1)
	theirs := h.logs[y]
	if len(theirs) < to || !slices.Equal(theirs[:to], log[:to]) {
		h.logs[y] = slices.Clone(log[:to])
	}
	h.other = to
}

// feed sends the arbitrator a random range of log positions, or only the commit index.
func (h *raftModel) feed() {
	log := h.logs[h.leader]
	base := max(h.commit, h.witness)
	if h.IntN(3) == 0 {
		base = h.commit
	}
	end := base + h.IntN(len(log)-base+1)
	h.seq++
	f := &peer.Feed{
		Seq: h.seq, Term: h.term, Base: id.Index(base), BaseTerm: last(log[:base]), BaseCommitted: base <= h.commit,
		Last: id.Index(end), Commit: id.Index(min(h.commit, end)),
	}
	for i := base; i < end; i++ {
		if i == base || log[i] != log[i-1] {
			f.Runs = append(f.Runs, peer.Run{First: id.Index(i + 1), Term: log[i]})
		}
	}
	if err := f.Check(); err != nil {
		h.Fatal(err)
	}
	a := h.send(peer.Message{Kind: peer.KindFeed, From: id.Replica(h.leader + 1), Feed: f})
	switch {
	case a == nil || a.Answer == nil:
		h.Fatalf("term %d: no answer to %+v but %+v", h.term, f, a)
	case a.Answer.Term > h.term:
		h.leader = -1
	case a.Answer.Reject:
		h.witness = 0
	default:
		h.witness = max(h.witness, min(int(a.Answer.Last), len(log)))
	}
}

// advanceCommit commits the last entry on two of the three members, if it has the leader's term.
func (h *raftModel) advanceCommit() {
	log, n := h.logs[h.leader], max(h.other, h.witness)
	if n <= h.commit || log[n-1] != h.term {
		return
	}
	h.commit = n
	if n > len(h.committed) {
		h.committed = slices.Clone(log[:n])
	}
}

// TestDiscardedTermsAreSafe checks over random histories that every elected leader has all
// committed entries, and that every feed gets a response.
func TestDiscardedTermsAreSafe(t *testing.T) {
	committed, seeds := 0, sample.Of(t, 0, 3000)
	for _, seed := range seeds {
		h := newRaftModel(t, seed)
		for range 150 {
			switch n := h.IntN(10); {
			case h.leader < 0 || n < 2:
				h.elect()
			case n < 4:
				h.write()
			case n < 6:
				h.replicate()
			case n < 9:
				h.feed()
			}
			if h.leader >= 0 && h.IntN(2) == 0 {
				h.advanceCommit()
			}
			if rec := h.m.Records()[0]; rec.Check() != nil || rec.Tainted {
				t.Fatalf("seed %d: %v, record %+v", seed, rec.Check(), rec)
			}
		}
		committed += len(h.committed)
	}
	if committed < len(seeds)*5 {
		t.Errorf("only %d entries were committed", committed)
	}
}
