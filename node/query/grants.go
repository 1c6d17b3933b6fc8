package query

import (
	"cmp"
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// grant runs GRANT. A table must exist, so that a mistyped name is no grant that
// waits for somebody to make that table.
func (e *Engine) grant(ctx context.Context, q *sql.Grant) error {
	g, exists, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	if !exists {
		return noTable(q.On.Table)
	}
	return e.cluster.Exec(ctx, mnode.GrantRights{User: q.User, Grant: g})
}

// revoke runs REVOKE. What is about a table that is gone can be revoked, too.
func (e *Engine) revoke(ctx context.Context, q *sql.Revoke) error {
	g, _, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	return e.cluster.Exec(ctx, mnode.RevokeRights{User: q.User, Grant: g})
}

// grantOn is what a statement says, with the super table of its table.
func (e *Engine) grantOn(ctx context.Context, on sql.Scope, p sql.Privilege) (g mnode.Grant, exists bool, err error) {
	g = mnode.Grant{Database: on.Database, Table: on.Table}.With(p)
	if on.Table == "" {
		return g, true, nil
	}
	g.Of, exists, err = e.madeOf(ctx, on.Database, on.Table)
	return g, exists, err
}

// forget ends the grants on the tables of db that a DROP TABLE names, so that nobody has a right
// on another table that gets the name. It runs before the drop: a crash between the two steps
// then leaves rights missing, never extra. It runs again afterwards, for a concurrent GRANT.
func (e *Engine) forget(ctx context.Context, db mnode.Database, q *sql.DropTable, grace mnode.Grace) error {
	var granted []string
	for _, t := range q.Tables {
		name := t.Table.Name
		if cmp.Or(t.Table.Database, db.Name) != db.Name || !e.cluster.View().Granted(db.Name, []string{name}) {
			continue
		}
		// A drop that is going to fail for lack of a master must leave the grants alone.
		if _, _, err := e.currentMadeOf(ctx, db.Name, name); err != nil {
			return err
		}
		granted = append(granted, name)
	}
	if len(granted) == 0 {
		return nil
	}
	return e.cluster.Exec(ctx, mnode.ForgetTables{Database: db.Name, Tables: granted, Grace: grace})
}

// RestoreGrants restores the saved grants of a table that a pipe has undropped. dropped is its id in the trash.
func (e *Engine) RestoreGrants(ctx context.Context, database, table string, dropped int64) error {
	db, _ := e.cluster.View().Database(database)
	return e.releaseGrants(ctx, db, sql.Untrash{Dropped: sql.Dropped{Of: sql.TableName{Name: table}, ID: dropped}})
}

// releaseGrants restores or discards the saved grants of a table after its UNDROP or PURGE.
func (e *Engine) releaseGrants(ctx context.Context, db mnode.Database, u sql.Untrash) error {
	c := mnode.ReleaseGrants{Database: db.Name, Table: u.Of.Name, Dropped: u.ID, Purge: u.Purge, As: u.As}
	found := false
	for _, s := range e.cluster.View().SavedGrants {
		if !s.EndedBy(db, c.Table, c.Dropped) {
			continue
		}
		if found = true; u.Purge || s.Table == c.Table {
			continue
		}
		// A child table stays in the trash if another table has its name.
		of, _, err := e.currentMadeOf(ctx, db.Name, s.Table)
		if err != nil {
			return err
		}
		if of != c.Table {
			c.Except = append(c.Except, s.Table)
		}
	}
	if !found {
		return nil
	}
	return e.cluster.Exec(ctx, c)
}

// showGrants lists what accounts are granted: all of them to a super user, its own
// to anybody else. It is one row for each privilege.
func (e *Engine) showGrants(s Session) *Result {
	t := newTable(varchar("user_name", 24), varchar("privilege", 10), varchar("db_name", 64), varchar("table_name", 192))
	for _, u := range e.visibleUsers(s) {
		if u.Super {
			t.add(text(u.Name), text("all"), text("*"), text(""))
		}
		for _, g := range u.Grants {
			for _, p := range []struct {
				has  bool
				name string
			}{{g.Read, "read"}, {g.Write, "write"}, {g.Replicate, "replicate"}} {
				if p.has {
					t.add(text(u.Name), text(p.name), text(cmp.Or(g.Database, "*")), text(g.Table))
				}
			}
		}
	}
	return t.result()
}

// visibleUsers are all accounts to a super user, only itself to any other account.
func (e *Engine) visibleUsers(s Session) []mnode.User {
	v := e.cluster.View()
	u, ok := v.User(s.User)
	switch {
	case u.Super:
		return v.Users
	case ok:
		return []mnode.User{u}
	}
	return nil
}
