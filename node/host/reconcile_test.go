package host

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// moveTo makes all later changes of a record go elsewhere.
func (r *Record) moveTo(path string) (was string) {
	r.writing.Lock()
	defer r.writing.Unlock()
	was, r.path = r.path, path
	return was
}

// A disk that is full for a moment, just when a new replica is to be noted, does
// not cost the replica: its store is open by then, and nobody can open it twice.
func TestReplicaThatCouldNotBeNoted(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := pair(t)
		var opened atomic.Int64
		open := b.Host.open
		b.Host.open = func(s Spec) (Shard, error) {
			if opened.Add(1) == 1 {
				path := b.record.moveTo(t.TempDir() + "/gone/host")
				time.AfterFunc(3*time.Second, func() { b.record.moveTo(path) })
			}
			return open(s)
		}
		createDemo(t, a, 1)
		if n := opened.Load(); n != 1 {
			t.Errorf("the store was opened %d times", n)
		}
		for _, r := range b.replicas.list() {
			if r.fault != "" || r.state != stateRunning {
				t.Errorf("group %d is %v: %s", r.Group, r.state, r.fault)
			}
		}
	})
}

// A host dies before it has noted a new replica, and can't open it at its next start.
// No report tells of such a replica, so the host has to make it again by itself.
func TestUnnotedReplicaThatCannotBeOpened(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := pair(t)
		b.Host.open = func(s Spec) (Shard, error) {
			b.record.moveTo(t.TempDir() + "/gone/host")
			return openToy(s)
		}
		created := make(chan error, 1)
		go func() { created <- a.CreateDatabase(t.Context(), "demo", twoReplicas(1), "") }()
		tc.until("b has made it", func() bool { return b.replicas.get(2).state == stateMade })
		b.kill()
		var opened atomic.Int64
		b.openShard = func(s Spec) (Shard, error) {
			if opened.Add(1) == 1 {
				return nil, syscall.ENOSPC
			}
			return openToy(s)
		}
		b.start()
		tc.until("it runs on b", func() bool { return b.replicas.get(2).state == stateRunning })
		if err := <-created; err != nil {
			t.Error(err)
		}
	})
}
