package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// The WAL's commit index is written lazily, so a state machine may be ahead of it. Those entries
// are committed, and are replayed without contacting another replica. No snapshot is served until
// the replay is complete, because the state may have holes.
func TestAttachTreatsAppliedAsCommitted(t *testing.T) {
	l := &lagging{leader: id.UUID{'l'}, log: waltest.NewMemoryLog()}
	l.m = NewMachine(DefaultConfig(), id.UUID{'f'}, l.log)
	initial := record{self: 2, formed: true, conf: newConfiguration(1, l.members()...)}
	initial.conf.set(confOf(1, 2))
	op := wal.Op{
		Group: 1, Start: &wal.Position{Index: 1, Term: 1}, Checkpoint: 1, Hard: &wal.HardState{Term: 2, Commit: 2},
		Meta: initial.encode(),
	}
	for i := id.Index(2); i <= 6; i++ { // each entry is large enough to need its own batch
		op.Entries = append(op.Entries, wal.Entry{Index: i, Term: 2, Type: uint8(raftpb.EntryNormal), Data: make([]byte, 5<<20)})
	}
	l.log.Do([]wal.Op{op})

	const holds = 5
	effects := l.step(Attach{Group: 1, Applied: holds})
	g := l.m.groups[1]
	if at := g.commit(); at != holds {
		t.Errorf("commit index is %d, want the state machine's index %d", at, holds)
	}
	l.step(Checkpointed{Group: 1, Index: holds}) // as after a clean shutdown
	if at := l.log.Groups()[0].Checkpoint; at != holds {
		t.Errorf("the WAL has checkpoint %d, want %d", at, holds)
	}
	var at id.Index
	for applies := only[Apply](effects); len(applies) > 0; applies = only[Apply](effects) {
		at = applies[len(applies)-1].Index
		if meta, ok := g.snapshotMeta(); ok != (at >= holds) {
			t.Errorf("after replay up to %d: snapshot available: %t, at index %d", at, ok, meta.Index)
		}
		effects = l.step(Applied{Group: 1, Index: at})
	}
	if at != holds {
		t.Errorf("replayed up to %d, want %d", at, holds)
	}
}
