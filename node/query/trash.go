package query

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file implements UNDROP, PURGE and SHOW DROPPED. A dropped object stays in the trash for a
// grace period, and its drop time is its id there. To "untrash" it is to take it out, by either
// UNDROP or PURGE.
//
// The mnode keeps dropped databases, and each vgroup keeps its dropped tables. A super table is
// dropped, undropped or purged in all vgroups or in none.

// Grace returns the grace period of a drop that happens now, or zero if nothing is to be kept.
func (e *Engine) Grace() meta.Grace {
	if e.config.DropGrace == 0 {
		return meta.Grace{}
	}
	return e.graceOf(e.config.DropGrace)
}

// graceOf returns a grace period that begins now. An unconfirmed clock jump extends it, so
// that it does not end early if the jump is confirmed.
func (e *Engine) graceOf(length time.Duration) meta.Grace {
	jump, start := e.config.GraceClock()
	return meta.Grace{Dropped: start.UnixMilli(), Until: start.Add(jump + length).UnixMilli()}
}

// untrashOp returns the operation that carries out u in a vgroup.
func untrashOp(u sql.UndropOrPurge, n op.Numbered) op.Op {
	change := op.Undrop{Name: u.Object.Name, Dropped: u.ID, Numbered: n}
	if u.Purge {
		return op.Purge(change)
	}
	return change
}

// matchesDropped reports whether u can refer to the object with this name and drop time.
func matchesDropped(u sql.UndropOrPurge, name string, dropped int64) bool {
	return name == cmp.Or(u.Object.Name, u.Object.Database) && (u.ID == 0 || u.ID == dropped)
}

// ambiguousError reports that u matches n dropped objects, and suggests the id of the last.
func ambiguousError(u sql.UndropOrPurge, list string, n int, last int64) error {
	u.ID = last
	return &sql.Error{Code: sql.CodeInvalid, Text: fmt.Sprintf(
		"Invalid parameters: %d dropped objects have that name; SHOW DROPPED %s lists their ids. For the most recent one, run: %s", n, list, &u)}
}

// untrash runs UNDROP or PURGE of a database or table. For a table, it then restores or discards
// the grants that were saved at the drop.
func (e *Engine) untrash(ctx context.Context, s access.Session, u sql.UndropOrPurge) error {
	if u.Object.Name == "" {
		return e.untrashDatabase(ctx, u)
	}
	if !u.Purge { // the grants may have been saved a moment ago, through another host
		if _, err := e.cluster.Refresh(ctx); err != nil {
			return err
		}
	}
	db, err := e.router.Database(ctx, s.DatabaseOf(u.Object))
	if err != nil {
		return err
	}
	if u.ID, err = e.untrashTable(ctx, s, db, u); err != nil {
		return err
	}
	if err := e.releaseGrants(ctx, db, u); err != nil && !u.Purge { // after PURGE they can never be restored
		return unfinishedError(err, "the table was restored, but its grants may be missing: check SHOW GRANTS")
	}
	return nil
}

// unfinishedError reports a statement that has failed after it took effect in part.
func unfinishedError(cause error, state string) error {
	return &meta.Error{Code: meta.CodeConflict, Text: fmt.Sprintf("Conflict transaction not completed: %v; %s", cause, state)}
}

// untrashTable runs the statement in the vgroups, and returns the id of the table. It finds
// the id first, because a vgroup no longer knows it when the statement is retried.
func (e *Engine) untrashTable(ctx context.Context, s access.Session, db meta.Database, u sql.UndropOrPurge) (int64, error) {
	if u.ID == 0 {
		p, err := e.fetchPart(ctx, e.trashRequest(db, u))
		if err != nil {
			return 0, err
		}
		u.ID = p.Affected
	}
	if u.As != "" {
		return u.ID, e.undropAs(ctx, s, db, u)
	}
	p, err := e.fetchPart(ctx, e.trashRequest(db, u))
	if err == nil && p.Super {
		err = e.define(ctx, db, command.Define{Table: u.Object.Name, InTrash: true, Text: meta.SQL(u.String())})
	}
	return u.ID, err
}

// trashRequest addresses the statement to the vgroup that the dropped name hashes to.
func (e *Engine) trashRequest(db meta.Database, u sql.UndropOrPurge) *route.Request {
	return &route.Request{
		Group: route.ShardOf(u.Object.Name, db.Groups), ID: e.router.AllocateIDs(1), Database: db.Name, Time: sql.TimeContext{Zone: e.config.Zone}, Text: u.String(), Parsed: &u,
	}
}

func (e *Engine) untrashDatabase(ctx context.Context, u sql.UndropOrPurge) error {
	v, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	var found []int64
	for _, t := range v.Trash {
		if matchesDropped(u, t.Name, t.Dropped) {
			found = append(found, t.Dropped)
		}
	}
	switch name := u.Object.Database; {
	case len(found) == 0:
		return meta.NotInTrash(name)
	case len(found) > 1:
		return ambiguousError(u, "DATABASES", len(found), found[len(found)-1])
	case u.Purge:
		return e.cluster.Exec(ctx, command.PurgeDatabase{Name: name, Dropped: found[0]})
	default:
		return e.cluster.Exec(ctx, command.UndropDatabase{Name: name, Dropped: found[0], As: cmp.Or(u.As, name)})
	}
}

// maxDisplaced bounds the children that UNDROP STABLE moves to the trash in one vgroup, at about
// 20 µs each. Only one vgroup checks it: names are hashed, so the others have about as many.
const maxDisplaced = 1000

var errNamesInUse = fmt.Errorf("%w: the names of more than 1,000 child tables of this super table are in use by other tables. "+
	"DROP those tables or their super table, which keeps them in the trash, and then repeat the UNDROP", fault.ErrTableExists)

// untrashPart runs UNDROP or PURGE on the leader of the vgroup that the name hashes to.
//
// If u has no id or names a super table, it only looks the table up, and returns the id in
// Part.Affected. For UNDROP ... AS it returns the next batch of rows to copy. Otherwise it undrops
// or purges the table.
func (e *Engine) untrashPart(ctx context.Context, v *vnode.Vnode, r *route.Request, u sql.UndropOrPurge) (*route.Part, error) {
	err := v.Read(ctx)
	if _, repeated := v.Outcome(r.ID); repeated && (err == nil || route.IsSuperseded(err)) {
		return &route.Part{Affected: u.ID}, nil
	}
	if err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(slices.Clone(v.Trashed()), func(t *catalog.Trashed) bool { return !matchesDropped(u, t.Name, t.Dropped) })
	if len(found) == 0 {
		return nil, fault.ErrNotInTrash
	}
	last := found[len(found)-1]
	if len(found) > 1 && u.ID == 0 {
		return nil, ambiguousError(u, "TABLES", len(found), last.Dropped)
	}
	p := &route.Part{Affected: last.Dropped, Super: last.Stable != nil}
	switch {
	case p.Super && u.As != "":
		return nil, errUndropStableAs
	case p.Super && !u.Purge && v.Stable(u.Object.Name) == nil && v.NamesInUse(last.Stable) > maxDisplaced:
		return nil, errNamesInUse
	case p.Super || u.ID == 0:
	case u.As != "":
		return batchPart(ctx, v, u, r.After)
	default:
		_, err = v.Write(ctx, op.Statement{ID: r.ID, Op: untrashOp(u, op.Numbered{})})
	}
	return p, err
}

var droppedColumns = []sql.Column{
	varchar("name", catalog.MaxNameBytes), varchar("type", 12), column("id", sql.TypeBigInt),
	column("drop_time", sql.TypeTimestamp), column("kept_until", sql.TypeTimestamp),
}

func droppedRow(name, kind string, g meta.Grace) []sql.Value {
	return []sql.Value{text(name), text(kind), integer(g.Dropped), timestampValue(g.Dropped), timestampValue(g.Until)}
}

func (e *Engine) showDroppedDatabases() *Result {
	list := route.NewPart(droppedColumns...)
	for _, t := range e.cluster.View().Trash {
		list.AddRow(droppedRow(t.Name, "database", t.Grace)...)
	}
	return resultOf(list)
}

// showDroppedTables lists the trash of a database by name.
func (e *Engine) showDroppedTables(ctx context.Context, s access.Session, q *sql.Show) (*Result, error) {
	db, err := e.router.Database(ctx, cmp.Or(q.Database, s.Database))
	if err != nil {
		return nil, err
	}
	all := route.NewPart(droppedColumns...)
	responses, err := e.fetchParts(ctx, &route.Request{Database: db.Name, Text: q.String(), Parsed: q, Time: sql.TimeContext{Zone: s.Zone}}, db.Groups)
	if err != nil {
		return nil, err
	}
	for g, p := range responses {
		if len(p.Columns) != len(droppedColumns) {
			return nil, route.ErrBadResponse
		}
		for _, row := range p.AllRows() {
			if route.ShardOf(row[0].Text, db.Groups) == db.Groups[g] { // every group has the super tables
				all.AddRow(row...)
			}
		}
	}
	sortPart(all, []sortKey{{}})
	return resultOf(all), nil
}

// droppedPart lists the trash of one group.
func droppedPart(v *vnode.Vnode) *route.Part {
	list := route.NewPart(droppedColumns...)
	for _, t := range v.Trashed() {
		kind := "table"
		if t.Stable != nil {
			kind = "super table"
		}
		list.AddRow(droppedRow(t.Name, kind, meta.Grace(t.Grace))...)
	}
	return list
}

// Purge permanently removes a database or table from the trash, like PURGE but without a session.
func (e *Engine) Purge(ctx context.Context, d sql.Dropped) error {
	ctx, cancel := context.WithTimeout(ctx, e.config.MaxWait)
	defer cancel()
	return e.untrash(ctx, access.Session{}, sql.UndropOrPurge{Dropped: d, Purge: true})
}
