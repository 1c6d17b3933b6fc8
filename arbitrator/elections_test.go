package arbitrator

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// TestElectedTenThousandTimes elects a host repeatedly without a commit, so that its log ends with
// one entry per term. The arbitrator's record must stay small, accept every feed, and still vote
// only for a candidate whose log is up to date.
func TestElectedTenThousandTimes(t *testing.T) {
	sample.SkipBulk(t)
	const times, committed, first = 10_000, id.Index(100), id.Term(2)
	m := NewMachine(DefaultConfig(), selfUUID, 0, nil)
	send := func(msg peer.Message) peer.Message {
		t.Helper()
		msg.Group, msg.To = 7, 3
		effects := m.Step(0, []Event{Received{Cluster: 1, From: hostA, To: selfUUID, Messages: []peer.Message{msg}}})
		for _, e := range effects {
			if w, ok := e.(Write); ok {
				effects = append(effects, m.Step(0, []Event{Synced{Seq: w.Seq}})...)
			}
		}
		for _, e := range effects {
			s, ok := e.(Send)
			if !ok {
				continue
			}
			// A new leader may get the committed position before the answer (R58).
			if last := s.Messages[len(s.Messages)-1]; last.Kind != peer.KindPosition {
				return last
			}
		}
		t.Fatalf("no answer to %+v", msg)
		return msg
	}
	vote := func(from uint64, term id.Term, last id.Index, lastTerm id.Term) bool {
		t.Helper()
		r := send(peer.Message{Kind: peer.KindRaft, From: id.Replica(from), Raft: &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: &from, To: new(uint64(3)), Term: new(uint64(term)),
			Index: new(uint64(last)), LogTerm: new(uint64(lastTerm)),
		}}).Raft
		return r != nil && !r.GetReject()
	}
	send(peer.Message{Kind: peer.KindEnroll, Enroll: &peer.Enroll{Witness: selfUUID}})
	// entry returns the index of the first entry of a term's leader.
	entry := func(term id.Term) id.Index { return committed + id.Index(term-first) }
	seq := uint64(0)
	// feed sends the positions of the leader's whole log, in as many feeds as needed.
	feed := func(term id.Term, commit id.Index) {
		t.Helper()
		for base := committed; base < entry(term); {
			seq++
			f := &peer.Feed{
				Seq: seq, Term: term, Base: base, BaseTerm: first + id.Term(base-committed), BaseCommitted: base <= max(commit, committed),
				Last: min(entry(term), base+peer.MaxFeedEntries),
			}
			f.Commit = min(max(commit, committed), f.Last)
			for i := base + 1; i <= f.Last; i++ {
				f.Runs = append(f.Runs, peer.Run{First: i, Term: first + id.Term(i-committed)})
			}
			a := send(peer.Message{Kind: peer.KindFeed, From: 1, Feed: f})
			if a.Answer == nil || a.Answer.Reject || a.Answer.Last != f.Last {
				t.Fatalf("term %d, entries %d to %d: %v, %+v", term, base, f.Last, a.Refusal, a.Answer)
			}
			base = f.Last
		}
	}
	for term := first + 1; term <= first+times; term++ {
		if !vote(1, term, entry(term-1), term-1) {
			t.Fatalf("no vote in term %d", term)
		}
		if term%1000 != 2 && term < first+times {
			continue // this leader sends no feed before it is replaced
		}
		feed(term, 0)
		rec := m.Records()[0]
		if err := rec.Check(); err != nil || len(rec.Runs) > recordRuns || rec.Last != entry(term) || rec.termAt(rec.Last) != term {
			t.Fatalf("term %d: %v, record %+v", term, err, rec)
		}
	}
	last := first + times
	if vote(2, last+1, entry(last-1), last-1) {
		t.Error("elected without the last entry")
	}
	if !vote(1, last+2, entry(last), last) {
		t.Error("not elected with a complete log")
	}
	last += 2
	seq++
	a := send(peer.Message{Kind: peer.KindFeed, From: 1, Feed: &peer.Feed{
		Seq: seq, Term: last, Base: entry(last - 2), BaseTerm: last - 2, Runs: []peer.Run{{First: entry(last-2) + 1, Term: last}}, Last: entry(last-2) + 1,
	}})
	if a.Answer == nil || a.Answer.Reject || a.Answer.Last != entry(last-2)+1 {
		t.Errorf("feed of the new leader's first entry: %+v", a)
	}
}
