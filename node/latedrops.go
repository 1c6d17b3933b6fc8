package node

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file raises the alarm DROP_HID_NEWER_ROWS in a cluster that receives a pipe (the sink).
//
// Suppose that the source cluster drops a table at 10:00, the pipe is down until 11:00, and clients
// of the sink write to the table meanwhile. When the DROP arrives, their rows go to the trash too.
// The alarm lets an operator UNDROP the table before it is purged.
//
// Only the goroutine of watchLateDrops writes Node.lateDrops.

// lateDropMargin is how long a DROP may take to arrive from another cluster. Rows that
// are written in that time raise no alarm: a busy table always gets some.
const lateDropMargin = time.Minute

// watchLateDrops maintains n.lateDrops: one finding for each database whose trash has rows
// that are newer than their DROP. It reads each trash entry once, and again only after an error.
func (n *Node) watchLateDrops(ctx context.Context) error {
	var known map[*catalog.Trashed]bool // the entries already read; true if one has newer rows
	for loop.Tick(ctx, alarmInterval) == nil {
		var found []alarm.Finding
		view := n.host.View()
		next := map[*catalog.Trashed]bool{}
		reported := map[string]bool{}
		for _, g := range view.Vgroups("") {
			v, ok := queryCluster{Host: n.host}.Vnode(g.ID)
			if !ok || !view.Serves(g) {
				continue
			}
			for _, t := range v.Trashed() {
				late, ok := known[t]
				if !ok {
					var err error
					if late, err = v.HidesNewerRows(t, lateDropMargin); err != nil {
						continue
					}
				}
				next[t] = late
				if late && !reported[g.Database] {
					found = append(found, lateDropFinding(g.Database, t))
					reported[g.Database] = true
				}
			}
		}
		known = next
		n.lateDrops.Store(&found)
	}
	return nil
}

func lateDropFinding(database string, t *catalog.Trashed) alarm.Finding {
	d := sql.Dropped{Object: sql.TableName{Database: database, Name: t.Name}, ID: t.Dropped, Stable: t.Stable != nil}
	return alarm.Finding{
		Code: alarm.DropHidNewerRows, Object: "database " + database,
		Description: fmt.Sprintf("a DROP of %s that was run at %s arrived late, and moved newer rows to the trash; they are kept until %s",
			d.Object, t.DropTime().Format(time.RFC3339), time.UnixMilli(t.Until).UTC().Format(time.RFC3339)),
		Action: fmt.Sprintf("to keep the rows, run UNDROP %s (if the name is in use, see docs/reference/alarms.md#drop_hid_newer_rows); to accept the loss, run PURGE %[1]s", d),
	}
}
