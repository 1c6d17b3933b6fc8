package peer

import (
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func raftFrom(m Message, r *raftpb.Message) Message {
	m.Kind, m.Raft = KindRaft, r
	if r.From == nil {
		r.From, r.To = new(uint64(m.From)), new(uint64(m.To))
	}
	return m
}

func sampleEntries(first, term uint64, n, size int) []*raftpb.Entry {
	out := make([]*raftpb.Entry, n)
	for i := range out {
		out[i] = &raftpb.Entry{Index: new(first + uint64(i)), Term: &term}
		if size > 0 {
			out[i].Data = []byte(strings.Repeat("d", size))
		}
	}
	return out
}

// samples returns one message of every kind, with names for the golden file.
func samples() (names []string, msgs []Message) {
	add := func(name string, m Message) {
		m.Group, m.From, m.To = 7, 1, 300
		if m.Raft != nil {
			m = raftFrom(m, m.Raft)
		}
		names, msgs = append(names, name), append(msgs, m)
	}
	mixed := sampleEntries(101, 5, 4, 3)
	mixed[1].Type = raftpb.EntryConfChangeV2.Enum()
	mixed[2].Term, mixed[3].Term = new(uint64(6)), new(uint64(6))
	mixed[3].Index, mixed[3].Data = new(uint64(200)), nil
	add("heartbeat", Message{Lease: true, Raft: &raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), Term: new(uint64(5)), Commit: new(uint64(1000)), Context: []byte("ctx"),
	}})
	add("vote", Message{Raft: &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), Term: new(uint64(6)), Index: new(uint64(1000)), LogTerm: new(uint64(5)), Context: []byte("CampaignTransfer"),
	}})
	add("append", Message{Raft: &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), Term: new(uint64(6)), Index: new(uint64(100)), LogTerm: new(uint64(5)), Commit: new(uint64(99)), Entries: mixed,
	}})
	add("rejection", Message{Raft: &raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), Term: new(uint64(6)), Index: new(uint64(100)), Reject: new(true), RejectHint: new(uint64(90)), LogTerm: new(uint64(4)),
		Vote: new(uint64(3)),
	}})
	add("snapshot", Message{Raft: &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), Term: new(uint64(6)), Snapshot: &raftpb.Snapshot{Data: []byte("snap"), Metadata: &raftpb.SnapshotMetadata{
			Index: new(uint64(90)), Term: new(uint64(5)),
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}, VotersOutgoing: []uint64{1, 4}, AutoLeave: new(false)},
		}},
	}})
	add("read index", Message{Raft: &raftpb.Message{
		Type: raftpb.MsgReadIndex.Enum(), From: new(uint64(9)), To: new(uint64(8)), Context: []byte("12345678"),
	}})
	add("feed", Message{Kind: KindFeed, Feed: &Feed{
		Seq: 3, Term: 6, Base: 1000, BaseTerm: 5, BaseCommitted: true, Runs: []Run{{1001, 5}, {1004, 6}}, Last: 1010, Commit: 1002, Lease: true,
	}})
	add("pulse", Message{Kind: KindFeed, Feed: &Feed{Seq: 4, Term: 6, Base: 2000, BaseTerm: 6, BaseCommitted: true, Last: 2000, Commit: 2000}})
	add("answer", Message{Kind: KindAnswer, Answer: &Answer{Seq: 3, Term: 6, Last: 1010, Generation: 77}})
	add("refusal", Message{Kind: KindRefusal, Refusal: WrongWitness})
	add("hung", Message{Kind: KindHung, Term: 6})
	add("unready", Message{Kind: KindUnready, Term: 6})
	add("compact", Message{Kind: KindCompact, Index: 1234})
	add("position", Message{Kind: KindPosition, Term: 6, Index: 1234})
	add("goodbye", Message{Kind: KindGoodbye})
	add("ping", Message{Kind: KindPing, Ping: Ping{At: 90 * time.Second, Election: time.Second / 2}})
	add("pong", Message{Kind: KindPong, Ping: Ping{At: 90 * time.Second, Election: time.Second / 2}})
	for _, k := range []Kind{KindEnroll, KindEnrolled, KindRetire, KindRetired} {
		add(fmt.Sprint("enrol ", k), Message{Kind: k, Enroll: &Enroll{Witness: id.UUID{1, 2, 3}}})
	}
	add("survive", Message{Kind: KindRecoveryRequest, RecoveryRequest: &RecoveryRequest{
		Witness: id.UUID{1, 2, 3}, Dnode: 2, At: 1_800_000_000, OthersLost: true, Replicas: []WitnessReplica{{1, 3}, {300, 4}},
	}})
	add("survivor", Message{Kind: KindRecoveryResponse, RecoveryResponse: &RecoveryResponse{Permission: OtherContinued, Directory: id.UUID{0xa}, Dnode: 1, At: 1_800_000_000}})
	add("beacon", Message{Kind: KindBeacon})
	add("host heartbeat", Message{Kind: KindHostHeartbeat, Lease: true, Heartbeats: []Heartbeat{
		{Group: 1, Leader: 1, Witness: 3, Term: 6, Commit: 1000}, {Group: 300, Leader: 2, Witness: 4, Term: 2, Idle: true},
	}})
	add("host heartbeat ack", Message{Kind: KindHostHeartbeatAck, Heartbeats: []Heartbeat{{Group: 1, Leader: 1, Witness: 3, Term: 6}}})
	add("disk response", Message{Kind: KindDiskResponse, SyncTime: 2e6})
	add("version", Message{Kind: KindVersion, Version: "0.1.0"})
	add("storage", Message{Kind: KindStorage, Storage: mounts.Memory})
	add("probe", Message{Kind: KindProbe, Ping: Ping{At: 5e9}, PaddingBytes: 3})
	add("probe reply", Message{Kind: KindProbeReply, Ping: Ping{At: 5e9}, SyncTime: 2e6})
	add("host state", Message{Kind: KindHostState, State: HostState{SyncTime: 2e6, Disk: DiskNoRows, Ahead: true}})
	add("cluster name", Message{Kind: KindClusterName, ClusterName: "Plant North"})
	add("alerting", Message{Kind: KindAlerting, Alerting: AlertingFails})
	return names, msgs
}

// same checks that two messages are equal, treating a nil Raft field as zero.
func same(t *testing.T, got, want Message) {
	t.Helper()
	if (got.Raft == nil) != (want.Raft == nil) || got.Raft != nil && !equalRaft(got.Raft, want.Raft) {
		t.Errorf("got  %v\nwant %v", got.Raft, want.Raft)
	}
	got.Raft, want.Raft = nil, nil
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// equalRaft compares two Raft messages after replacing nil fields with zero values.
func equalRaft(a, b *raftpb.Message) bool {
	full := func(m *raftpb.Message) *raftpb.Message {
		m = proto.Clone(m).(*raftpb.Message)
		m.Type, m.Term, m.LogTerm = m.GetType().Enum(), new(m.GetTerm()), new(m.GetLogTerm())
		m.Index, m.Commit, m.Vote = new(m.GetIndex()), new(m.GetCommit()), new(m.GetVote())
		m.RejectHint, m.Reject = new(m.GetRejectHint()), new(m.GetReject())
		for _, e := range m.GetEntries() {
			e.Type = e.GetType().Enum()
		}
		return m
	}
	return proto.Equal(full(a), full(b))
}

func TestMessagesRoundTrip(t *testing.T) {
	names, msgs := samples()
	got, err := DecodeMessages(AppendMessages(nil, msgs))
	if err != nil || len(got) != len(msgs) {
		t.Fatalf("%d of %d messages: %v", len(got), len(msgs), err)
	}
	for i := range msgs {
		t.Run(names[i], func(t *testing.T) { same(t, got[i], msgs[i]) })
	}
}

// The encoding of every message matches testdata/messages.golden.
func TestWireFormat(t *testing.T) {
	names, msgs := samples()
	var b strings.Builder
	for i := range msgs {
		one := appendMessage(nil, &msgs[i])
		fmt.Fprintf(&b, "%s (%d bytes)\n%s", names[i], len(one), hex.Dump(one))
	}
	golden.CheckFormat(t, "messages.golden", []byte(b.String()))
}

// Every truncation of a frame is rejected, and so is a trailing byte.
func TestTruncatedMessages(t *testing.T) {
	_, msgs := samples()
	whole := AppendMessages(nil, msgs)
	for n := range whole {
		if _, err := DecodeMessages(whole[:n]); err == nil {
			t.Fatalf("the first %d of %d bytes were accepted", n, len(whole))
		}
	}
	if _, err := DecodeMessages(append(whole, 0)); err == nil {
		t.Error("a byte after the last message was accepted")
	}
}

// The decoder rejects a feed that violates its invariants. It accepts one that is only too long, so
// that the arbitrator can respond with TooLong.
func TestFeedIsChecked(t *testing.T) {
	feed := Feed{Seq: 1, Term: 6, Base: 10, BaseTerm: 5, Runs: []Run{{11, 5}}, Last: 11 + MaxFeedEntries, Commit: 10}
	m := []Message{{Kind: KindFeed, Group: 7, From: 1, To: 3, Feed: &feed}}
	if _, err := DecodeMessages(AppendMessages(nil, m)); err != nil {
		t.Errorf("a long feed: %v", err)
	}
	feed.Last, feed.Runs = 12, []Run{{12, 5}}
	if _, err := DecodeMessages(AppendMessages(nil, m)); err == nil {
		t.Error("a feed with a gap was accepted")
	}
}

// FuzzDecodeMessages checks that input is either rejected or survives a round trip, and that a
// Beats frame never yields more than maxBeats messages.
func FuzzDecodeMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	_, msgs := samples()
	for i := range msgs {
		f.Add(AppendMessages(nil, msgs[i:i+1]))
	}
	f.Add(AppendMessages(nil, msgs))
	f.Fuzz(func(t *testing.T, b []byte) {
		if beats, err := DecodeFrame(b, Beats); err == nil && len(beats) > maxBeats {
			t.Fatalf("%d messages in one frame of beats", len(beats))
		}
		first, err := DecodeFrame(b, Bulk)
		if err != nil {
			return
		}
		second, err := DecodeMessages(AppendMessages(nil, first))
		if err != nil || len(second) != len(first) {
			t.Fatalf("%d messages became %d: %v", len(first), len(second), err)
		}
		for i := range first {
			same(t, second[i], first[i])
		}
	})
}

func BenchmarkCodec(b *testing.B) {
	term := uint64(5)
	for _, c := range []struct {
		name string
		msgs []Message
	}{
		{"1000 heartbeats", func() []Message {
			out := make([]Message, 1000)
			for i := range out {
				out[i] = raftFrom(Message{Group: id.Group(i), From: 1, To: 2}, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: &term, Commit: &term})
			}
			return out
		}()},
		{"4096 entries of 16 B", []Message{raftFrom(Message{Group: 7, From: 1, To: 2}, &raftpb.Message{
			Type: raftpb.MsgApp.Enum(), Term: &term, Index: new(uint64(100)), LogTerm: &term, Entries: sampleEntries(101, 5, 4096, 16),
		})}},
		{"1 entry of 64 KiB", []Message{raftFrom(Message{Group: 7, From: 1, To: 2}, &raftpb.Message{
			Type: raftpb.MsgApp.Enum(), Term: &term, Index: new(uint64(100)), LogTerm: &term, Entries: sampleEntries(101, 5, 1, 64<<10),
		})}},
	} {
		wire := AppendMessages(nil, c.msgs)
		b.Run("encode "+c.name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(len(wire)))
			for b.Loop() {
				wire = AppendMessages(wire[:0], c.msgs)
			}
		})
		b.Run("decode "+c.name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(len(wire)))
			for b.Loop() {
				if _, err := DecodeMessages(wire); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// The limits on a Beats frame bound the memory that an untrusted peer can use. Frames from a
// correct sender stay within them.
func TestBeatsAreSmall(t *testing.T) {
	pings := make([]Message, 10*maxBeats)
	for i := range pings {
		pings[i].Kind = KindPing
	}
	for _, f := range splitFrames(pings, Beats) {
		if _, err := DecodeFrame(AppendMessages(nil, f.msgs), Beats); err != nil {
			t.Fatalf("a frame of %d: %v", len(f.msgs), err)
		}
	}
	if _, err := DecodeFrame(AppendMessages(nil, pings[:maxBeats+1]), Beats); err == nil {
		t.Errorf("%d messages were accepted", maxBeats+1)
	}
	entries := []Message{{Kind: KindRaft, Group: 7, From: 1, To: 3, Raft: &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(3)), Term: new(uint64(2)), Index: new(uint64(1)), LogTerm: new(uint64(1)),
		Entries: []*raftpb.Entry{{Index: new(uint64(2)), Term: new(uint64(2))}},
	}}}
	if _, err := DecodeFrame(AppendMessages(nil, entries), Bulk); err != nil {
		t.Errorf("entries on Bulk: %v", err)
	}
	if _, err := DecodeFrame(AppendMessages(nil, entries), Beats); err == nil {
		t.Error("entries were accepted on Beats")
	}
}

// A leader may send more entries at once than one frame can hold. Empty entries are the worst case.
func TestAppendsAreSplitWithinTheEntryLimit(t *testing.T) {
	entry := &raftpb.Entry{Index: new(uint64(1)), Term: new(uint64(1))}
	for _, perMessage := range []int{10, 1337, MaxAppendBytes / proto.Size(entry)} {
		msg := Message{Kind: KindRaft, Raft: &raftpb.Message{
			Type: raftpb.MsgApp.Enum(), Entries: slices.Repeat([]*raftpb.Entry{entry}, perMessage),
		}}
		msgs := slices.Repeat([]Message{msg}, maxEntries/perMessage+1)
		if _, err := DecodeFrame(AppendMessages(nil, msgs), Bulk); err == nil {
			t.Errorf("%d entries per message: too many entries were accepted in one frame", perMessage)
		}
		received := 0
		for _, frame := range EncodeFrames(msgs, Bulk) {
			got, err := DecodeFrame(frame, Bulk)
			if err != nil {
				t.Fatalf("%d entries per message: %v", perMessage, err)
			}
			received += len(got)
		}
		if received != len(msgs) {
			t.Errorf("%d entries per message: received %d messages, want %d", perMessage, received, len(msgs))
		}
	}
}

func TestUnknownKindIsSkipped(t *testing.T) {
	frame := appendMessage([]byte{2, 200, 7, 1, 3, 2, 0xff, 0xff}, &Message{Kind: KindGoodbye})
	if got, err := DecodeMessages(frame); err != nil || len(got) != 1 || got[0].Kind != KindGoodbye {
		t.Errorf("got %v, %v, want only the goodbye", got, err)
	}
}

func TestHeartbeatsOfAFrameAreLimited(t *testing.T) {
	msgs := make([]Message, maxBeats/MaxHeartbeats+1)
	for i := range msgs {
		msgs[i] = Message{Kind: KindHostHeartbeat, Heartbeats: make([]Heartbeat, MaxHeartbeats)}
	}
	if _, err := DecodeFrame(AppendMessages(nil, msgs), Beats); err == nil {
		t.Error("too many heartbeats were accepted")
	}
	for _, f := range splitFrames(msgs, Beats) {
		if _, err := DecodeFrame(AppendMessages(nil, f.msgs), Beats); err != nil {
			t.Errorf("a frame of a correct sender: %v", err)
		}
	}
}

func FuzzParseLeaderGone(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(LeaderGone(id.UUID{1}))
	f.Add([]byte(leaderGone))
	f.Fuzz(func(t *testing.T, b []byte) {
		if u, ok := ParseLeaderGone(b); ok && string(LeaderGone(u)) != string(b) {
			t.Errorf("%x was accepted as the context of %s", b, u)
		}
	})
}
