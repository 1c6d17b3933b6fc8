package core

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

func TestMissing(t *testing.T) {
	// The log ends at entry 100 in term 5, and entries up to 90 are known to be committed.
	log := RecoveryState{Commit: 90, Last: wal.Position{Index: 100, Term: 5}}
	for name, c := range map[string]struct {
		index       id.Index
		term        id.Term
		least, most id.Index
	}{
		"empty record":                 {0, 0, 0, 0},
		"equal to the log":             {100, 5, 0, 0},
		"behind the log":               {95, 5, 0, 0},
		"earlier term":                 {120, 4, 0, 0},
		"ahead in the same term":       {130, 5, 30, 30},
		"ahead in a later term":        {130, 6, 30, 40},
		"lower index in a later term":  {98, 6, 1, 8},
		"within the committed entries": {90, 6, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			least, most := log.Missing(wal.Position{Index: c.index, Term: c.term})
			if least != c.least || most != c.most {
				t.Errorf("got %d to %d, want %d to %d", least, most, c.least, c.most)
			}
		})
	}
}

// A log may end with membership changes that were never applied. After ForceSingleMember, a replay
// from the initial record must still end with exactly one member.
func TestForceSingleMemberEndsPendingChanges(t *testing.T) {
	change := func(cc *raftpb.ConfChangeV2) []byte {
		b, err := proto.Marshal(cc)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	one := func(kind raftpb.ConfChangeType, n uint64) *raftpb.ConfChangeSingle {
		return &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: &n}
	}
	learner := change(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{one(raftpb.ConfChangeAddLearnerNode, 4)}})
	joint := change(&raftpb.ConfChangeV2{
		Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(),
		Changes:    []*raftpb.ConfChangeSingle{one(raftpb.ConfChangeAddNode, 4), one(raftpb.ConfChangeRemoveNode, 1)},
	})
	for name, tail := range map[string][][]byte{
		"nothing": nil, "a learner": {learner}, "a joint change": {learner, joint}, "a joint change that has ended": {learner, joint, {}},
	} {
		t.Run(name, func(t *testing.T) {
			log := waltest.NewMemoryLog()
			initial := record{self: 2, formed: true, conf: newConfiguration(1)}
			for r := range id.Replica(3) {
				initial.conf.bind([]Member{{Replica: r + 1, UUID: id.UUID{byte(r)}}})
			}
			initial.conf.set(confOf(1, 2, 3))
			op := wal.Op{Group: 7, Start: &wal.Position{Index: 1, Term: 1}, Meta: initial.encode(), Checkpoint: 1, Hard: &wal.HardState{Term: 2, Commit: 1}}
			for i, data := range tail {
				op.Entries = append(op.Entries, wal.Entry{Index: id.Index(i + 2), Term: 2, Type: uint8(raftpb.EntryConfChangeV2), Data: data})
			}
			log.Do([]wal.Op{op})
			all, err := ReadRecoveryStates(log)
			if err != nil {
				t.Fatal(err)
			}
			log.Do([]wal.Op{all[0].ForceSingleMember(1000, id.UUID{9}, []byte("x"))})

			replayed, err := confAt(log, 7, initial, 1, log.Groups()[0].Last.Index)
			if err != nil {
				t.Fatal(err)
			}
			others := slices.Concat(replayed.VotersOutgoing, replayed.Learners, replayed.LearnersNext)
			if !slices.Equal(replayed.Voters, []uint64{1000}) || len(others) > 0 {
				t.Errorf("replay ends with configuration %v", replayed)
			}
			again, err := ReadRecoveryStates(log)
			if err != nil {
				t.Fatal(err)
			}
			if r := again[0]; r.Replica != 1000 || len(r.Members) != 1 || r.Commit != r.Last.Index {
				t.Errorf("the survivor has %+v", r)
			}
		})
	}
}
