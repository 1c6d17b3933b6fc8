package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// group is a vgroup with two real replicas. Its log is a slice.
type group struct {
	c   *cluster
	id  id.Group
	log []consensus.Entry
	// Streams cannot read the log up to these indexes. compacted advances as far as the retention pins
	// allow; cut ignores them.
	compacted, cut id.Index

	master *replica
	second *replica // opened and brought up to date on demand
	// proposing is true while the leader's batcher is in Propose. The second replica proposes any
	// interleaved statement, as if that had been ahead in the leader's queue.
	proposing bool
	client    op.Op // the operation of the next entry; nil if a stream proposes it
	restoring bool  // the next entries belong to a restore
}

type replica struct {
	*vnode.Vnode
	dir string
}

func (c *cluster) newGroup(n id.Group, log []consensus.Entry) *group {
	g := &group{c: c, id: n, log: slices.Clip(log)}
	g.master = g.replay(g.open(g.newDir(), 0))
	return g
}

func (g *group) String() string { return fmt.Sprint(g.c.name, "/", g.id) }
func (g *group) last() id.Index { return id.Index(len(g.log)) }
func (g *group) newDir() string { return must(os.MkdirTemp(g.c.w.dir, "")) }

func (g *group) open(dir string, checkpoint id.Index) *replica {
	cfg := vnode.Config{Dir: dir, Group: g.id, Cluster: g.c.id, Keep: g.c.keep, Origin: g.c.Origin}
	cfg.IsSeries = (*catalog.Table).HasSeriesName
	cfg.LogCompacted = func(after id.Index) bool { return after < g.cut }
	v := must(vnode.Open(cfg, checkpoint, g, g.c.Now, quiet))
	go v.Run(ctx) //nolint:errcheck // Close stops Run, which then returns an error
	v.LeaderChanged(1, id.UUID{}, true)
	return &replica{v, dir}
}

func (r *replica) close() {
	if r != nil {
		r.Abandon()
		check(r.Close())
	}
}

// apply applies entries, and checks the invariants of the store and the catalog.
func (r *replica) apply(entries []consensus.Entry) []any {
	results := must(r.Apply(entries))
	check(r.CheckInvariants())
	return results
}

func (g *group) replay(r *replica) *replica {
	r.apply(g.log[r.Applied():])
	return r
}

func (g *group) follower() *replica {
	if g.second == nil {
		g.second = g.open(g.newDir(), 0)
	}
	return g.replay(g.second)
}

// proposer returns the replica that currently takes statements.
func (g *group) proposer() *vnode.Vnode {
	if g.proposing {
		return g.follower().Vnode
	}
	return g.master.Vnode
}

// Read implements vnode.Replicator.
func (g *group) Read(context.Context, id.Group) error { return nil }

// Propose implements vnode.Replicator.
func (g *group) Propose(_ context.Context, _ id.Group, data []byte) (any, error) {
	defer g.c.w.recoverPanic()
	client, nested := g.client, g.proposing
	if g.client, g.proposing = nil, true; g.restoring {
		client = op.SetTags{} // stands for any statement that cannot be interrupted
	}
	defer func() { g.proposing = nested }()
	if _, inserts := client.(op.Insert); inserts || client == nil {
		before := g.last()
		if g.c.w.interrupt(); g.last() > before { // it would have had a later HLC timestamp than those; see op.EntryHeader
			binary.BigEndian.PutUint64(data[1:], max(binary.BigEndian.Uint64(data[1:]), uint64(g.master.AppliedHLCTime()+1)))
		}
	}
	if client == nil && g.c.failIn > 0 {
		if g.c.failIn--; g.c.failIn == 0 {
			return nil, consensus.ErrLost
		}
	}
	g.log = append(g.log, consensus.Entry{Index: g.last() + 1, Data: data})
	results := g.master.apply(g.log[g.last()-1:])
	if nested {
		g.follower()
	}
	retained, _ := g.master.LogPin()
	if g.compacted = max(g.compacted, min(retained, g.last())); client == nil {
		g.c.w.interrupt()
	}
	return results[0], nil
}

// write executes a statement of a client or of the mnode. The repetitions have the same statement
// ID and share its entry.
func (g *group) write(cmd op.Op, repetitions ...op.Op) (event, error) {
	w := g.c.w
	e := event{cluster: g.c, began: w.nextSerial()}
	var list []op.Statement
	for _, attempt := range slices.Insert(repetitions, 0, cmd) {
		list = append(list, op.Statement{ID: op.StatementID{Boot: 1, Seq: e.began}, Op: attempt})
	}
	g.client = cmd
	err := g.proposer().WriteMany(ctx, list)[0]
	e.ended = w.serial
	if g.client = nil; err != nil {
		w.tracef("    %s refuses: %v", g, err)
		return e, err
	}
	e.version = version{op.PositionOf(g.log[g.last()-1]).HLCTime, g.c.origin}
	w.tracef("    %s entry %d at %s", g, g.last(), e.version)
	return e, nil
}

// elect makes the other replica the leader.
func (g *group) elect() {
	next := g.follower()
	g.master, g.second = next, g.master
	g.endStreams()
}

func (g *group) endStreams() {
	for _, p := range g.c.pipes {
		delete(p.senders, g)
	}
}

// restart stops the leader with a flush or a power loss. It then replays its log and leads again.
func (g *group) restart(flush bool) {
	checkpoint := must(g.master.Checkpoint(ctx))
	if !flush {
		g.master.Abandon()
	}
	check(g.master.Close())
	g.master = g.open(g.master.dir, checkpoint)
	g.master.apply(g.log[checkpoint:])
	g.endStreams()
}

// replaceFromSnapshot replaces the leader with a new replica built from its snapshot.
func (g *group) replaceFromSnapshot() {
	if g.last() == 0 {
		return
	}
	from, to := must(g.master.Snapshot()), g.open(g.newDir(), 0)
	in := must(to.Receive(consensus.SnapshotID{1}, consensus.SnapshotMeta{Index: g.last(), Term: 1}))
	for chunk, next, err := from.Read(nil); !errors.Is(err, io.EOF); chunk, next, err = from.Read(next) {
		check(err)
		check(in.Write(chunk, next))
	}
	check(errors.Join(in.Finish(ctx, must(from.Digest(ctx))), in.Close(), from.Close(), to.Install(g.last())))
	g.master.close()
	g.master = to
	g.endStreams()
}
