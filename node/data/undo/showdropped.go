package undo

import (
	"cmp"
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file answers SHOW DROPPED, which lists the trash with the ids that UNDROP and PURGE accept
// (trash.go). It keeps no state. Dropped databases come from this host's copy of the metadata, and
// dropped tables from the leader of each vgroup (droppedPart).

var droppedColumns = []col.Column{
	varchar("name", catalog.MaxNameBytes), varchar("type", 12), column("id", col.TypeBigInt),
	column("drop_time", col.TypeTimestamp), column("kept_until", col.TypeTimestamp),
}

func droppedRow(name, kind string, g meta.Grace) []col.Value {
	return []col.Value{text(name), text(kind), integer(g.Dropped), timestampValue(g.Dropped), timestampValue(g.Until)}
}

func (svc *Service) showDroppedDatabases(context.Context, query.Call, *sql.Show) (*query.Result, error) {
	list := route.NewPart(droppedColumns...)
	for _, t := range svc.Host.View().Trash {
		list.AddRow(droppedRow(t.Name, "database", t.Grace)...)
	}
	return query.ResultOf(list), nil
}

// showDroppedTables lists the trash of a database, sorted by name.
func (svc *Service) showDroppedTables(ctx context.Context, c query.Call, q *sql.Show) (*query.Result, error) {
	db, err := svc.Router.Database(ctx, cmp.Or(q.Database, c.Session.Database))
	if err != nil {
		return nil, err
	}
	all, err := svc.listDropped(ctx, db)
	if err != nil {
		return nil, err
	}
	return query.ResultOf(all), nil
}

// listDropped returns the dropped tables of db as rows of droppedColumns, sorted by name.
func (svc *Service) listDropped(ctx context.Context, db meta.Database) (*route.Part, error) {
	q := &sql.Show{Kind: sql.ShowDroppedTables, Database: db.Name}
	request := &route.Request{Database: db.Name, Text: q.String(), Parsed: q, Time: sql.TimeContext{Zone: time.UTC}}
	responses, err := svc.Engine.FetchParts(ctx, request, db.Groups)
	if err != nil {
		return nil, err
	}

	all := route.NewPart(droppedColumns...)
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
	return all, query.SortByName(ctx, all)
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

// text returns a VARCHAR value.
func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func integer(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }

func timestampValue(ts int64) col.Value { return col.Value{Type: col.TypeTimestamp, Int: ts} }

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}

func column(name string, t col.Type) col.Column {
	return col.Column{Name: name, Type: t, Length: t.Width()}
}
