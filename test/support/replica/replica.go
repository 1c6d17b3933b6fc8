// Package replica opens a real vnode without Raft, for unit tests of the packages above vnode.
package replica

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Single applies every proposal immediately, like a group with one replica.
type Single struct {
	mu    sync.Mutex
	Vnode *vnode.Vnode
	n     id.Index

	Barriers atomic.Int64 // counts the calls of Read
}

// Propose applies data as the next entry of the log.
func (s *Single) Propose(_ context.Context, _ id.Group, data []byte) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.n++
	results, err := s.Vnode.Apply([]consensus.Entry{{Index: s.n, Term: 1, Data: data}})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// Read succeeds, because the only replica is always the leader.
func (s *Single) Read(context.Context, id.Group) error {
	s.Barriers.Add(1)
	return nil
}

// Open returns the leader of the group g. The test's cleanup closes it.
func Open(t testing.TB, g id.Group) *Single {
	t.Helper()
	return OpenWith(t, vnode.Config{Group: g})
}

// OpenWith is like Open for a configuration. It sets the directory and the cluster.
func OpenWith(t testing.TB, cfg vnode.Config) *Single {
	t.Helper()
	cfg.Dir, cfg.Cluster = t.TempDir(), 7
	s := &Single{}
	var err error
	s.Vnode, err = vnode.Open(cfg, 0, s, time.Now, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = s.Vnode.Run(t.Context()) })
	t.Cleanup(func() {
		if err := s.Vnode.Close(); err != nil {
			t.Error(err)
		}
		running.Wait()
	})
	s.Vnode.LeaderChanged(1, id.UUID{1}, true)
	return s
}
