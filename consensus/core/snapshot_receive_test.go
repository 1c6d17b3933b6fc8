package core

import (
	"errors"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// lagging is a host with replicas of groups 1 to n, all led by another host.
type lagging struct {
	m      *Machine
	leader id.UUID
	now    time.Duration
	log    *waltest.MemoryLog
}

func newLagging(t *testing.T, n int) *lagging {
	t.Helper()
	l := &lagging{leader: id.UUID{'l'}, log: waltest.NewMemoryLog()}
	l.m = NewMachine(DefaultConfig(), id.UUID{'f'}, l.log)
	for g := range n {
		l.step(Create{Spec: GroupSpec{Group: id.Group(g + 1), Replica: 2, Formed: true, Members: l.members()}})
	}
	return l
}

func (l *lagging) members() []Member {
	return []Member{{Replica: 1, UUID: l.leader}, {Replica: 2, UUID: id.UUID{'f'}}}
}

// step runs the machine, completes its Writes immediately, and returns the other effects.
func (l *lagging) step(events ...Event) (rest []Effect) {
	for len(events) > 0 {
		effects := checkedStep(l.m, l.now, events)
		events = nil
		for _, e := range effects {
			if w, ok := e.(Write); ok {
				l.log.Do(w.Ops)
				events = append(events, Written{Seq: w.Seq})
				continue
			}
			rest = append(rest, e)
		}
	}
	return rest
}

// offer returns a snapshot offer from a leader whose log starts after entry 100.
func (l *lagging) offer(g id.Group) Event {
	r := &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: proto.Uint64(1), To: proto.Uint64(2), Term: proto.Uint64(5),
		Index: proto.Uint64(100), LogTerm: proto.Uint64(5),
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: proto.Uint64(120), Term: proto.Uint64(5), ConfState: confOf(1, 2)}},
	}
	return Received{From: l.leader, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindRaft, Group: g, From: 1, To: 2, Raft: r}}}
}

// heartbeat returns a heartbeat, which tells the replica its leader.
func (l *lagging) heartbeat(g id.Group) Event {
	r := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: proto.Uint64(1), To: proto.Uint64(2), Term: proto.Uint64(5)}
	return Received{From: l.leader, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindRaft, Group: g, From: 1, To: 2, Raft: r}}}
}

func (l *lagging) snapshotMeta(members []Member) SnapshotMeta {
	c := newConfiguration(7, members...)
	c.state = confOf(1, 2)
	return SnapshotMeta{Index: 110, Term: 5, Record: c.encode(nil)}
}

func only[E Effect](effects []Effect) (list []E) {
	for _, e := range effects {
		if e, ok := e.(E); ok {
			list = append(list, e)
		}
	}
	return list
}

// A host receives a limited number of snapshots at once, and backs off after a failure. The mnode's
// snapshot is exempt from the limit.
func TestFetchesAreBounded(t *testing.T) {
	l := newLagging(t, 4)
	fetching := func() (groups []id.Group) {
		t.Helper()
		for g := id.Group(2); g <= 4; g++ {
			effects := l.step(l.heartbeat(g), l.offer(g))
			for _, f := range only[Fetch](effects) {
				if f.From != l.leader || f.Above != 1 {
					t.Errorf("got %+v", f)
				}
				groups = append(groups, f.Group)
			}
		}
		return groups
	}
	if got := fetching(); len(got) != MaxFetches {
		t.Fatalf("started fetches for groups %v, want %d", got, MaxFetches)
	}
	if got := only[Fetch](l.step(l.heartbeat(id.Mnode), l.offer(id.Mnode))); len(got) != 1 {
		t.Fatalf("started %d fetches for the mnode, want one", len(got))
	}
	if got := fetching(); got != nil {
		t.Fatalf("started extra fetches for groups %v", got)
	}
	l.step(Fetched{Group: 2, Attempt: 99, Err: errors.New("another one")})
	if got := fetching(); got != nil {
		t.Fatalf("the result of another attempt started fetches for %v", got)
	}
	l.step(Fetched{Group: 2, Attempt: 1, Err: errors.New("disk full")})
	if got := fetching(); len(got) != 1 || got[0] != 4 {
		t.Fatalf("started fetches for %v, want group 4: group 2 has just failed", got)
	}
	l.step(Fetched{Group: 4, Attempt: 4, Err: errors.New("disk full")})
	l.now += minFetchBackoff
	if got := fetching(); len(got) != 1 || got[0] != 2 {
		t.Fatalf("started fetches for %v, want group 2", got)
	}
	l.step(Fetched{Group: 2, Attempt: 5, Err: errors.New("disk full")}, DiskSpace{Full: true})
	l.now += maxFetchBackoff
	if got := fetching(); got != nil {
		t.Fatalf("started fetches for %v on a full disk", got)
	}
}

// A replica catches up soon after an unreliable link has recovered, however often the link failed.
// Other failures make it wait longer each time.
func TestFetchBackoff(t *testing.T) {
	for disconnected, want := range map[bool][]int{true: {1, 1, 1, 1}, false: {1, 2, 4, 8}} {
		l := newLagging(t, 1)
		fetches := only[Fetch](l.step(l.heartbeat(1), l.offer(1)))
		for i, wantSeconds := range want {
			l.step(Fetched{Group: 1, Attempt: fetches[0].Attempt, Err: errors.New("failed"), Disconnected: disconnected})
			seconds := 0
			for fetches = nil; fetches == nil && seconds <= wantSeconds; seconds++ {
				l.now += time.Second
				fetches = only[Fetch](l.step(l.heartbeat(1), l.offer(1)))
			}
			if seconds != wantSeconds {
				t.Fatalf("disconnected %v: waited at least %d s after failure %d, want %d s", disconnected, seconds, i+1, wantSeconds)
			}
		}
	}
}

// A snapshot is accepted only if its configuration has this directory as a data member and binds
// every member to a directory.
func TestForeignSnapshotIsRejected(t *testing.T) {
	own := newLagging(t, 0).members()
	for name, list := range map[string][]Member{
		"other directory": {own[0], {Replica: 2, UUID: id.UUID{'x'}}},
		"witness":         {own[0], {Replica: 2, UUID: own[1].UUID, Witness: true}},
		"unbound":         {own[1]},
		"not there":       {own[0]},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLagging(t, 1)
			if fs := only[Fetch](l.step(l.heartbeat(1), l.offer(1))); len(fs) != 1 {
				t.Fatalf("started %d fetches, want one", len(fs))
			}
			l.step(Fetched{Group: 1, Attempt: 1, Meta: l.snapshotMeta(list)})
			if got := only[Install](l.step(l.offer(1))); got != nil {
				t.Errorf("it is installed: %+v", got)
			}
			if s := l.log.Group(1); s.Start.Index != 1 {
				t.Errorf("the log begins after %d", s.Start.Index)
			}
			l.now += minFetchBackoff
			if fs := only[Fetch](l.step(l.offer(1))); len(fs) != 1 || fs[0].Above != 110 {
				t.Errorf("got %+v, want a fetch above the rejected snapshot", fs)
			}
		})
	}
}

// A single Write records the snapshot and preserves the hard state. Nothing is acknowledged or
// installed before that Write is durable.
func TestSnapshotIsRecordedInOneWrite(t *testing.T) {
	l := newLagging(t, 1)
	l.step(l.heartbeat(1), l.offer(1))
	effects := l.m.Step(l.now, []Event{Fetched{Group: 1, Attempt: 1, Meta: l.snapshotMeta(l.members())}})
	ws := only[Write](effects)
	if len(ws) != 1 || len(effects) != 1 {
		t.Fatalf("got %+v, want one Write", effects)
	}
	var named []wal.Op
	for _, op := range ws[0].Ops {
		if op.Start != nil {
			named = append(named, op)
		}
	}
	if len(named) != 1 || named[0].Start.Index != 110 || named[0].Checkpoint != 110 || named[0].Meta == nil ||
		named[0].Hard == nil || named[0].Hard.Commit != 110 || named[0].Hard.Term != 5 {
		t.Fatalf("got %+v", ws[0].Ops)
	}
	if d := l.m.groups[1].log.durable; d != 0 {
		t.Errorf("entry %d counts as durable", d)
	}
	l.log.Do(ws[0].Ops)
	after := l.step(Written{Seq: ws[0].Seq})
	if got := only[Install](after); len(got) != 1 || got[0].Index != 110 {
		t.Errorf("got %+v", got)
	}
	acks := 0
	for _, s := range only[Send](after) {
		for _, msg := range s.Messages {
			if msg.Raft.GetType() == raftpb.MsgAppResp && msg.Raft.GetIndex() == 110 && !msg.Raft.GetReject() {
				acks++
			}
		}
	}
	if acks != 1 {
		t.Errorf("%d acknowledgements of the snapshot, want one", acks)
	}
	l.step(Applied{Group: 1, Index: 110})
	if g := l.m.groups[1]; g.applied != 110 || g.conf.index != 7 || g.inbound.state != inboundNone || g.log.durable != 110 {
		t.Errorf("applied %d, members of %d, state %d, durable %d", g.applied, g.conf.index, g.inbound.state, g.log.durable)
	}
}

// A snapshot that arrives in a later term than its offer waits for an offer from that term. The
// current leader decides whether it is still needed.
func TestSnapshotWaitsForCurrentOffer(t *testing.T) {
	l := newLagging(t, 1)
	l.step(l.heartbeat(1), l.offer(1))
	inTerm6 := func(e Event) Event {
		r, _ := e.(Received)
		r.Messages[0].Raft.Term = proto.Uint64(6)
		return r
	}
	l.step(inTerm6(l.heartbeat(1)))
	if got := only[Install](l.step(Fetched{Group: 1, Attempt: 1, Meta: l.snapshotMeta(l.members())})); got != nil {
		t.Fatalf("got %+v before the new leader has offered one", got)
	}
	if got := only[Install](l.step(inTerm6(l.offer(1)))); len(got) != 1 || got[0].Index != 110 {
		t.Fatalf("got %+v, want an Install of the fetched snapshot", got)
	}
}

// A snapshot from which the leader's log no longer continues is aborted at once, whether it is
// being fetched or is complete. Installing it would only require another one.
func TestOutdatedSnapshotIsAborted(t *testing.T) {
	from := func(logStart uint64, e Event) Event {
		r, _ := e.(Received)
		r.Messages[0].Raft.Index = &logStart
		return r
	}
	l := newLagging(t, 1)
	l.step(l.heartbeat(1), l.offer(1))
	l.step(Opened{Group: 1, Attempt: 1, Index: 110})
	if got := only[AbortFetch](l.step(from(110, l.offer(1)))); got != nil {
		t.Errorf("got %+v for a snapshot from which the log continues", got)
	}
	if got := only[AbortFetch](l.step(from(111, l.offer(1)))); len(got) != 1 {
		t.Fatal("an outdated snapshot was not aborted")
	}
	l.step(Fetched{Group: 1, Attempt: 1, Err: ErrCompacted})

	l = newLagging(t, 1)
	l.step(l.heartbeat(1), l.offer(1))
	beat := l.heartbeat(1).(Received)
	beat.Messages[0].Raft.Term = proto.Uint64(6)
	l.step(beat)
	l.step(Fetched{Group: 1, Attempt: 1, Meta: l.snapshotMeta(l.members())})
	offer := from(111, l.offer(1)).(Received)
	offer.Messages[0].Raft.Term = proto.Uint64(6)
	if got := only[Install](l.step(offer)); got != nil {
		t.Errorf("%+v, and the log begins after 111", got)
	}
	l.now += minFetchBackoff
	if got := only[Fetch](l.step(offer)); len(got) != 1 || got[0].LogStart != 111 {
		t.Errorf("got %+v, want another fetch", got)
	}
}

// The replica keeps appending entries while the state machine installs a snapshot.
func TestAppendDuringSnapshotInstall(t *testing.T) {
	l := newLagging(t, 1)
	l.step(l.heartbeat(1), l.offer(1))
	if got := only[Install](l.step(Fetched{Group: 1, Attempt: 1, Meta: l.snapshotMeta(l.members())})); len(got) != 1 {
		t.Fatalf("got %+v", got)
	}
	from := func(r *raftpb.Message) Event {
		r.From, r.To, r.Term = proto.Uint64(1), proto.Uint64(2), proto.Uint64(5)
		return Received{From: l.leader, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindRaft, Group: 1, From: 1, To: 2, Raft: r}}}
	}
	e := &raftpb.Entry{Index: proto.Uint64(111), Term: proto.Uint64(5), Data: []byte("x")}
	l.step(from(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), Index: proto.Uint64(110), LogTerm: proto.Uint64(5), Commit: proto.Uint64(110), Entries: []*raftpb.Entry{e},
	}))
	after := l.step(from(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Commit: proto.Uint64(111)}))
	g := l.m.groups[1]
	if g.fault != nil {
		t.Fatalf("the group has stopped: %v", g.fault)
	}
	if got := only[Apply](after); len(got) != 1 || got[0].Index != 111 {
		t.Errorf("got %+v, want entry 111 queued after the Install", got)
	}
	if g.applied != 1 {
		t.Errorf("entry %d counts as applied", g.applied)
	}
	l.step(Applied{Group: 1, Index: 110}, Applied{Group: 1, Index: 111})
	if g.applied != 111 || g.inbound.state != inboundNone {
		t.Errorf("applied %d, state %d", g.applied, g.inbound.state)
	}
}

func TestNoSnapshotDuringReplay(t *testing.T) {
	l := newLagging(t, 1)
	g := l.m.groups[1]
	if _, ok := g.snapshotMeta(); !ok {
		t.Error("a healthy replica offers no snapshot")
	}
	g.conf.index = 5
	if meta, ok := g.snapshotMeta(); ok {
		t.Errorf("got a snapshot at entry %d with the configuration of entry 5", meta.Index)
	}
}

// A host serves a limited number of snapshots at once.
func TestOutgoingSnapshotsAreBounded(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	s := newCluster(t)
	s.form(2, []string{"a", "b"})
	s.run(time.Second)
	a, b := s.host("a"), s.host("b")
	ask := func() []Effect {
		return a.m.Step(s.now, []Event{RequestSnapshot{Group: 2, For: b.uuid, Ticket: 1}})
	}
	for i := range maxPins {
		a.m.pins = append(a.m.pins, snapshotPin{group: &group{}, by: id.UUID{byte(i)}})
	}
	if got := only[Capture](ask()); got != nil {
		t.Errorf("a snapshot beyond the limit was served: %+v", got)
	}
	a.m.pins = a.m.pins[1:]
	for range 2 { // a host's second request replaces its first
		if got := only[Capture](ask()); len(got) != 1 {
			t.Errorf("no snapshot was served below the limit")
		}
	}
}

func TestFullDiskIgnoresPins(t *testing.T) {
	l := newLagging(t, 2)
	g := l.m.groups[1]
	l.m.pins = []snapshotPin{{group: g, index: 10}, {group: l.m.groups[2], index: 3}}
	if got := l.m.snapshotPinLimit(g, 20); got != 10 {
		t.Errorf("the log may be compacted up to %d, want 10", got)
	}
	l.m.full = true
	if got := l.m.snapshotPinLimit(g, 20); got != 20 {
		t.Errorf("the log of a full disk may be compacted up to %d, want 20", got)
	}
}

// A replica that is receiving a snapshot is not a target for a leader transfer.
func TestNoTransferToSnapshotReceiver(t *testing.T) {
	m := NewMachine(DefaultConfig(), id.UUID{'a'}, waltest.NewMemoryLog())
	g := &group{
		self: 1,
		leadership: leadership{
			heard:    map[id.Replica]time.Duration{2: 0},
			progress: map[id.Replica]tracker.Progress{2: {State: tracker.StateReplicate}},
		},
	}
	g.conf = newConfiguration(1, Member{Replica: 1, UUID: id.UUID{'a'}}, Member{Replica: 2, UUID: id.UUID{'b'}})
	g.conf.set(confOf(1, 2))
	m.stopping = true
	if got, _ := m.successor(g); got != 2 {
		t.Errorf("transfer target %d, want 2", got)
	}
	g.progress[2] = tracker.Progress{State: tracker.StateSnapshot}
	if got, _ := m.successor(g); got != 0 {
		t.Errorf("transfer target %d, want none", got)
	}
}

// A snapshot may reuse the replica's state only if the leader is known to have had its entries.
func TestFetchNeedsSameLog(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	s := newCluster(t)
	s.form(2, []string{"a", "b"})
	s.run(time.Second)
	b := s.host("b")
	g := b.m.groups[2]
	term, commit := g.raftTerm(), g.commit()
	for name, c := range map[string]struct {
		leader terms.History
		want   bool
	}{
		"entries were acknowledged": {nil, true},
		"the term is known":         {terms.History{{Term: term, First: 2, Last: commit}, {Term: term + 1, First: 50, Last: 99}}, true},
		"its end is unknown":        {terms.History{{Term: term, First: 1, Last: commit - 1}}, false},
		"the term is forgotten":     {terms.History{{Term: term + 70, First: 50, Last: 99}}, false},
	} {
		offer := &raftpb.Message{}
		if c.leader != nil {
			offer.Context = c.leader.Encode()
		}
		g.inbound, b.m.out.responses = inbound{}, nil
		b.m.fetch(g, s.host("a").uuid, offer)
		if got := only[Fetch](b.m.out.responses); len(got) != 1 || got[0].SameLog != c.want {
			t.Errorf("%s: got %+v, want SameLog %t", name, got, c.want)
		}
	}
}
