package query

import (
	"context"
	"errors"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// madeOf finds out whether a table or super table exists, and of which super table
// it is made, if any. This host's own replica will do if it knows the table and is up to
// date: one that was away may know a table of that name that has been dropped.
func (e *Engine) madeOf(ctx context.Context, database, table string) (of string, exists bool, err error) {
	db, err := e.database(ctx, database)
	if errors.Is(err, &mnode.Error{Code: mnode.CodeNoDatabase}) {
		return "", false, nil
	}
	if err != nil {
		return "", false, err
	}
	g := shardOf(table, db.Groups)
	if v, ok := e.cluster.Vnode(g); ok && e.cluster.UpToDate(g) {
		if of, exists = parentIn(v, table); exists {
			return of, true, nil
		}
	}
	return e.askMadeOf(ctx, db, table)
}

// askMadeOf asks the master of the table's group.
func (e *Engine) askMadeOf(ctx context.Context, db mnode.Database, table string) (of string, exists bool, err error) {
	p, err := e.forward(ctx, shardOf(table, db.Groups), MethodMadeOf, []byte(table), nil)
	if err != nil || p.rows == 0 || len(p.columns) == 0 {
		return "", false, err
	}
	return p.columns[0].Value(0).Text, true, nil
}

// currentMadeOf is askMadeOf for a database that may be switching to new vgroups.
func (e *Engine) currentMadeOf(ctx context.Context, database, table string) (of string, exists bool, err error) {
	err = e.routed(ctx, func() error {
		db, err := e.database(ctx, database)
		if err == nil {
			of, exists, err = e.askMadeOf(ctx, db, table)
		}
		return err
	})
	return of, exists, err
}

// madeOfHere answers with the name of the super table in a row, an empty one if the
// table has none, and with no row if there is no such table.
func (e *Engine) madeOfHere(ctx context.Context, g id.Group, table []byte) (*part, error) {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	t := newTable(varchar("stable_name", vnode.MaxNameBytes))
	if of, exists := parentIn(v, string(table)); exists {
		t.add(text(of))
	}
	return t, nil
}

func parentIn(v *vnode.Vnode, table string) (of string, exists bool) {
	if t := v.Table(table); t != nil {
		return superOf(t), true
	}
	return "", v.Stable(table) != nil
}

// superOf is the name of the super table that a table is made of, empty for none.
func superOf(t *vnode.Table) string {
	if t.Stable == nil {
		return ""
	}
	return t.Stable.Name
}
