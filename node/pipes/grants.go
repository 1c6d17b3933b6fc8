package pipes

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file revokes the grants on a table that a pipe from another cluster has dropped, and
// restores them if the pipe undrops it.
//
// Suppose that bob may read table t. A pipe delivers DROP TABLE t directly to a vgroup, but the
// grant is in the cluster metadata and refers to t by name. Unless it is revoked, bob could read
// the next table named t. So the host compares the tables before and after each delivery. That
// state belongs to the goroutine of the delivery.

// grantUpdateTimeout bounds the update of grants after a delivery, which continues if the source disconnects.
const grantUpdateTimeout = 30 * time.Second

// A GrantUpdater updates the grants on the tables that incoming pipes drop and undrop. It keeps no state.
type GrantUpdater struct {
	Host Host
	// RestoreGrants restores the grants on a table of the trash. dropped is its ID there.
	RestoreGrants func(ctx context.Context, database, table string, dropped int64) error
	Log           *slog.Logger
}

// Watch keeps grants in step with a delivery to vgroup g. Call it before the delivery, and
// call update afterwards.
//
// It notes the creation time of each table that has a grant, and the contents of the trash. A table
// whose creation time has changed was dropped, so update ends its grants. A table from the trash
// that exists again was undropped, so update restores its grants.
func (u *GrantUpdater) Watch(g id.Group) (update func(context.Context)) {
	view, created := u.Host.View(), map[string]time.Time{}
	group, _ := view.Group(g)
	v, here := u.Host.Vnode(g)
	if !here || v.LeaderTerm() == 0 {
		return func(context.Context) {}
	}

	for _, user := range view.Users {
		for _, grant := range user.Grants {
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
		// The delivery may have dropped tables even if its request was cancelled, so the update does not end with
		// the request.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), grantUpdateTimeout)
		defer cancel()
		err := u.revokeGrants(ctx, v, group.Database, created)
		for _, t := range trash {
			if t.Created().Equal(creationTime(v, t.Name)) {
				err = errors.Join(err, u.RestoreGrants(ctx, group.Database, t.Name, t.Dropped))
			}
		}
		if err != nil {
			u.Log.Error("updating grants after a pipe dropped or undropped tables failed; check SHOW GRANTS",
				"database", group.Database, "err", err)
		}
	}
}

// revokeGrants ends the grants on the tables that a delivery has dropped. created holds the
// creation times from before the delivery. Grants on tables in the trash are saved for UNDROP.
func (u *GrantUpdater) revokeGrants(ctx context.Context, v *vnode.Vnode, database string, created map[string]time.Time) (err error) {
	maps.DeleteFunc(created, func(name string, at time.Time) bool { return at.IsZero() || at.Equal(creationTime(v, name)) })
	if len(created) == 0 {
		return nil
	}
	for _, t := range v.Trashed() {
		if t.Created().Equal(created[t.Name]) {
			err = errors.Join(err, u.Host.Exec(ctx, command.ForgetTables{
				Database: database, Tables: []string{t.Name}, Grace: meta.Grace(t.Grace),
			}))
		}
	}
	return errors.Join(err, u.Host.Exec(ctx, command.ForgetTables{Database: database, Tables: slices.Sorted(maps.Keys(created))}))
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
