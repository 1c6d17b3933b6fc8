package node

import (
	"context"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/alerts"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file connects the host to its vnodes, the local replicas of database shards, which node/host
// knows only as host.Shard. It opens them and looks them up for statements. Three goroutines visit
// them periodically, to expire old rows and unused tables, and to free the memory of purged tables.
// node/host owns the set of vnodes.

// openShard opens a replica for node/host.
func (n *Node) openShard(s host.Spec) (host.Shard, error) {
	v, err := vnode.Open(vnode.Config{
		Dir: s.Dir, Group: s.Group, Cluster: s.Cluster, Origin: n.host.Origin, Precision: s.Options.TimeUnit(), Keep: s.Options.FirstKeep(),
		Disk: n.disk.Stores(), CheckSnapshotSpace: n.disk.AdmitSnapshotChunk, TrustedTime: n.clockGuard.Now, ClockConfirmed: n.clockGuard.JustTrusted, MaxFuture: n.config.MaxFutureTime,
		Peers:            func() []vnode.Peer { return n.repairer.Peers(s.Group) },
		CheckWriteSpace:  func() error { return n.space.AdmitRows(s.Group) },
		Level:            func() level.Level { return n.host.View().Level },
		Account:          rpc.WriterOf,
		IsSeries:         schemaless.IsSeries,
		LogCompacted:     func(after id.Index) bool { return n.retention.LogCompacted(s.Group, after) },
		PeerWithdrawn:    func() bool { return n.space.Withdrawn(s.Group) },
		KeepEndsShortage: func() bool { return n.space.KeepEndsShortage(s.Group) },
		ConfirmCopies:    func(ctx context.Context) error { return n.groups.ConfirmCopies(ctx, s.Group) },
		ReserveCatalog: func(bytes int64, allGroups bool) (func(), error) {
			return n.quota.Reserve(s.Group, bytes, allGroups)
		},
	}, s.Checkpoint, n.groups, n.clock.Now, n.log)
	if err != nil {
		return nil, err // not a nil *Vnode in an interface
	}
	return v, nil
}

// vnodeHost is a host whose replicas have their concrete type. Most components reach the host through it.
type vnodeHost struct{ *host.Host }

// queryCluster adapts a host to the interface that node/query needs.
type queryCluster struct {
	vnodeHost
	*alerts.Monitor
}

// Vnode returns this host's replica of g, if it has one that serves clients. A replica in the
// trash does not, even if the forwarding host's View still lists its database.
func (h vnodeHost) Vnode(g id.Group) (*vnode.Vnode, bool) {
	if h.View().InTrash(g) {
		return nil, false
	}
	return h.AnyVnode(g)
}

// AnyVnode is Vnode including the trash.
func (h vnodeHost) AnyVnode(g id.Group) (*vnode.Vnode, bool) {
	s, ok := h.Shard(g)
	if !ok {
		return nil, false
	}
	return s.(*vnode.Vnode), true // openShard returns no other type
}

// Vnodes returns the local replicas, including those in the trash, sorted by group.
func (h vnodeHost) Vnodes() []*vnode.Vnode {
	var list []*vnode.Vnode
	for _, shard := range h.Shards() {
		list = append(list, shard.(*vnode.Vnode)) // openShard returns no other type
	}
	return list
}

const (
	// expiryInterval is the interval between calls of Vnode.AdvanceRetentionTime. Few of the calls
	// write a log entry.
	expiryInterval = time.Second
	// expiryTimeout is how long one pass of expireRows waits for groups that can't commit.
	expiryTimeout = 5 * time.Second
)

// expireRows advances each replica's retention (KEEP) time, so that rows expire even without writes.
// It skips the new vgroups of a split until they serve, because the old vgroups determine the age
// of their rows.
func (n *Node) expireRows(ctx context.Context) error {
	for last := time.Now(); loop.Tick(ctx, expiryInterval) == nil; {
		elapsed := time.Since(last)
		last = last.Add(elapsed)
		round, cancel := context.WithTimeout(ctx, expiryTimeout)
		var all sync.WaitGroup
		view := n.host.View()
		for number, shard := range n.host.Shards() {
			v := shard.(*vnode.Vnode)
			if g, ok := view.Group(number); !ok || v.LeaderTerm() == 0 || !view.Serves(g) && !view.InTrash(number) {
				continue
			}
			all.Go(func() {
				if err := v.AdvanceRetentionTime(round, elapsed); err != nil {
					n.log.Debug("advancing the retention (KEEP) time failed; retrying in the next round", "group", number, "err", err)
				}
			})
		}
		all.Wait()
		cancel()
	}
	return nil
}

// expireTables removes unused tables from the vgroups that this host leads. The vgroups take turns
// page by page, which limits the load on the log.
func (n *Node) expireTables(ctx context.Context) error {
	for loop.Tick(ctx, expiryInterval) == nil {
		for more := true; more && ctx.Err() == nil; {
			more = false
			for _, v := range (vnodeHost{n.host}).Vnodes() {
				more = n.expireNextTables(ctx, v) || more
			}
		}
	}
	return nil
}

// expireNextTables gives v one turn, and reports whether it needs another. It skips the new vgroups of
// a split, which receive their tables before their rows.
func (n *Node) expireNextTables(ctx context.Context, v *vnode.Vnode) (more bool) {
	view := n.host.View()
	if g, ok := view.Group(v.Group()); !ok || !view.Serves(g) || !view.Level.Has(level.Second) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	more, err := v.ExpireTables(ctx)
	if err != nil {
		n.log.Debug("expiring tables failed; retrying in the next pass", "group", v.Group(), "err", err)
		return false
	}
	return more
}

// deleteOrphans frees the memory of orphans, the child tables of purged super tables, in the vgroups
// that this host leads. It takes one vgroup at a time, which limits the load on the log.
func (n *Node) deleteOrphans(ctx context.Context) error {
	const interval = time.Second
	for loop.Tick(ctx, interval) == nil {
		for g, shard := range n.host.Shards() {
			turn, cancel := context.WithTimeout(ctx, interval)
			if err := shard.(*vnode.Vnode).DeleteOrphans(turn); err != nil {
				n.log.Debug("purged tables remain in memory until the next round", "group", g, "err", err)
			}
			cancel()
		}
	}
	return nil
}
