package disk

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file measures what fills the disk. SHOW DISK USAGE and the metrics read the last measurement,
// so they never wait for the disk.

const (
	usageInterval = 5 * time.Second
	// usageReadTime is how long one measurement may open new files to count their rows.
	usageReadTime = usageInterval / 10
	// maxUsageStables is the number of super tables that are reported for each database.
	maxUsageStables = 10
)

// A UsageMeter measures the disk of a Monitor periodically. Only the goroutine of Run writes its result.
type UsageMeter struct {
	Monitor *Monitor
	Host    Host

	last atomic.Pointer[Usage]
}

// Last returns the last measurement, or nil before the first. It is safe for concurrent use.
func (m *UsageMeter) Last() *Usage { return m.last.Load() }

// Run measures until ctx ends.
func (m *UsageMeter) Run(ctx context.Context) error {
	var trend Trend
	for {
		u, space := m.measureReplicas(ctx), m.Monitor.Usage()
		u.WALBytes = fileBytes(filepath.Join(m.Monitor.dir, "wal"))
		u.FreeBytes, u.CapacityBytes = int64(space.FreeBytes), int64(space.DiskBytes)
		if u.CapacityBytes > 0 {
			trend.Record(time.Now(), u.CapacityBytes-u.FreeBytes)
		}
		u.DaysUntilFull, u.Growing = trend.DaysToFill(u.FreeBytes - int64(m.Monitor.FullBelowBytes()))
		m.last.Store(u)
		if loop.Tick(ctx, usageInterval) != nil {
			return nil
		}
	}
}

// measureReplicas returns the usage of this host's databases, vgroups and trash.
func (m *UsageMeter) measureReplicas(ctx context.Context) *Usage {
	u := &Usage{Databases: map[string]store.Usage[string]{}, Groups: map[id.Group]store.Usage[string]{}}
	view, readUntil := m.Host.View(), time.Now().Add(usageReadTime)
	for _, g := range view.Groups {
		v, running := m.Host.AnyVnode(g.ID)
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
		case !dropped && g.ID != id.Mnode && slices.ContainsFunc(g.Members, func(x meta.Member) bool { return x.UUID == m.Host.Self() }):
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
