package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// spaceChanged passes a new level on to the groups and the other hosts.
func (n *Node) spaceChanged(now spaceLevel) {
	var keepBytes uint64
	if now >= spaceTight { // half a segment in total, which the WAL occupies anyway
		keepBytes = n.disk.segment / 2 / uint64(len(n.wal.Groups())+1)
	}
	n.groups.DiskTight(keepBytes)
	n.groups.DiskSpace(now == spaceNone)
	n.host.ReportSoon()
}

// watchPeerDisks keeps fullMembers up to date.
func (n *Node) watchPeerDisks(ctx context.Context) error {
	for loop.Pause(ctx, peerDiskInterval) == nil {
		full := n.host.FullMembers()
		n.disk.fullMembers.Store(&full)
	}
	return nil
}

// admitRows returns an error if vgroup g, which this host leads, must reject rows for lack of
// disk space. A full disk on an in-sync follower counts too: if that follower fell behind, it
// would never receive the statement that frees space.
func (n *Node) admitRows(g id.Group) error {
	var full id.Host
	if n.disk.level() == spaceFull {
		full = n.host.Dnode()
	} else if members := n.disk.fullMembers.Load(); members != nil {
		full = (*members)[g]
	}
	if full == 0 {
		return nil
	}
	return fmt.Errorf("%w: the disk of dnode %d is full: %s", vnode.ErrDiskSpace, full, remedyDeleteRows)
}

// collect writes the disk space metrics.
func (s *diskMonitor) collect(t *api.Scrape) {
	st := s.state()
	if st.disk.DiskBytes == 0 {
		return
	}
	t.Gauge("tnode_disk_free_bytes", "Free space on the disk of dataDir.").Sample(float64(st.disk.FreeBytes))
	t.Gauge("tnode_disk_size_bytes", "Size of the disk of dataDir.").Sample(float64(st.disk.DiskBytes))
	t.Gauge("tnode_disk_needed_bytes", "Free space below which this host refuses rows.").Sample(float64(st.marks.below[spaceFull]))
}

// trash lists the dropped databases, and the dropped tables of this host's replicas.
func (n *Node) trash() []trashItem {
	leads := func(g id.Group) bool {
		s, _ := n.groups.Status(g)
		return s.Role == consensus.RoleMaster
	}
	has := func(g id.Group) bool {
		_, ok := n.host.Shard(g)
		return ok
	}
	var list []trashItem
	view := n.host.View()
	for _, t := range view.Trash {
		d := sql.Dropped{Object: sql.TableName{Database: t.Name}, ID: t.Dropped}
		list = append(list, trashItem{Dropped: d, until: t.Until, isLeader: leads(id.Mnode), local: slices.ContainsFunc(t.Groups, has)})
	}
	indexes := map[sql.Dropped]int{} // a super table is in every vgroup
	for _, g := range view.Vgroups("") {
		v, ok := cluster{Host: n.host}.Vnode(g.ID)
		if !ok || !view.Serves(g) {
			continue
		}
		led := leads(g.ID)
		for _, t := range v.Trashed() {
			d := sql.Dropped{Object: sql.TableName{Database: g.Database, Name: t.Name}, ID: t.Dropped, Stable: t.Stable != nil}
			if i, listed := indexes[d]; listed {
				list[i].isLeader = list[i].isLeader || led
				continue
			}
			indexes[d] = len(list)
			list = append(list, trashItem{Dropped: d, until: t.Until, isLeader: led, local: true})
		}
	}
	_, survived := n.record.Recovery()
	for i := range list {
		list[i].extraGrace = survived && list[i].ID < n.startTime.UnixMilli()
	}
	slices.SortStableFunc(list, func(a, b trashItem) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
