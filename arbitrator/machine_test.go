package arbitrator

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// checkedDisk is a store that may lose unsynced writes. It also checks that every response of the
// machine is covered by durable state.
type checkedDisk struct {
	t        *testing.T
	durable  map[Key]Record
	survivor Survivor // durable survivor of the only cluster
	pending  []Write
	seq      uint64
}

func (d *checkedDisk) sync(n int) uint64 {
	for _, w := range d.pending[:n] {
		if w.Seq != d.seq+1 {
			d.t.Fatalf("write %d follows write %d", w.Seq, d.seq)
		}
		for _, x := range w.Survivors {
			d.survivor = x
		}
		for _, rec := range w.Records {
			old, found := d.durable[rec.Key]
			if err := rec.Check(); err != nil {
				d.t.Fatalf("write %d: %v", w.Seq, err)
			}
			if !rec.Retired && (rec.Term < old.Term || rec.Commit < old.Commit) {
				d.t.Fatalf("write %d goes back from %+v to %+v", w.Seq, old, rec)
			}
			if !rec.Retired && rec.Term == old.Term && old.Vote != 0 && rec.Vote != old.Vote {
				d.t.Fatalf("write %d changes a vote: %+v to %+v", w.Seq, old, rec)
			}
			if (old.Retired || !found && d.coveredByTombstone(rec.Key)) && !rec.Retired {
				d.t.Fatalf("write %d revives %+v", w.Seq, rec)
			}
			d.durable[rec.Key] = rec
		}
		for _, k := range w.Removed {
			if !d.durable[k].Retired || slices.ContainsFunc(w.Records, func(r Record) bool { return r.Key == k }) {
				d.t.Fatalf("write %d removes %+v", w.Seq, d.durable[k])
			}
			delete(d.durable, k)
		}
		d.seq = w.Seq
	}
	d.pending = append([]Write(nil), d.pending[n:]...)
	return d.seq
}

func (d *checkedDisk) handleEffects(effects []Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case Write:
			d.pending = append(d.pending, e)
		case Send:
			for _, m := range e.Messages {
				if m.Kind == peer.KindRecoveryResponse && m.RecoveryResponse.Permission == peer.Permitted && d.survivor.Directory != e.To {
					d.t.Fatalf("%v was granted a forced recovery, but the durable survivor is %+v", e.To.Short(), d.survivor)
				}
				d.checkResponse(Key{e.Cluster, m.Group, m.From}, m)
			}
		}
	}
}

// coveredByTombstone reports whether k's group has a durable tombstone with a higher replica id.
func (d *checkedDisk) coveredByTombstone(k Key) bool {
	for _, rec := range d.durable {
		if rec.Group == k.Group && rec.Replica > k.Replica && rec.Retired {
			return true
		}
	}
	return false
}

// checkResponse fails the test if m depends on state that a power cut could lose.
func (d *checkedDisk) checkResponse(k Key, m peer.Message) {
	rec, found := d.durable[k]
	switch {
	case m.Kind == peer.KindEnrolled && !found, m.Kind == peer.KindRetired && !rec.Retired && !d.coveredByTombstone(k):
		d.t.Fatalf("%v answered, durable is %+v", m.Kind, rec)
	case m.Kind == peer.KindAnswer:
		a := m.Answer
		if a.Term > rec.Term || a.Last > rec.Last && rec.Term == a.Term || a.Generation != d.seq {
			d.t.Fatalf("answer %+v, durable is %+v of generation %d", *a, rec, d.seq)
		}
	case m.Kind == peer.KindRaft && m.Raft.GetType() == raftpb.MsgVoteResp && !m.Raft.GetReject():
		term := id.Term(m.Raft.GetTerm())
		if rec.Term < term || rec.Term == term && rec.Vote != m.To {
			d.t.Fatalf("vote for %d in term %d granted, durable is %+v", m.To, term, rec)
		}
	case m.Kind == peer.KindRaft && m.Raft.GetType() != raftpb.MsgPreVoteResp && id.Term(m.Raft.GetTerm()) > rec.Term:
		d.t.Fatalf("%v of term %d, durable is %+v", m.Raft.GetType(), m.Raft.GetTerm(), rec)
	}
}

// messageGen generates random messages, valid and invalid, for a few groups.
type messageGen struct{ *rand.Rand }

func (o messageGen) message() peer.Message {
	m := peer.Message{
		Group: id.Group(1 + o.IntN(2)), From: id.Replica(1 + o.IntN(2)), To: id.Replica(3 + o.IntN(2)),
		Lease: o.IntN(4) == 0,
	}
	term := uint64(1 + o.IntN(6))
	kinds := []raftpb.MessageType{
		raftpb.MsgVote, raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgHeartbeat, raftpb.MsgHeartbeat,
		raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgTimeoutNow, raftpb.MsgHup, raftpb.MsgAppResp,
	}
	switch o.IntN(12) {
	case 0:
		m.Kind, m.Enroll = peer.KindEnroll, &peer.Enroll{Witness: selfUUID}
	case 1:
		switch o.IntN(16) {
		case 0, 1:
			m.Kind, m.Enroll = peer.KindRetire, &peer.Enroll{Witness: selfUUID}
		case 2:
			return peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{Witness: selfUUID, OthersLost: o.IntN(2) == 0, Replicas: []peer.WitnessReplica{{Group: m.Group, Replica: m.To}}}}
		}
	case 2, 3, 4, 5:
		m.Kind = peer.KindRaft
		m.Raft = &raftpb.Message{
			Type: kinds[o.IntN(len(kinds))].Enum(), From: new(uint64(m.From)), To: new(uint64(m.To)), Term: new(term),
			Index: new(uint64(o.IntN(40))), LogTerm: new(uint64(o.IntN(6))), Commit: new(uint64(o.IntN(20))),
		}
	default:
		m.Kind, m.Feed = peer.KindFeed, o.feed(term)
	}
	return m
}

// feed generates a feed that usually passes Check.
func (o messageGen) feed(term uint64) *peer.Feed {
	f := &peer.Feed{Seq: uint64(1 + o.IntN(9)), Term: id.Term(term), Lease: o.IntN(4) == 0, BaseCommitted: o.IntN(2) == 0}
	if o.IntN(8) > 0 {
		f.Base, f.BaseTerm = id.Index(1+o.IntN(30)), id.Term(1+o.IntN(int(term)))
	}
	f.Last = f.Base + id.Index(o.IntN(6))
	for at, t := f.Base+1, max(1, f.BaseTerm); at <= f.Last && t <= f.Term; t++ {
		f.Runs = append(f.Runs, peer.Run{First: at, Term: t})
		at += id.Index(1 + o.IntN(4))
	}
	f.Commit = id.Index(o.IntN(int(f.Last) + 1))
	return f
}

// checkedStep steps m, and panics if that breaks an invariant.
func checkedStep(m *Machine, now time.Duration, events []Event) []Effect {
	effects := m.Step(now, events)
	if err := m.CheckInvariants(); err != nil {
		panic(err)
	}
	return effects
}

// runRandom drives a machine through seeded random messages, syncs and power cuts.
func runRandom(t *testing.T, seed uint64, steps int) {
	o := messageGen{rand.New(rand.NewPCG(seed, 1))}
	d := &checkedDisk{t: t, durable: map[Key]Record{}}
	cfg := DefaultConfig()
	cfg.RecoveryWait = 0 // so that some forced recoveries are permitted
	m := NewMachine(cfg, selfUUID, 0, nil)
	now := time.Duration(0)
	for range steps {
		now += time.Duration(o.IntN(100)) * time.Millisecond
		switch o.IntN(10) {
		case 0: // power cut: a prefix of the writes has reached the disk
			d.sync(o.IntN(len(d.pending) + 1))
			d.pending = nil
			var records []Record
			for _, rec := range d.durable {
				records = append(records, rec)
			}
			m = NewMachine(cfg, selfUUID, d.seq, records, d.survivor)
		case 1, 2, 3, 4:
			d.handleEffects(checkedStep(m, now, []Event{Synced{Seq: d.sync(o.IntN(len(d.pending) + 1))}}))
		default:
			r := Received{Cluster: testCluster, From: []id.UUID{hostA, hostB}[o.IntN(2)], To: selfUUID}
			for range 1 + o.IntN(4) {
				r.Messages = append(r.Messages, o.message())
			}
			d.handleEffects(checkedStep(m, now, []Event{r}))
		}
	}
}

// TestResponsesAreDurable checks, for random messages in random order, that every response is
// covered by durable state, no vote changes within a term, and all records stay valid.
func TestResponsesAreDurable(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 3000) {
		runRandom(t, seed, 60)
	}
}

// FuzzStep checks that no message makes the machine panic or produce an invalid record.
func FuzzStep(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(uint64(1), uint64(7), uint64(2), uint64(10), uint64(2), uint64(12), uint64(11), true)
	f.Fuzz(func(t *testing.T, seed, from, term, base, baseTerm, last, commit uint64, committed bool) {
		o := messageGen{rand.New(rand.NewPCG(seed, 2))}
		d := &checkedDisk{t: t, durable: map[Key]Record{}}
		m := NewMachine(DefaultConfig(), selfUUID, 0, nil)
		enroll := peer.Message{Kind: peer.KindEnroll, Group: 1, To: 3, Enroll: &peer.Enroll{Witness: selfUUID}}
		receive := func(messages ...peer.Message) {
			d.handleEffects(checkedStep(m, 0, []Event{Received{Cluster: testCluster, From: hostA, To: selfUUID, Messages: messages}}))
		}
		receive(enroll)
		for range 4 {
			fuzzed := o.message()
			fuzzed.Group, fuzzed.To, fuzzed.From = 1, 3, id.Replica(from)
			if fuzzed.Raft != nil {
				fuzzed.Raft.From, fuzzed.Raft.To = &from, new(uint64(3))
				fuzzed.Raft.Term, fuzzed.Raft.Index, fuzzed.Raft.LogTerm, fuzzed.Raft.Commit = &term, &base, &baseTerm, &commit
			}
			if fuzzed.Feed != nil {
				fuzzed.Feed.Term, fuzzed.Feed.Base, fuzzed.Feed.BaseTerm = id.Term(term), id.Index(base), id.Term(baseTerm)
				fuzzed.Feed.Last, fuzzed.Feed.Commit, fuzzed.Feed.BaseCommitted = id.Index(last), id.Index(commit), committed
			}
			receive(fuzzed, o.message())
			d.handleEffects(checkedStep(m, 0, []Event{Synced{Seq: d.sync(len(d.pending))}}))
		}
	})
}

// TestPendingResponsesAreBounded checks the limit on responses that wait for a hung disk.
func TestPendingResponsesAreBounded(t *testing.T) {
	m := NewMachine(DefaultConfig(), selfUUID, 0, nil)
	enroll := peer.Message{Kind: peer.KindEnroll, Group: 1, To: 3, Enroll: &peer.Enroll{Witness: selfUUID}}
	for range 100 {
		checkedStep(m, 0, []Event{Received{Cluster: testCluster, From: hostA, To: selfUUID, Messages: []peer.Message{enroll}}})
	}
	if len(m.waiting) != maxPendingResponses || m.Counts().Dropped != 100-maxPendingResponses {
		t.Errorf("%d answers wait, %d dropped; want %d and %d", len(m.waiting), m.Counts().Dropped, maxPendingResponses, 100-maxPendingResponses)
	}
}

func BenchmarkStep(b *testing.B) {
	for _, c := range []struct {
		name string
		msg  func(i uint64) peer.Message
	}{
		{"heartbeat", func(uint64) peer.Message {
			return peer.Message{Kind: peer.KindRaft, Group: 1, From: 1, To: 3, Raft: &raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(3)), Term: new(uint64(2)),
			}}
		}},
		{"feed of 64", func(i uint64) peer.Message {
			base := id.Index(1 + 64*i)
			return peer.Message{Kind: peer.KindFeed, Group: 1, From: 1, To: 3, Feed: &peer.Feed{
				Seq: 1 + i, Term: 2, Base: base, BaseTerm: 2, BaseCommitted: true, Runs: []peer.Run{{First: base + 1, Term: 2}},
				Last: base + 64, Commit: base,
			}}
		}},
		{"pulse", func(i uint64) peer.Message {
			base := id.Index(1 + 1000*i)
			return peer.Message{Kind: peer.KindFeed, Group: 1, From: 1, To: 3, Feed: &peer.Feed{
				Seq: 1 + i, Term: 2, Base: base, BaseTerm: 2, BaseCommitted: true, Last: base, Commit: base,
			}}
		}},
	} {
		b.Run(c.name, func(b *testing.B) {
			m := NewMachine(DefaultConfig(), selfUUID, 0, []Record{{Key: Key{testCluster, 1, 3}}})
			b.ReportAllocs()
			for i := range uint64(b.N) {
				m.Step(0, []Event{Received{Cluster: testCluster, From: hostA, To: selfUUID, Messages: []peer.Message{c.msg(i)}}})
				m.Step(0, []Event{Synced{Seq: m.lastWrite}})
			}
		})
	}
}

// TestCanReinitialize checks that a stale directory can be reinitialized only when no record can
// vote any more. One cluster's report does not disable the records of another.
func TestCanReinitialize(t *testing.T) {
	vote := func(c id.Cluster, g id.Group) Record { return Record{Key: Key{Cluster: c, Group: g, Replica: 3}} }
	retired := vote(2, 9)
	retired.Retired = true
	m := NewMachine(DefaultConfig(), id.UUID{0xee}, 7, []Record{vote(1, 7), vote(1, 8), vote(2, 7), retired})
	for _, c := range []struct {
		cluster id.Cluster
		want    bool
	}{{0, false}, {1, false}, {1, false}, {2, true}} {
		if c.cluster > 0 {
			checkedStep(m, 0, []Event{RolledBack{Cluster: c.cluster}})
		}
		if got := m.CanReinitialize(); got != c.want {
			t.Errorf("after a stale report from cluster %d: CanReinitialize = %v, want %v", c.cluster, got, c.want)
		}
	}
}

// TestUnknownClusterCannotReinitialize checks that an arbitrator without clusters keeps its
// identity when an unknown cluster reports it as stale.
func TestUnknownClusterCannotReinitialize(t *testing.T) {
	m := NewMachine(DefaultConfig(), id.UUID{0xee}, 0, nil)
	checkedStep(m, 0, []Event{RolledBack{Cluster: 1}})
	if m.CanReinitialize() {
		t.Error("a report from an unknown cluster allows reinitialization")
	}
}

// Records returns a copy of all records, ordered by Key. It includes changes that are not yet part
// of a Write.
func (m *Machine) Records() []Record {
	var out []Record
	for _, c := range m.clusters {
		for _, replicas := range c.groups {
			for _, rep := range replicas {
				out = append(out, rep.Record)
			}
		}
	}
	slices.SortFunc(out, func(a, b Record) int { return a.Compare(b.Key) })
	return out
}
