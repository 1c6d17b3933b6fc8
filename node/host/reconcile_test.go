package host

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// A new replica survives a disk that is briefly full when the Record marks it as created. Its store
// is already open at that point, and must not be opened twice.
func TestReplicaSurvivesRecordWriteFailure(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		var opened atomic.Int64
		open := b.Host.open
		b.Host.open = func(s Spec) (Shard, error) {
			if opened.Add(1) == 1 {
				time.AfterFunc(3*time.Second, b.failRecordWrites())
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

// A host crashes before it marks a new replica as created, and fails to open it at the next start.
// Status reports omit such a replica, so the host must recreate it on its own.
func TestUnrecordedReplicaIsRecreated(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		var repair func()
		b.Host.open = func(s Spec) (Shard, error) {
			repair = b.failRecordWrites()
			return openFakeShard(s)
		}
		created := make(chan error, 1)
		go func() { created <- a.CreateDatabase(t.Context(), "demo", twoReplicas(1), "") }()
		tc.waitFor("b has opened the replica", func() bool { return b.replicas.get(2).state == stateUnrecorded })
		b.kill()
		repair()
		var opened atomic.Int64
		b.openShard = func(s Spec) (Shard, error) {
			if opened.Add(1) == 1 {
				return nil, syscall.ENOSPC
			}
			return openFakeShard(s)
		}
		b.start()
		tc.waitFor("it runs on b", func() bool { return b.replicas.get(2).state == stateRunning })
		if err := <-created; err != nil {
			t.Error(err)
		}
	})
}

// failRecordWrites makes all writes of h's Record fail until repair is called. It puts a directory
// in the place of the temporary file.
func (h *testHost) failRecordWrites() (repair func()) {
	temp := filepath.Join(h.dir, "host.new")
	if err := os.Mkdir(temp, 0o700); err != nil {
		h.cluster.t.Error(err)
	}
	return func() { os.Remove(temp) }
}
