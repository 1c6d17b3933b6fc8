package consensus

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// fullMachine is a state machine whose Checkpoint fails while full is set.
type fullMachine struct {
	*listMachine
	full         atomic.Bool
	checkpointed atomic.Uint64 // index of the last checkpoint
	calls        atomic.Int64
}

func (m *fullMachine) Checkpoint(ctx context.Context) (id.Index, error) {
	m.calls.Add(1)
	if m.full.Load() {
		return 0, fmt.Errorf("write the state: %w", ErrDiskFull)
	}
	index, err := m.listMachine.Checkpoint(ctx)
	m.checkpointed.Store(uint64(index))
	return index, err
}

// A checkpoint that fails with ErrDiskFull is retried, and the group keeps running.
func TestCheckpointRetriedAfterDiskFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := newCluster(t).add('a')
		sm := &fullMachine{listMachine: &listMachine{}}
		sm.full.Store(true)
		alone := GroupSpec{Group: 2, Replica: 1, Members: []Member{{Replica: 1, UUID: host.uuid}}}
		if err := host.Create(t.Context(), alone, sm); err != nil {
			t.Fatal(err)
		}
		if err := host.Form(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(2 * checkpointInterval)
			if _, err := host.Propose(t.Context(), 2, []byte("x")); err != nil {
				t.Fatalf("on a full disk: %v", err)
			}
		}
		if sm.checkpointed.Load() != 0 {
			t.Fatal("the disk was not full")
		}
		sm.full.Store(false)
		time.Sleep(2 * checkpointInterval)
		if s, _ := host.Status(2); s.Faulty != nil || uint64(s.Applied) != sm.checkpointed.Load() {
			t.Errorf("after space was freed: fault %v, checkpoint %d, applied %d", s.Faulty, sm.checkpointed.Load(), s.Applied)
		}
		host.cluster.kill(host)
	})
}

// An idle group makes no checkpoints, even though its log ends with a new leader's empty entry,
// which the state machine never applies.
func TestIdleGroupMakesNoCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := newCluster(t).add('a')
		sm := &fullMachine{listMachine: &listMachine{}}
		alone := GroupSpec{Group: 2, Replica: 1, Members: []Member{{Replica: 1, UUID: host.uuid}}}
		if err := host.Create(t.Context(), alone, sm); err != nil {
			t.Fatal(err)
		}
		if err := host.Form(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * checkpointInterval)
		if s, _ := host.Status(2); s.Applied == 0 {
			t.Fatal("no leader entry was applied")
		}
		before := sm.calls.Load()
		time.Sleep(20 * checkpointInterval)
		if n := sm.calls.Load() - before; n > 0 {
			t.Errorf("an idle group made %d checkpoints", n)
		}
		if _, err := host.Propose(t.Context(), 2, []byte("x")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * checkpointInterval)
		if s, _ := host.Status(2); uint64(s.Applied) != sm.checkpointed.Load() {
			t.Errorf("the checkpoint is at %d, applied is %d", sm.checkpointed.Load(), s.Applied)
		}
		host.cluster.kill(host)
	})
}
