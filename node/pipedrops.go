package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file runs in the sink of a pipe. A pipe delivers the source cluster's DROP TABLE directly to
// a vgroup, which moves the table to the trash. That leaves two problems for the host:
//
//  1. Grants are in the cluster metadata and refer to tables by name, so they would apply to the
//     next table of that name. watchGrants revokes them after the delivery of a batch, and restores
//     them after an UNDROP. Its state belongs to the goroutine of that delivery.
//  2. The DROP may arrive late. Suppose that the source drops a table at 10:00, the pipe is down
//     until 11:00, and clients of the sink write to the table meanwhile. Their rows go to the trash
//     too. watchLateDrops reports that for the alarm DROP_HID_NEWER_ROWS, so that an operator can
//     UNDROP the table before it is purged. Only its goroutine writes Node.lateDrops.

// grantUpdateTimeout bounds the update of grants after a delivery, which continues if the source disconnects.
const grantUpdateTimeout = 30 * time.Second

// watchGrants keeps grants in step with a delivery to vgroup g. Call it before the delivery, and
// call update afterwards.
//
// It notes the creation time of each table that has a grant, and the contents of the trash. A table
// whose creation time has changed was dropped, so update ends its grants. A table from the trash
// that exists again was undropped, so update restores its grants.
func (h pipeHost) watchGrants(g id.Group) (update func(context.Context)) {
	view, created := h.View(), map[string]time.Time{}
	group, _ := view.Group(g)
	v, here := h.Vnode(g)
	if !here || v.LeaderTerm() == 0 {
		return func(context.Context) {}
	}
	for _, u := range view.Users {
		for _, grant := range u.Grants {
			if grant.Database == group.Database && grant.Table != "" {
				// grant.Of is the super table of grant.Table, if it has one.
				created[grant.Table], created[grant.Of] = creationTime(v, grant.Table), creationTime(v, grant.Of)
			}
		}
	}
	var trash []*catalog.Trashed
	if len(view.SavedGrants) > 0 {
		trash = v.Trashed()
	}
	return func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), grantUpdateTimeout)
		defer cancel()
		err := h.revokeGrants(ctx, v, group.Database, created)
		for _, t := range trash {
			if t.Created().Equal(creationTime(v, t.Name)) {
				err = errors.Join(err, h.node.engine.RestoreGrants(ctx, group.Database, t.Name, t.Dropped))
			}
		}
		if err != nil {
			h.node.log.Error("updating grants after a pipe dropped or undropped tables failed; check SHOW GRANTS", "database", group.Database, "err", err)
		}
	}
}

// revokeGrants ends the grants on the tables that a delivery has dropped. created holds the
// creation times from before the delivery. Grants on tables in the trash are saved for UNDROP.
func (h pipeHost) revokeGrants(ctx context.Context, v *vnode.Vnode, database string, created map[string]time.Time) (err error) {
	maps.DeleteFunc(created, func(name string, at time.Time) bool { return at.IsZero() || at.Equal(creationTime(v, name)) })
	if len(created) == 0 {
		return nil
	}
	for _, t := range v.Trashed() {
		if t.Created().Equal(created[t.Name]) {
			err = errors.Join(err, h.Exec(ctx, command.ForgetTables{Database: database, Tables: []string{t.Name}, Grace: meta.Grace(t.Grace)}))
		}
	}
	return errors.Join(err, h.Exec(ctx, command.ForgetTables{Database: database, Tables: slices.Sorted(maps.Keys(created))}))
}

// creationTime returns when the table or super table of a name was created, or zero if there is none.
func creationTime(v *vnode.Vnode, name string) time.Time {
	if t := v.Table(name); t != nil {
		return t.Created
	}
	if s := v.Stable(name); s != nil {
		return s.Created
	}
	return time.Time{}
}

// lateDropMargin is how long a DROP may take to arrive from another cluster. Rows that
// are written in that time raise no alarm: a busy table always gets some.
const lateDropMargin = time.Minute

// watchLateDrops maintains n.lateDrops: one finding for each database whose trash has rows
// that are newer than their DROP. It reads each trash entry once, and again only after an error.
func (n *Node) watchLateDrops(ctx context.Context) error {
	var known map[*catalog.Trashed]bool // the entries already read; true if one has newer rows
	for loop.Pause(ctx, alarmInterval) == nil {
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
