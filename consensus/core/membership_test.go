package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// During a joint change, a commit needs a majority of both the old and the new voters. The data
// quorum counts as lost as soon as either half lacks one, and the arbitrators of both halves get
// a feeder.
func TestJointChangeNeedsBothQuorums(t *testing.T) {
	const self, leaves, joins, oldWitness, newWitness = 1, 2, 3, 8, 9
	members := []Member{
		{Replica: self, UUID: id.UUID{'a'}}, {Replica: leaves, UUID: id.UUID{'b'}}, {Replica: joins, UUID: id.UUID{'c'}},
		{Replica: oldWitness, UUID: id.UUID{'v'}, Witness: true}, {Replica: newWitness, UUID: id.UUID{'w'}, Witness: true},
	}
	for name, c := range map[string]struct {
		silent id.Replica
		held   id.Index // index stored by both majorities; zero if one is missing
	}{
		"all answer":               {held: 20},
		"outgoing voter is silent": {silent: leaves},
		"incoming voter is silent": {silent: joins},
		"an arbitrator is silent":  {silent: oldWitness, held: 20},
	} {
		t.Run(name, func(t *testing.T) {
			m := NewMachine(DefaultConfig(), id.UUID{'a'}, waltest.NewMemoryLog())
			m.now = time.Minute
			g := &group{id: 2, self: self, conf: newConfiguration(5, members...)}
			g.conf.set(&raftpb.ConfState{Voters: []uint64{self, joins, newWitness}, VotersOutgoing: []uint64{self, leaves, oldWitness}})
			g.log = &groupLog{durable: 30}
			g.heard = map[id.Replica]time.Duration{}
			g.progress = map[id.Replica]tracker.Progress{self: {Match: 30}, leaves: {Match: 20}, joins: {Match: 25}}
			for _, mem := range members {
				if mem.Replica != c.silent {
					g.heard[mem.Replica] = m.now
				}
			}

			held, answering := m.heldByQuorum(g)
			if held != c.held || answering != (c.held > 0) {
				t.Errorf("majorities hold entry %d, answering %t, want %d", held, answering, c.held)
			}
			if got := g.conf.quorum(func(mem Member) bool { return !mem.Witness && m.responsive(g, mem.Replica) }); got != answering {
				t.Errorf("quorum is %t, answering is %t", got, answering)
			}
			m.syncFeeders(g)
			if len(g.feeders) != 2 {
				t.Errorf("got %d feeders, want one for each of two arbitrators", len(g.feeders))
			}
		})
	}
}
