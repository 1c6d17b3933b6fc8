package show

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file answers SHOW DISK USAGE. Each host returns its last measurement, so no leader is needed.
// The coordinator removes the rows that the account may not see.

// MethodDiskUsage asks any host for its rows, with diskUsageColumns. The request is null.
const MethodDiskUsage rpc.JSON[any, rpc.Raw] = "query.diskusage"

var diskUsageColumns = []col.Column{
	varchar("kind", 11), databaseName, varchar("stable_name", 192), bigint("bytes"), bigint("rows"),
	column("days_until_full", col.TypeDouble),
}

// HandleDiskUsage serves MethodDiskUsage.
func (l *Lister) HandleDiskUsage(context.Context, id.Group, []byte) (*route.Part, error) {
	u := l.config.DiskUsage()
	if u == nil {
		return nil, errors.New("disk usage has not been measured yet")
	}

	var null, days col.Value
	t := route.NewPart(diskUsageColumns...)
	for _, name := range slices.Sorted(maps.Keys(u.Databases)) {
		db := u.Databases[name]
		add := func(kind string, stable col.Value, a store.Amount) {
			rows := integer(a.Rows)
			if db.Incomplete {
				rows = null
			}
			t.AddRow(text(kind), text(name), stable, integer(a.Bytes), rows)
		}
		add("database", null, db.Amount)
		for _, stable := range db.Largest() {
			add("stable", text(stable), db.Parts[stable])
		}
	}

	if u.Growing {
		days = doubleValue(u.DaysUntilFull)
	}
	t.AddRow(text("wal"), null, null, integer(u.WALBytes))
	t.AddRow(text("trash"), null, null, integer(u.TrashBytes))
	t.AddRow(text("free"), null, null, integer(u.FreeBytes), null, days)
	t.AddRow(text("capacity"), null, null, integer(u.CapacityBytes))
	return t, nil
}

// showDiskUsage lists the disk usage of all data hosts.
func (l *Lister) showDiskUsage(ctx context.Context, s access.Session) *route.Part {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()

	hosts := l.config.Cluster.View().CurrentDnodes()
	parts, errs := make([]*route.Part, len(hosts)), make([]error, len(hosts))
	var calls sync.WaitGroup // not route.FanOut, in which silent hosts could use up the time of the others
	for i, d := range hosts {
		if d.UUID == l.config.Cluster.Self() {
			parts[i], errs[i] = l.HandleDiskUsage(ctx, 0, nil)
		} else if !d.UUID.IsZero() {
			calls.Go(func() { parts[i], errs[i] = route.AskHost(ctx, l.config.Cluster.Ask, d.UUID, MethodDiskUsage, nil) })
		}
	}
	calls.Wait()

	t := route.NewPart(append([]col.Column{column("dnode_id", col.TypeInt)}, diskUsageColumns...)...)
	user := l.config.Access.UserOf(s)
	for i, p := range parts {
		dnode := integer(int64(hosts[i].ID))
		if errs[i] != nil || p == nil || len(p.Columns) < len(diskUsageColumns) {
			l.config.Log.Debug("listing the disk usage of a host failed", "dnode", hosts[i].ID, "err", errs[i])
			t.AddRow(dnode, text("unreachable"), col.Value{}, col.Value{}, integer(0))
			continue
		}
		for _, row := range p.AllRows() {
			if database, stable := row[1].Text, row[2].Text; database == "" || user.MaySee(database, stable, "") {
				t.AddRow(append([]col.Value{dnode}, row...)...)
			}
		}
	}
	return t
}
