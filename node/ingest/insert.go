package ingest

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file runs INSERT. The coordinator parses the rows into one batch for each vgroup, and writes
// the batches in parallel. An INSERT is not atomic across vgroups: a retry skips the tables that
// are already stored, and a failure reports them in a PartialError. The state of the statement is
// an insertion (insertion.go).

// Insert runs an INSERT. It parses all rows before it writes any, then sends each vgroup its
// batch. The locally known schema of a table may be stale. If the rows do not match it, or a
// leader rejects them because of it, insert fetches the schema from the leader and parses the
// statement again.
func (w *Writer) Insert(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext) (int64, error) {
	var reserve tableReserve
	defer reserve.release()
	work := w.inserts.get()
	for tries := 1; ; tries++ {
		view := w.cluster.View()
		err := w.readAll(ctx, s, q, m, work, &reserve)
		if err == nil {
			err = w.writeAll(ctx, work)
		}
		if err == nil {
			affected := work.stored
			w.inserts.put(work)
			return affected, nil
		}
		if work = work.forRetry(); tries < route.MaxAttempts && !route.IsSuperseded(err) {
			err = w.refreshSchemas(ctx, s, work, err)
		}
		if tries < route.MaxAttempts && w.router.ShouldReroute(ctx, view, err) {
			work.resetSchemas()
			err = nil
		}
		if err != nil || tries == route.MaxAttempts {
			return 0, work.partialError(err)
		}
		parsed, err := sql.Parse(q.String())
		if err != nil {
			return 0, err
		}
		q, _ = parsed.(*sql.Insert)
	}
}

// readAll parses the rows of all tables in the statement.
func (w *Writer) readAll(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion, reserve *tableReserve) error {
	for n := 0; q.Next(); n++ {
		if n == len(work.tableRefs) {
			work.tableRefs = append(work.tableRefs, tableRef{target: *q.Target()})
		}
		if err := w.readTable(ctx, s, q, m, work, n); err != nil {
			return err
		}
		if err := reserve.cover(ctx, w.memory, s, work, len(q.String())); err != nil {
			return err
		}
	}
	return q.Err()
}

// readTable parses the rows of the statement's current table, which has index n.
func (w *Writer) readTable(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion, n int) error {
	p, target := &work.tableRefs[n], q.Target()
	to, err := w.destinationOf(ctx, s, q, work)
	if err != nil {
		return err
	}
	r := w.routeOf(work, to, target.Table.Name)
	if p.group = r.group; !p.fetched && !p.shared && !p.stored {
		p.schema, err = w.targetSchema(ctx, &to.db, r, target)
		if err == nil && work.refreshed != nil { // another table's schema was stale, so this one may be too
			err = w.replaceSchema(ctx, s, work, p, notStale)
		}
		if err != nil {
			return err
		}
	}
	p.stale = rowMismatch // cleared once the rows are parsed
	t := vnode.TableRows{Table: target.Table.Name, SchemaHash: p.schema.Hash}
	if t.Rows, t.From, err = q.Read(p.schema.Columns, m, to.precision, &work.rows); err != nil {
		return err
	}
	t.To = t.Rows.Len()
	if u := target.Using; u != nil {
		if u.Table.Database != "" && u.Table.Database != to.db.Name {
			return &sql.Error{Code: sql.CodeInvalid, Text: "Invalid parameters: " + u.Table.String() + " is not in the same database as " + target.Table.String()}
		}
		first := len(work.tags)
		if work.tags, err = m.AppendTagValues(work.tags, u, p.schema.Tags, to.precision); err != nil {
			return err
		}
		t.Using = work.using(u.Table.Name, first)
	}
	if p.stale = notStale; !p.stored {
		work.add(r, t, n)
	}
	return nil
}

// destination is a database that an INSERT writes to. It is resolved once per attempt, so
// that a table named twice goes to one vgroup even during a split.
type destination struct {
	db        mnode.Database
	precision sql.Precision
	allowed   bool // the session may write to all its tables
	routes    int  // index of its first entry in insertion.routes
}

// vgroupRoute caches the local replica and the batch of one vgroup. It is zero until first used.
type vgroupRoute struct {
	group   id.Group
	replica *vnode.Vnode // nil if this host has no replica
	batch   int          // index in insertion.batches, or noBatch
}

const noBatch = -1

// destinationOf checks that the session may write to the statement's current table, and
// returns the table's database. The pointer is valid until the next call.
func (w *Writer) destinationOf(ctx context.Context, s access.Session, q *sql.Insert, work *insertion) (*destination, error) {
	name := s.DatabaseOf(q.Target().Table)
	var to *destination
	for i := range work.destinations {
		if work.destinations[i].db.Name == name {
			to = &work.destinations[i]
		}
	}
	if to == nil || !to.allowed {
		work.needs[0] = q.Target().Permission()
		if err := w.access.Allow(ctx, s, q, work.needs[:]...); err != nil {
			return nil, err
		}
	}
	if to != nil {
		return to, nil
	}
	db, err := w.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}
	work.destinations = append(work.destinations, destination{db, db.Options.TimeUnit(), w.access.AllowsAllTables(s, name), len(work.routes)})
	work.routes = append(work.routes, make([]vgroupRoute, len(db.Groups))...)
	return &work.destinations[len(work.destinations)-1], nil
}

// routeOf returns the route to the vgroup that ShardOf selects for the table.
func (w *Writer) routeOf(work *insertion, to *destination, table string) *vgroupRoute {
	shard := mnode.Shard(table, len(to.db.Groups))
	r := &work.routes[to.routes+shard]
	if r.group == 0 {
		*r = vgroupRoute{group: to.db.Groups[shard], batch: noBatch}
		if v, ok := w.cluster.Vnode(r.group); ok {
			r.replica = v
		}
	}
	return r
}
