package query

import (
	"cmp"
	"context"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file runs GRANT, REVOKE and SHOW GRANTS, and keeps grants in step with DROP TABLE.
// The mnode owns the grants, and node/access enforces them. Grants refer to tables by
// name, so they must not outlive the table (see dropGrants).
//
// While a table is in the trash, the mnode keeps its grants as saved grants, which give no rights.
// UNDROP restores them, and PURGE discards them.

// grant runs GRANT. The table or view must exist; otherwise a mistyped name would grant access to
// a table that is created later.
func (e *Engine) grant(ctx context.Context, q *sql.Grant) error {
	g, exists, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	_, isView := e.cluster.View().SQLView(sql.TableName{Database: q.On.Database, Name: q.On.Table})
	switch {
	case exists:
	case !isView:
		return route.NoTableError(q.On.Table)
	case q.Privilege != sql.Read: // another privilege would allow writing to a later table of that name
		return meta.Errorf(errcode.Invalid, "Invalid parameters: %s is a view, on which only READ can be granted", q.On)
	}
	return e.cluster.Exec(ctx, command.GrantRights{User: q.User, Grant: g})
}

// revoke runs REVOKE. The table need not exist.
func (e *Engine) revoke(ctx context.Context, q *sql.Revoke) error {
	g, _, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	return e.cluster.Exec(ctx, command.RevokeRights{User: q.User, Grant: g})
}

// grantOn converts a scope and privilege to a Grant, and looks up the table's super table.
func (e *Engine) grantOn(ctx context.Context, on sql.Scope, p sql.Privilege) (g meta.Grant, exists bool, err error) {
	g = meta.Grant{Database: on.Database, Table: on.Table}.With(p)
	if on.Table == "" {
		return g, true, nil
	}
	g.Of, exists, err = e.router.LookupSuperTable(ctx, on.Database, on.Table)
	return g, exists, err
}

// dropGrants removes the grants on the tables of db that a DROP TABLE names, so that they do not
// apply to a later table with the same name. It runs before the drop: a crash between the two
// steps then leaves rights missing, never extra. It runs again afterwards, for a concurrent GRANT.
func (e *Engine) dropGrants(ctx context.Context, db meta.Database, q *sql.DropTable, grace meta.Grace) error {
	var granted []string
	for _, t := range q.Tables {
		name := t.Table.Name
		if cmp.Or(t.Table.Database, db.Name) != db.Name || !e.cluster.View().Granted(db.Name, []string{name}) {
			continue
		}
		// The lookup only tests that the vgroup has a leader. Without one the drop would fail, and
		// the grants must stay.
		if _, _, err := e.router.CurrentSuperTable(ctx, db.Name, name); err != nil {
			return err
		}
		granted = append(granted, name)
	}
	if len(granted) == 0 {
		return nil
	}
	return e.cluster.Exec(ctx, command.ForgetTables{Database: db.Name, Tables: granted, Grace: grace})
}

// showGrants returns one row per privilege. A super user sees all accounts, and any other
// user only their own.
func (e *Engine) showGrants(s access.Session) *Result {
	t := route.NewPart(varchar("user_name", 24), varchar("privilege", 10), varchar("db_name", 64), varchar("table_name", 192))
	for _, u := range e.visibleUsers(s) {
		if u.Super {
			t.AddRow(text(u.Name), text("all"), text("*"), text(""))
		}
		for _, g := range u.Grants {
			for _, p := range []struct {
				has  bool
				name string
			}{
				{g.Read, "read"}, {g.Insert, "insert"}, {g.Write, "write"}, {g.Ack, "ack"},
				{g.Replicate, "replicate"}, {g.Upload, "upload"},
			} {
				if p.has {
					t.AddRow(text(u.Name), text(p.name), text(cmp.Or(g.Database, "*")), text(g.Table))
				}
			}
		}
	}
	return ResultOf(t)
}

// visibleUsers returns all accounts for a super user, and otherwise the session's own account.
func (e *Engine) visibleUsers(s access.Session) []meta.User {
	v := e.cluster.View()
	u, ok := v.User(s.User)
	switch {
	case u.Super:
		return v.Users
	case ok:
		return []meta.User{u}
	}
	return nil
}
