package node

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/health/alerts"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file connects the host to its vnodes, the local replicas of database shards, which node/host
// knows only as host.Shard. It opens them, and looks them up for the other components.
// node/host owns the set of vnodes.

// openShard opens a replica for node/host.
func (n *Node) openShard(s host.Spec) (host.Shard, error) {
	v, err := vnode.Open(vnode.Config{
		Dir: s.Dir, Group: s.Group, Cluster: s.Cluster, Origin: n.host.Origin, Precision: s.Options.TimeUnit(), Keep: s.Options.FirstKeep(),
		Disk: n.disk.Stores(), CheckSnapshotSpace: n.disk.AdmitSnapshotChunk,
		TrustedTime: n.clockGuard.Now, ClockConfirmed: n.clockGuard.JustTrusted,
		Peers:            func() []vnode.Peer { return n.repairer.Peers(s.Group) },
		CheckWriteSpace:  func() error { return n.space.AdmitRows(s.Group) },
		Account:          rpc.WriterOf,
		ChangeLog:        n.services.Changes.Of(s.Group),
		IsSeries:         func(t *catalog.Table) bool { return schemaless.IsSeries(t) || n.services.Changes.IsOwn(s.Group) },
		LogCompacted:     func(after id.Index) bool { return n.retention.LogCompacted(s.Group, after) },
		PeerWithdrawn:    func() bool { return n.space.Withdrawn(s.Group) },
		KeepEndsShortage: func() bool { return n.space.KeepEndsShortage(s.Group) },
		ConfirmCopies:    func(ctx context.Context) error { return n.groups.ConfirmCopies(ctx, s.Group) },
		ReserveCatalog: func(bytes int64, allGroups bool) (func(), error) {
			return n.quota.Reserve(s.Group, bytes, allGroups)
		},
	}, s.Checkpoint, replicator{n.groups, n.host}, n.clock.Now, n.log)
	if err != nil {
		return nil, err // not a nil *Vnode in an interface
	}
	n.handback.Opened(s.Group, v)
	return v, nil
}

// replicator implements vnode.Replicator. It adds the reads without a master to the Raft groups.
type replicator struct {
	*consensus.Host
	replicas *host.Host
}

// Read skips the barrier if host.Host.AdmitStaleRead allows that.
func (r replicator) Read(ctx context.Context, g id.Group) error {
	if r.replicas.AdmitStaleRead(ctx, g) {
		return nil
	}
	return r.Host.Read(ctx, g)
}

// vnodeHost is a host whose replicas have their concrete type. Most components reach the host through it.
type vnodeHost struct{ *host.Host }

// A Cluster is the cluster as the Services of one host see it. It implements query.Cluster.
type Cluster struct {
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
