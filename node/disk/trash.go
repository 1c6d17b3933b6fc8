package disk

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Trash describes the contents of the trash for the Purger. It keeps no state.
type Trash struct {
	Space  *ClusterSpace
	Host   Host
	Groups Groups
	// Recovered reports whether this host has survived a tnode recover.
	Recovered func() bool
	Started   time.Time // when this host started
}

// List lists the dropped databases, and the dropped tables and deleted rows of this host's replicas.
func (tr *Trash) List() []TrashItem {
	leads := func(g id.Group) bool {
		s, _ := tr.Groups.Status(g)
		return s.Role == consensus.RoleMaster
	}
	tight := tr.Space.Monitor.Level() >= SpaceTight

	var list []TrashItem
	indexes := map[sql.Dropped]int{} // a super table is in every vgroup
	add := func(d sql.Dropped, until int64, led, needsSpace bool, size func(context.Context) (int64, error)) {
		if _, listed := indexes[d]; !listed {
			indexes[d] = len(list)
			list = append(list, TrashItem{Dropped: d, Until: until})
		}
		item := &list[indexes[d]]
		item.IsLeader = item.IsLeader || led
		if needsSpace {
			item.Sizes = append(item.Sizes, size)
		}
	}

	view := tr.Host.View()
	for _, t := range view.Trash {
		d := sql.Dropped{Object: sql.TableName{Database: t.Name}, ID: t.Dropped}
		add(d, t.Until, leads(id.Mnode), tight, func(context.Context) (int64, error) { return tr.replicaBytes(t.Groups), nil })
	}

	for _, g := range view.Vgroups("") {
		v, ok := tr.Host.Vnode(g.ID)
		if !ok || !view.Serves(g) {
			continue
		}
		led := leads(g.ID)
		needsSpace := tight || tr.Space.Withdrawn(g.ID)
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
	survived := tr.Recovered()
	for i := range list {
		list[i].ExtraGrace = survived && list[i].ID < tr.Started.UnixMilli()
	}

	slices.SortStableFunc(list, func(a, b TrashItem) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// replicaBytes returns the size of this host's replicas of the vgroups.
func (tr *Trash) replicaBytes(groups []id.Group) (bytes int64) {
	for _, g := range groups {
		if v, ok := tr.Host.AnyVnode(g); ok {
			stored, _ := v.Size()
			bytes += int64(stored)
		}
	}
	return bytes
}
