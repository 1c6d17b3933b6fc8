package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file connects node/disk to the rest of the host. It passes changes of the free space on to
// the Raft groups, rejects rows while a disk is full, and lists the trash (dropped databases and
// tables) for the purger. Its state is Node.withdrawn, and Node.fullDiskPeers, which watchPeerDisks
// publishes as an immutable value.

// spaceChanged passes a new level of free space on to the Raft groups and the other hosts. From
// SpaceTight on, each group keeps only keepBytes of its log for replicas that are behind. At
// SpaceNone, the groups accept no entries on this host.
func (n *Node) spaceChanged(now disk.SpaceLevel) {
	var keepBytes uint64
	if now >= disk.SpaceTight { // half a segment in total, which the WAL occupies anyway
		keepBytes = n.disk.SegmentBytes() / 2 / uint64(len(n.wal.Groups())+1)
	}
	n.groups.DiskTight(keepBytes)
	n.groups.DiskSpace(now == disk.SpaceNone)
	n.host.ReportSoon()
}

// peerDiskInterval is the interval between checks of the other hosts' reports.
const peerDiskInterval = 100 * time.Millisecond

// watchPeerDisks keeps n.fullDiskPeers up to date.
func (n *Node) watchPeerDisks(ctx context.Context) error {
	for loop.Tick(ctx, peerDiskInterval) == nil {
		full := n.host.FullMembers()
		n.fullDiskPeers.Store(&full)
	}
	return nil
}

// peerDisks returns the last result of watchPeerDisks.
func (n *Node) peerDisks() status.FullMembers {
	if full := n.fullDiskPeers.Load(); full != nil {
		return *full
	}
	return status.FullMembers{}
}

// fullDiskGrace is how long a full disk blocks rows before its host withdraws. It is long enough
// to release the retained WAL and to purge the trash.
const fullDiskGrace = 10 * time.Second

// withdrawWhileFull lets vgroups continue without this host while its disk is too full for rows
// (R52 in docs/internals/quorum.md).
func (n *Node) withdrawWhileFull(ctx context.Context) error {
	var withdrawn []id.Group
	hadSpaceAt := time.Now()
	for loop.Tick(ctx, time.Second) == nil {
		var next []id.Group
		if n.disk.Level() < disk.SpaceFull {
			hadSpaceAt = time.Now()
		} else if time.Since(hadSpaceAt) >= fullDiskGrace {
			next = n.host.Overview().Withdrawals(withdrawn)
		}
		if !slices.Equal(next, withdrawn) {
			withdrawn = next
			n.log.Info("vgroups that continue without this host's full disk changed", "vgroups", len(next))
			n.groups.Withdraw(next)
			n.withdrawn.Store(len(next) > 0)
			n.host.ReportSoon()
		}
	}
	return nil
}

// spaceFindings returns this host's disk space finding, if there is one.
func (n *Node) spaceFindings() []alarm.Finding {
	if !n.withdrawn.Load() || n.disk.Level() != disk.SpaceFull {
		return n.disk.Findings(n.name())
	}
	return []alarm.Finding{{
		Code: alarm.DiskFull, Object: n.name(), Description: "the disk of " + n.config.DataDir + " is full: vgroups continue without this host",
		Action: disk.RemedyDeleteRows,
	}}
}

// admitRows returns an error if vgroup g, which this host leads, must reject rows for lack of
// disk space. A full disk on an in-sync follower counts too: that host decides whether it
// may fall behind (withdrawWhileFull).
func (n *Node) admitRows(g id.Group) error {
	full := n.peerDisks().InSync[g]
	if n.disk.Level() == disk.SpaceFull {
		full = n.host.Dnode()
	}
	if full == 0 {
		return nil
	}
	return fmt.Errorf("%w: the disk of dnode %d is full: %s", fault.ErrDiskSpace, full, disk.RemedyDeleteRows)
}

// collectDisk writes the disk space metrics.
func (n *Node) collectDisk(t *api.Scrape) {
	usage := n.disk.Usage()
	if usage.DiskBytes == 0 {
		return
	}
	t.Gauge("tnode_disk_free_bytes", "Free space on the disk of dataDir.").Sample(float64(usage.FreeBytes))
	t.Gauge("tnode_disk_size_bytes", "Size of the disk of dataDir.").Sample(float64(usage.DiskBytes))
	t.Gauge("tnode_disk_needed_bytes", "Free space below which this host refuses rows.").Sample(float64(n.disk.FullBelowBytes()))
}

// peerShortage returns how many bytes another host with a replica of g must free to accept rows, or zero.
func (n *Node) peerShortage(g id.Group) int64 {
	space, full := n.peerDisks().Space[g]
	if !full {
		return 0
	}
	return disk.ShortageOfPeer(space.Disk, space.ReserveBytes)
}

// trashShortage returns how many bytes the purger should free. A host that has withdrawn does not learn
// of dropped tables or deleted rows, so hosts without a shortage of their own purge them on its behalf.
func (n *Node) trashShortage() int64 {
	var peers int64
	for g := range n.peerDisks().Withdrawn {
		if g != id.Mnode {
			peers = max(peers, n.peerShortage(g))
		}
	}
	return cmp.Or(n.disk.Shortage(), peers)
}

// keepEndsShortage implements vnode.Config.KeepEndsShortage for vgroup g.
func (n *Node) keepEndsShortage(g id.Group) bool {
	var hidden int64
	for _, v := range (vnodeHost{n.host}).Vnodes() {
		hidden += v.HiddenByKeepBytes()
	}
	ends := func(shortage int64) bool { return shortage > 0 && hidden >= shortage }
	return ends(n.disk.Shortage()) || ends(n.peerShortage(g))
}

// trash lists the dropped databases, and the dropped tables and deleted rows of this host's replicas.
func (n *Node) trash() []disk.TrashItem {
	leads := func(g id.Group) bool {
		s, _ := n.groups.Status(g)
		return s.Role == consensus.RoleMaster
	}
	tight := n.disk.Level() >= disk.SpaceTight
	var list []disk.TrashItem
	indexes := map[sql.Dropped]int{} // a super table is in every vgroup
	add := func(d sql.Dropped, until int64, led, needsSpace bool, size func(context.Context) (int64, error)) {
		if _, listed := indexes[d]; !listed {
			indexes[d] = len(list)
			list = append(list, disk.TrashItem{Dropped: d, Until: until})
		}
		item := &list[indexes[d]]
		item.IsLeader = item.IsLeader || led
		if needsSpace {
			item.Sizes = append(item.Sizes, size)
		}
	}
	view := n.host.View()
	for _, t := range view.Trash {
		d := sql.Dropped{Object: sql.TableName{Database: t.Name}, ID: t.Dropped}
		add(d, t.Until, leads(id.Mnode), tight, func(context.Context) (int64, error) { return n.replicaBytes(t.Groups), nil })
	}
	for _, g := range view.Vgroups("") {
		v, ok := vnodeHost{n.host}.Vnode(g.ID)
		if !ok || !view.Serves(g) {
			continue
		}
		led := leads(g.ID)
		needsSpace := tight || n.peerDisks().Withdrawn[g.ID]
		for _, t := range v.Trashed() {
			d := sql.Dropped{Object: sql.TableName{Database: g.Database, Name: t.Name}, ID: t.Dropped, Stable: t.Stable != nil}
			add(d, t.Until, led, needsSpace, func(ctx context.Context) (int64, error) { return v.TrashedBytes(ctx, t) })
		}
		for _, x := range v.Deletions("") {
			d := sql.Dropped{Object: sql.TableName{Database: g.Database, Name: x.Table}, ID: x.ID, Delete: true}
			add(d, x.Until, led, needsSpace, func(ctx context.Context) (int64, error) { return v.HeldBytes(ctx, x) })
		}
	}
	// tnode recover may have lost the UNDROP of an item that was dropped before this start.
	_, survived := n.record.Recovery()
	for i := range list {
		list[i].ExtraGrace = survived && list[i].ID < n.startTime.UnixMilli()
	}
	slices.SortStableFunc(list, func(a, b disk.TrashItem) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// replicaBytes returns the size of this host's replicas of the vgroups.
func (n *Node) replicaBytes(groups []id.Group) (bytes int64) {
	for _, g := range groups {
		if shard, ok := n.host.Shard(g); ok {
			stored, _ := shard.(*vnode.Vnode).Size()
			bytes += int64(stored)
		}
	}
	return bytes
}
