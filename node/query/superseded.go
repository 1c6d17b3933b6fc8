package query

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// What statements do when their database gets new vgroups. While the old one is sealed,
// Forward repeats them there under their ids. It ends with their first outcome, or with
// vnode.ErrSuperseded: only then do they go to another group (R46).

// superseded reports whether a group, here or on another host, has said vnode.ErrSuperseded.
func superseded(err error) bool {
	return err != nil && outcome.Coded(err).Code == outcome.Coded(vnode.ErrSuperseded).Code
}

// rerouted reports whether what has ended with err is to be run again, as this host has a
// newer View than the one that it went by.
func (e *Engine) rerouted(ctx context.Context, by *mnode.View, err error) bool {
	if !superseded(err) && (!errors.Is(err, outcome.ErrDropped) || outcome.MayBeDone(err)) {
		return false
	}
	if superseded(err) && e.cluster.View().Index == by.Index {
		_, _ = e.cluster.Refresh(ctx) // if it fails, err stands
	}
	return e.cluster.View().Index > by.Index && ctx.Err() == nil
}

// routed runs something that may be repeated, again if it went to groups that are no more.
func (e *Engine) routed(ctx context.Context, run func() error) error {
	for {
		by := e.cluster.View()
		if err := run(); !e.rerouted(ctx, by, err) {
			return err
		}
	}
}

// runRouted is run for a statement that may meet new vgroups.
func (e *Engine) runRouted(ctx context.Context, s Session, parsed sql.Statement, text string) (result *Result, err error) {
	switch parsed.(type) {
	case *sql.Insert, *sql.CreateChildTables, *sql.DropTable: // may be done in part, and go on by themselves
		return e.run(ctx, s, parsed, text)
	}
	err = e.routed(ctx, func() (err error) {
		result, err = e.run(ctx, s, parsed, text)
		return err
	})
	return result, err
}

// siblings is the groups among which g has its place. The host that asks may know of a switch
// that this one does not, or the other way round.
func siblings(db mnode.Database, g id.Group) ([]id.Group, error) {
	if groups := db.Siblings(g); groups != nil {
		return groups, nil
	}
	return nil, fmt.Errorf("%w: vgroup %d is not known to be of database %s", outcome.ErrNotRun, g, db.Name)
}

// handOver has the successors of a superseded group do what that has not done of a statement
// about tables. The rest is the same whenever it is asked for, so its ids tell a repetition.
func (e *Engine) handOver(ctx context.Context, d *ddl) (*part, error) {
	db, err := e.database(ctx, d.db.Name)
	if err != nil {
		return nil, err
	}
	found := foundTable()
	var groups []id.Group
	rest := *d.r
	rest.parsed = tablesWhere(d.r.parsed, func(place int, t sql.TableName) bool {
		if !d.mine(t) {
			return false
		}
		first, done := d.v.Outcome(d.id(place))
		if g := shardOf(t.Name, db.Groups); !done && !slices.Contains(groups, g) {
			groups = append(groups, g)
		}
		if done && !first.Existed {
			found.add(text(t.Name), sql.Bool(false))
		}
		return !done
	})
	if len(groups) > 0 {
		rest.text = rest.parsed.String()
	}
	answers, err := e.parts(ctx, &rest, groups)
	if err != nil {
		return nil, inPart(found.rows > 0, err)
	}
	for _, p := range answers {
		for i := range p.rows {
			found.add(p.columns[0].Value(i), p.columns[1].Value(i))
		}
	}
	return found, nil
}

// tablesWhere is a statement about tables with some of them only; nil if its only one goes.
func tablesWhere(parsed sql.Statement, keep func(place int, t sql.TableName) bool) sql.Statement {
	switch q := parsed.(type) {
	case *sql.CreateChildTables:
		rest := &sql.CreateChildTables{}
		for i, t := range q.Tables {
			if keep(i, t.Table) {
				rest.Tables = append(rest.Tables, t)
			}
		}
		return rest
	case *sql.DropTable:
		rest := &sql.DropTable{}
		for i, t := range q.Tables {
			if keep(i, t.Table) {
				rest.Tables = append(rest.Tables, t)
			}
		}
		return rest
	case *sql.CreateTable:
		if keep(0, q.Table) {
			return q
		}
	}
	return nil
}
