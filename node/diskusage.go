package node

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file measures what fills the disk. Only watchDiskUsage writes Node.diskUsage. SHOW DISK USAGE
// and the metrics read the last measurement, so they never wait for the disk.

const (
	usageInterval = 5 * time.Second
	// usageReadTime is how long one measurement may open new files to count their rows.
	usageReadTime = usageInterval / 10
	// maxUsageStables is the number of super tables that are reported for each database.
	maxUsageStables = 10
)

// watchDiskUsage keeps n.diskUsage up to date.
func (n *Node) watchDiskUsage(ctx context.Context) error {
	var trend disk.Trend
	for {
		u, space := n.measureReplicas(ctx), n.disk.Usage()
		u.WALBytes = fileBytes(filepath.Join(n.config.DataDir, "wal"))
		u.FreeBytes, u.CapacityBytes = int64(space.FreeBytes), int64(space.DiskBytes)
		if u.CapacityBytes > 0 {
			trend.Record(time.Now(), u.CapacityBytes-u.FreeBytes)
		}
		u.DaysUntilFull, u.Growing = trend.DaysToFill(u.FreeBytes - int64(n.disk.FullBelowBytes()))
		n.diskUsage.Store(u)
		if loop.Tick(ctx, usageInterval) != nil {
			return nil
		}
	}
}

// measureReplicas returns the usage of this host's databases, vgroups and trash.
func (n *Node) measureReplicas(ctx context.Context) *disk.Usage {
	u := &disk.Usage{Databases: map[string]store.Usage[string]{}, Groups: map[id.Group]store.Usage[string]{}}
	view, readUntil := n.host.View(), time.Now().Add(usageReadTime)
	for _, g := range view.Groups {
		shard, _ := n.host.Shard(g.ID)
		v, running := shard.(*vnode.Vnode)
		dropped := g.DropIndex != 0 || view.InTrash(g.ID)
		db := u.Databases[g.Database]
		switch {
		case running && dropped:
			u.TrashBytes += v.Usage(ctx, time.Time{}).Bytes
		case running:
			replica := v.Usage(ctx, readUntil)
			db.Add(replica)
			replica.Parts = nil
			u.Databases[g.Database], u.Groups[g.ID] = db, replica
		case !dropped && g.ID != id.Mnode && slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.UUID == n.host.Self() }):
			db.Incomplete = true
			u.Databases[g.Database] = db
		}
	}
	for name, db := range u.Databases {
		db.Trim(maxUsageStables)
		u.Databases[name] = db
	}
	return u
}

// fileBytes returns the total size of the files in dir. It omits those that it cannot examine.
func fileBytes(dir string) (bytes int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// collectDiskUsage writes the metrics of the last measurement. Metrics need no account, so they
// name vgroups instead of databases.
func (n *Node) collectDiskUsage(t *api.Scrape) {
	u := n.diskUsage.Load()
	if u == nil {
		return
	}
	t.Gauge("tnode_wal_bytes", "Size of the WAL files.").Sample(float64(u.WALBytes))
	t.Gauge("tnode_trash_bytes", "Size of the files of dropped databases.").Sample(float64(u.TrashBytes))
	groups := slices.Sorted(maps.Keys(u.Groups))
	t.Gauge("tnode_group_stored_bytes", "Size of the files of this host's replica.")
	for _, g := range groups {
		t.Sample(float64(u.Groups[g].Bytes), "group", groupLabel(g))
	}
	t.Gauge("tnode_group_stored_rows", "Rows in this host's replica, including deleted and overwritten rows until they are compacted.")
	for _, g := range groups {
		if !u.Groups[g].Incomplete {
			t.Sample(float64(u.Groups[g].Rows), "group", groupLabel(g))
		}
	}
}
