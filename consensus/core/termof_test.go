package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// TermOf must never guess: a wrong term would make a replica match another log.
func TestTermOf(t *testing.T) {
	rec := record{conf: newConfiguration(1), terms: terms.History{
		{Term: 2, First: 5, Last: 9}, {Term: 4, First: 20, Last: 20}, {Term: 5, Leader: 1},
	}}
	rec.conf.set(&raftpb.ConfState{})
	for lastTerm, want := range map[id.Term]map[id.Index]id.Term{
		4: {4: 0, 5: 2, 9: 2, 10: 0, 25: 4, 30: 4, 31: 0},
		5: {20: 4, 25: 0, 30: 5},
	} {
		s := wal.GroupState{Last: wal.Position{Index: 30, Term: lastTerm}, Meta: rec.encode()}
		for index, term := range want {
			if got := TermOf(s, index); got != term {
				t.Errorf("entry %d of a log that ends in term %d: got term %d, want %d", index, lastTerm, got, term)
			}
		}
	}
}
