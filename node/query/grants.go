package query

import (
	"cmp"
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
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
	return e.cluster.Grant(ctx, q.User, g)
}

// revoke runs REVOKE. What is about a table that is gone can be revoked, too.
func (e *Engine) revoke(ctx context.Context, q *sql.Revoke) error {
	g, _, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	return e.cluster.Revoke(ctx, q.User, g)
}

// grantOn is what a statement says, with the super table of its table.
func (e *Engine) grantOn(ctx context.Context, on sql.Scope, p sql.Privilege) (g mnode.Grant, exists bool, err error) {
	g = mnode.Grant{Database: on.Database, Table: on.Table, Read: p&sql.Read != 0, Write: p&sql.Write != 0}
	if on.Table == "" {
		return g, true, nil
	}
	g.Of, exists, err = e.madeOf(ctx, on.Database, on.Table)
	return g, exists, err
}

// forget takes back what was granted on tables that a statement has dropped, so
// that nobody has a right on another table that gets the name. It runs after the
// drop, and again when that is repeated: then the tables are found no more.
func (e *Engine) forget(ctx context.Context, db mnode.Database, q *sql.DropTable, dropped map[string]bool) error {
	var gone []string
	for _, t := range q.Tables {
		name := t.Table.Name
		here := t.Table.Database == "" || t.Table.Database == db.Name
		if !here || !e.cluster.View().Granted(db.Name, []string{name}) {
			continue
		}
		exists := false
		if !dropped[name] {
			err := e.routed(ctx, func() (err error) {
				if db, err = e.database(ctx, db.Name); err == nil {
					_, exists, err = e.askMadeOf(ctx, db, name)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		if !exists {
			gone = append(gone, name)
		}
	}
	if len(gone) == 0 {
		return nil
	}
	if err := e.cluster.ForgetTables(ctx, db.Name, gone); err != nil {
		return fmt.Errorf("%w: the tables are dropped, and not yet what was granted on them: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil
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
			}{{g.Read, "read"}, {g.Write, "write"}} {
				if p.has {
					t.add(text(u.Name), text(p.name), text(cmp.Or(g.Database, "*")), text(g.Table))
				}
			}
		}
	}
	return t.result(sql.Millisecond)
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
