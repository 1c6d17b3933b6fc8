package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file has the replicas, and the models of Raft and of the change log.

// A group is a vgroup with two replicas. Only one goroutine uses it at a time, except that several may reach a gate together.
type group struct {
	t        *testing.T
	replicas [2]*replica
	trace    []string

	term      id.Term
	leader    *replica
	committed []consensus.Entry
	records   []vnode.Change
	logFails  bool // the change log fails the calls that continue now

	mu    sync.Mutex
	gates []*gate
}

// A gate is a place where a goroutine waits for the simulator.
type gate struct {
	name  string // unique among the waiting ones
	ready func() bool
	open  chan struct{}
}

// A replica is the vnode.Replicator and vnode.ChangeLog of its Vnode.
type replica struct {
	*vnode.Vnode
	g       *group
	name    string
	results []any    // of the entries that it has applied
	notices []notice // calls of LeaderChanged that are still to come
}

type notice struct {
	term   id.Term
	leader *replica
}

func newGroup(t *testing.T) *group {
	g := &group{t: t}
	t.Cleanup(func() {
		if t.Failed() {
			for _, step := range g.trace {
				t.Log(step)
			}
		}
	})
	for i, name := range []string{"a", "b"} {
		g.replicas[i] = g.openReplica(name)
	}
	g.elect(g.replicas[0])
	g.settle()
	return g
}

func (g *group) openReplica(name string) *replica {
	r := &replica{g: g, name: name}
	cfg := vnode.Config{
		Dir: g.t.TempDir(), Group: vtest.Group, Cluster: vtest.Cluster, ChangeLog: r,
		// This hook stops a writer before it queues its statement. With a statement ID, it also stops before it begins.
		Account: func(ctx context.Context) string {
			_ = g.wait(ctx, writerOf(ctx)+" proceeds", nil) // the batcher skips a cancelled statement
			return ""
		},
	}
	var err error
	r.Vnode, err = vnode.Open(cfg, 0, raft{r}, func() time.Time { return vtest.Now }, slog.New(slog.DiscardHandler))
	vtest.Must(g.t, err)

	var running sync.WaitGroup
	running.Go(func() { r.RunProposals(g.t.Context()) })
	g.t.Cleanup(func() {
		running.Wait()
		r.Abandon()
		vtest.Must(g.t, r.Close())
	})
	return r
}

type writerKey struct{}

func writerOf(ctx context.Context) string { return fmt.Sprint(ctx.Value(writerKey{})) }

// wait blocks until the simulator opens the gate, or ctx ends. It does not open while ready returns false.
func (g *group) wait(ctx context.Context, name string, ready func() bool) error {
	at := &gate{name, ready, make(chan struct{})}
	g.mu.Lock()
	g.gates = append(g.gates, at)
	g.mu.Unlock()

	select {
	case <-at.open:
	case <-ctx.Done():
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.gates = slices.DeleteFunc(g.gates, func(other *gate) bool { return other == at })
	return ctx.Err()
}

// A step is something that can happen next.
type step struct {
	name string
	run  func()
}

// do runs a step, and waits until all goroutines are blocked again.
func (g *group) do(s step) {
	g.trace = append(g.trace, s.name)
	s.run()
	synctest.Wait()
}

// steps returns the steps by which the group makes progress, in order of name.
func (g *group) steps() (list []step) {
	for _, at := range g.gates {
		if at.ready == nil || at.ready() {
			list = append(list, step{at.name, func() { close(at.open) }})
		}
	}
	for _, r := range g.replicas {
		if len(r.results) < len(g.committed) {
			list = append(list, step{r.name + " applies", r.applyNext})
		}
		if len(r.notices) > 0 {
			list = append(list, step{r.name + " learns of a leader", r.noticeLeader})
		}
	}
	slices.SortFunc(list, func(a, b step) int { return cmp.Compare(a.name, b.name) })
	return list
}

// settle runs steps until none is left, except those with the name held.
func (g *group) settle(held ...string) {
	for {
		list := slices.DeleteFunc(g.steps(), func(s step) bool { return slices.Contains(held, s.name) })
		if len(list) == 0 {
			return
		}
		g.do(list[0])
	}
}

// elect begins a new term. The replicas learn of it later.
func (g *group) elect(leader *replica) {
	g.term++
	g.leader = leader
	for _, r := range g.replicas {
		r.notices = append(r.notices, notice{g.term, leader})
	}
}

func (r *replica) noticeLeader() {
	n := r.notices[0]
	r.notices = r.notices[1:]
	r.LeaderChanged(n.term, id.UUID{n.leader.name[0]}, n.leader == r)
}

func (r *replica) applyNext() {
	results, err := r.Apply(r.g.committed[len(r.results):][:1])
	vtest.Must(r.g.t, err)
	r.results = append(r.results, results...)
}

// raft is the vnode.Replicator of a replica.
type raft struct{ *replica }

// Propose appends an entry, which is lost if the term ends before its commit. If the term ends after the commit, the
// proposer does not learn of it, and the replicas may apply the entry much later.
func (r raft) Propose(ctx context.Context, group id.Group, data []byte) (any, error) {
	g := r.g
	if err := g.wait(ctx, r.name+" appends", nil); err != nil {
		return nil, err
	}
	term, wanted := g.term, consensus.RequiredTerm(ctx)
	if g.leader != r.replica || wanted != 0 && wanted != term {
		return nil, &consensus.NotLeaderError{Group: group}
	}

	if g.wait(ctx, r.name+" commits", nil) != nil || g.term != term {
		return nil, consensus.ErrUnknownOutcome
	}
	index := len(g.committed) + 1
	g.committed = append(g.committed, consensus.Entry{Index: id.Index(index), Term: term, Data: data})

	isDecided := func() bool { return len(r.results) >= index || g.term != term }
	if g.wait(ctx, r.name+" answers", isDecided) != nil || len(r.results) < index {
		return nil, consensus.ErrUnknownOutcome
	}
	return r.results[index-1], nil
}

// Read waits until the leader has applied the entries that were committed before the call.
func (r raft) Read(ctx context.Context, group id.Group) error {
	if r.g.leader != r.replica {
		return &consensus.NotLeaderError{Group: group}
	}
	index := len(r.g.committed)
	return r.g.wait(ctx, writerOf(ctx)+" catches up", func() bool { return len(r.results) >= index })
}

func (r *replica) Covers() func(table, stable string) bool {
	return func(string, string) bool { return true }
}

var errLogFails = errors.New("the change log is unavailable")

func (r *replica) Record(ctx context.Context, _ bool, find func(add func(vnode.Change) error) error) error {
	g := r.g
	if err := g.wait(ctx, writerOf(ctx)+" compares", nil); err != nil {
		return err
	}
	var found []vnode.Change
	if err := find(func(c vnode.Change) error { found = append(found, c); return nil }); err != nil {
		g.t.Errorf("%s cannot compare: %v", writerOf(ctx), err)
		return err
	}

	if err := g.wait(ctx, writerOf(ctx)+" records", nil); err != nil {
		return err
	}
	if g.logFails && len(found) > 0 {
		return errLogFails
	}
	g.records = append(g.records, found...)
	return nil
}
