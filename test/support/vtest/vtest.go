// Package vtest is the fixture that the tests of vnode, vnode/scan, replication/delta and
// node/split/shipper share. It drives real replicas without Raft or background work: a [Log] applies
// each entry at once, a [Site] is one end of a pipe, and a [Split] is a vgroup with its successors.
// Golden files depend on the exact values of its statements.
//
// The package cannot import vnode, because vnode's internal tests import it. Other tests open their
// replicas with package replica.
package vtest

import (
	"context"
	"fmt"
	"iter"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// Replica is the part of *vnode.Vnode that the fixture and its users call.
type Replica interface {
	delta.Source
	delta.Leader
	shipper.Source
	shipper.Target

	Apply([]consensus.Entry) ([]any, error)
	LeaderChanged(term id.Term, leader id.UUID, self bool)
	RunProposals(context.Context)
	FlushAndCompact(context.Context) error
	CheckInvariants() error
	Abandon()
	Close() error

	Write(context.Context, op.Statement) (op.Result, error)
	Visit(context.Context, scan.Query, scan.Visitor) error
	Export(context.Context, func(context.Context, *scan.Export) error) error
	Digest(context.Context) (scan.Digest, error)

	Table(name string) *catalog.Table
	Tables() []*catalog.Table
	Stables() []*catalog.Stable
	Trashed() []*catalog.Trashed
	SelectChildren(*catalog.Stable, catalog.Selection) iter.Seq[*catalog.Table]

	Seal(ctx context.Context, round uint64) error
	OutgoingPipes() (on bool, pipes []uint64)
	SetPipes(ctx context.Context, pipes []uint64) error
	StartResync(ctx context.Context, pipe uint64, mayHaveLost bool, senderState []byte) (apply.RetentionPin, error)
	StreamCheckpoint(op.StreamID) op.StreamCheckpoint
}

// The IDs of a test's replicas.
const (
	Cluster id.Cluster = 7
	Group   id.Group   = 2
)

// Now is the wall clock of tests.
var Now = time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)

// Log is the log of a group with one member. It stores each entry and applies it immediately.
type Log struct {
	mu      sync.Mutex
	Replica Replica
	Entries []consensus.Entry
	Fail    func(n int) error // called before entry n (from 1) is appended
	After   func(n int) error // called after entry n is applied
}

// checkedEntries is the number of entries after each of which a Log checks the replica's invariants. A check
// visits all tables, so without a limit it would dominate benchmarks and tests of size.
const checkedEntries = 100

// Propose implements vnode.Replicator.
func (l *Log) Propose(_ context.Context, group id.Group, data []byte) (any, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.Entries) + 1
	if l.Fail != nil {
		if err := l.Fail(n); err != nil {
			return nil, err
		}
	}
	e := consensus.Entry{Index: id.Index(n), Term: 1, Data: data}
	l.Entries = append(l.Entries, e)
	results, err := l.Replica.Apply([]consensus.Entry{e})
	if err != nil {
		return nil, err
	}
	if n <= checkedEntries {
		if err := l.Replica.CheckInvariants(); err != nil {
			panic(fmt.Sprintf("after entry %d: %v", n, err)) // the test might expect an error
		}
	}
	if l.After != nil {
		if err := l.After(n); err != nil {
			return nil, err
		}
	}
	return results[0], nil
}

// Read implements vnode.Replicator.
func (l *Log) Read(context.Context, id.Group) error { return nil }

// Lead makes v the leader. It starts the batcher, but no other background work.
func Lead(t testing.TB, v Replica) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { v.RunProposals(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	v.LeaderChanged(1, id.UUID{1}, true)
}

// CloseAtEnd closes v in the test's cleanup. Under -short that skips the last flush, which takes longer than
// most tests.
func CloseAtEnd(t testing.TB, v Replica) {
	t.Cleanup(func() {
		if testing.Short() {
			v.Abandon()
		}
		if err := v.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Write runs a statement that must succeed.
func Write(t testing.TB, v Replica, cmd op.Op) op.Result {
	t.Helper()
	r, err := v.Write(t.Context(), op.Statement{Op: cmd})
	if err != nil {
		t.Fatalf("%#v: %v", cmd, err)
	}
	return r
}

// WriteEach runs statements that must succeed.
func WriteEach(t testing.TB, v Replica, ops ...op.Op) {
	t.Helper()
	for _, cmd := range ops {
		Write(t, v, cmd)
	}
}

// AgeTo writes a time to the log, as AdvanceRetentionTime does.
func AgeTo(t *testing.T, v Replica, now time.Time) {
	t.Helper()
	_, err := v.Propose(t.Context(), op.KindAge, op.AppendAge(hlc.At(now), op.AgeSteady))
	Must(t, err)
}

// Must stops the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// LiveHeap returns the bytes of the heap that are reachable.
func LiveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// FlushAndCompact flushes v and runs all pending compactions.
func FlushAndCompact(t testing.TB, v Replica) {
	t.Helper()
	Must(t, v.FlushAndCompact(context.Background()))
}

// LiveView returns the state of v. It is valid until v is closed or installs a snapshot.
func LiveView(t testing.TB, v Replica) *apply.LiveView {
	t.Helper()
	view, release, err := v.View()
	Must(t, err)
	release()
	return view
}
