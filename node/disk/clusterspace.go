package disk

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// ClusterSpace makes the decisions that depend on the free space of this host and of the others that
// have replicas of its vgroups. It is safe for concurrent use.
type ClusterSpace struct {
	Monitor *Monitor
	Host    Host

	fullPeers atomic.Pointer[status.FullMembers] // immutable; written by Run
}

// peerDiskInterval is the interval between checks of the other hosts' reports.
const peerDiskInterval = 100 * time.Millisecond

// Run reads the other hosts' reports until ctx ends.
func (c *ClusterSpace) Run(ctx context.Context) error {
	for loop.Tick(ctx, peerDiskInterval) == nil {
		full := c.Host.FullMembers()
		c.fullPeers.Store(&full)
	}
	return nil
}

// peerDisks returns the last result of Run.
func (c *ClusterSpace) peerDisks() status.FullMembers {
	if full := c.fullPeers.Load(); full != nil {
		return *full
	}
	return status.FullMembers{}
}

// Withdrawn reports whether vgroup g continues without another host, whose disk is full.
func (c *ClusterSpace) Withdrawn(g id.Group) bool { return c.peerDisks().Withdrawn[g] }

// AdmitRows returns an error if vgroup g, which this host leads, must reject rows for lack of
// disk space. A full disk on an in-sync follower counts too: that host decides whether it
// may fall behind (see Withdrawer).
func (c *ClusterSpace) AdmitRows(g id.Group) error {
	full := c.peerDisks().InSync[g]
	if c.Monitor.Level() == SpaceFull {
		full = c.Host.Dnode()
	}
	if full == 0 {
		return nil
	}
	return fmt.Errorf("%w: the disk of dnode %d is full: %s", fault.ErrDiskSpace, full, RemedyDeleteRows)
}

// peerShortage returns how many bytes another host with a replica of g must free to accept rows, or zero.
func (c *ClusterSpace) peerShortage(g id.Group) int64 {
	space, full := c.peerDisks().Space[g]
	if !full {
		return 0
	}
	return ShortageOfPeer(space.Disk, space.ReserveBytes)
}

// TrashShortage returns how many bytes the purger should free. A host that has withdrawn does not learn
// of dropped tables or deleted rows, so hosts without a shortage of their own purge them on its behalf.
func (c *ClusterSpace) TrashShortage() int64 {
	var peers int64
	for g := range c.peerDisks().Withdrawn {
		if g != id.Mnode {
			peers = max(peers, c.peerShortage(g))
		}
	}
	return cmp.Or(c.Monitor.Shortage(), peers)
}

// KeepEndsShortage implements vnode.Config.KeepEndsShortage for vgroup g.
func (c *ClusterSpace) KeepEndsShortage(g id.Group) bool {
	var hidden int64
	for _, v := range c.Host.Vnodes() {
		hidden += v.HiddenByKeepBytes()
	}
	ends := func(shortage int64) bool { return shortage > 0 && hidden >= shortage }
	return ends(c.Monitor.Shortage()) || ends(c.peerShortage(g))
}
