package query

import (
	"cmp"
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file answers SHOW DROPPED, which lists the trash with the ids that UNDROP and PURGE accept
// (trash.go). It keeps no state. Dropped databases come from this host's copy of the metadata, and
// dropped tables from the leader of each vgroup (droppedPart).

var droppedColumns = []sql.Column{
	varchar("name", catalog.MaxNameBytes), varchar("type", 12), column("id", sql.TypeBigInt),
	column("drop_time", sql.TypeTimestamp), column("kept_until", sql.TypeTimestamp),
}

func droppedRow(name, kind string, g meta.Grace) []sql.Value {
	return []sql.Value{text(name), text(kind), integer(g.Dropped), timestampValue(g.Dropped), timestampValue(g.Until)}
}

func (e *Engine) showDroppedDatabases(context.Context, Call, *sql.Show) (*Result, error) {
	list := route.NewPart(droppedColumns...)
	for _, t := range e.cluster.View().Trash {
		list.AddRow(droppedRow(t.Name, "database", t.Grace)...)
	}
	return ResultOf(list), nil
}

// showDroppedTables lists the trash of a database, sorted by name.
func (e *Engine) showDroppedTables(ctx context.Context, c Call, q *sql.Show) (*Result, error) {
	db, err := e.router.Database(ctx, cmp.Or(q.Database, c.Session.Database))
	if err != nil {
		return nil, err
	}
	all := route.NewPart(droppedColumns...)
	responses, err := e.FetchParts(ctx, &route.Request{Database: db.Name, Text: q.String(), Parsed: q, Time: sql.TimeContext{Zone: c.Session.Zone}}, db.Groups)
	if err != nil {
		return nil, err
	}
	for g, p := range responses {
		if len(p.Columns) != len(droppedColumns) {
			return nil, route.ErrBadResponse
		}
		for _, row := range p.AllRows() {
			// Every vgroup lists a dropped super table. Keep only the row of the one that it hashes to.
			if route.ShardOf(row[0].Text, db.Groups) == db.Groups[g] {
				all.AddRow(row...)
			}
		}
	}
	err = SortByName(ctx, all)
	return ResultOf(all), err
}

// droppedPart lists the trash of one vgroup.
func droppedPart(ctx context.Context, v *vnode.Vnode, _ *route.Request, _ *sql.Show) (*route.Part, error) {
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	list := route.NewPart(droppedColumns...)
	for _, t := range v.Trashed() {
		kind := "table"
		if t.Stable != nil {
			kind = "super table"
		}
		list.AddRow(droppedRow(t.Name, kind, meta.Grace(t.Grace))...)
	}
	return list, nil
}
