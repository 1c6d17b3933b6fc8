package query

import (
	"context"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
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

// insert runs an INSERT. It parses all rows before it writes any, then sends each vgroup its
// batch. The locally known schema of a table may be stale. If the rows do not match it, or a
// leader rejects them because of it, insert fetches the schema from the leader and parses the
// statement again.
func (e *Engine) insert(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext) (*Result, error) {
	var reserve tableReserve
	defer reserve.release()
	work := e.inserts.get()
	for tries := 1; ; tries++ {
		view := e.cluster.View()
		err := e.readAll(ctx, s, q, m, work, &reserve)
		if err == nil {
			err = e.writeAll(ctx, work)
		}
		if err == nil {
			affected := work.stored
			e.inserts.put(work)
			return &Result{Affected: affected}, nil
		}
		if work = work.forRetry(); tries < maxAttempts && !route.IsSuperseded(err) {
			err = e.refreshSchemas(ctx, s, work, err)
		}
		if tries < maxAttempts && e.router.ShouldReroute(ctx, view, err) {
			work.resetSchemas()
			err = nil
		}
		if err != nil || tries == maxAttempts {
			return nil, work.partialError(err)
		}
		parsed, err := sql.Parse(q.String())
		if err != nil {
			return nil, err
		}
		q, _ = parsed.(*sql.Insert)
	}
}

// maxAttempts bounds the attempts of a statement whose tables are altered concurrently.
const maxAttempts = 8

// readAll parses the rows of all tables in the statement.
func (e *Engine) readAll(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion, reserve *tableReserve) error {
	for n := 0; q.Next(); n++ {
		if n == len(work.tableRefs) {
			work.tableRefs = append(work.tableRefs, tableRef{target: *q.Target()})
		}
		if err := e.readTable(ctx, s, q, m, work, n); err != nil {
			return err
		}
		if err := reserve.cover(ctx, e, s, work, len(q.String())); err != nil {
			return err
		}
	}
	return q.Err()
}

// readTable parses the rows of the statement's current table, which has index n.
func (e *Engine) readTable(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion, n int) error {
	p, target := &work.tableRefs[n], q.Target()
	to, err := e.destinationOf(ctx, s, q, work)
	if err != nil {
		return err
	}
	r := e.routeOf(work, to, target.Table.Name)
	if p.group = r.group; !p.fetched && !p.shared && !p.stored {
		p.schema, err = e.targetSchema(ctx, &to.db, r, target)
		if err == nil && work.refreshed != nil { // another table's schema was stale, so this one may be too
			err = e.replaceSchema(ctx, s, work, p, notStale)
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

// write stores one vgroup's batch, locally if this host is the leader and otherwise by
// forwarding it. It retries under the same id until the outcome is known or ctx is done.
func (e *Engine) write(ctx context.Context, b *batch) (int64, error) {
	stmtID := e.router.AllocateIDs(1)
	var first error
	if v, ok := e.cluster.Vnode(b.group); ok {
		var result vnode.Result
		result, first = v.Write(ctx, vnode.Statement{ID: stmtID, Op: vnode.Insert{Tables: b.tables}})
		if first == nil || !route.Forwardable(first) {
			return result.Rows, first
		}
	}
	p, err := e.router.Forward(ctx, b.group, MethodInsert, encodeInsert(stmtID, b), first)
	if err != nil {
		return 0, err
	}
	return p.Affected, nil
}

// writeAll stores all batches. If every failure is due to a stale schema or route, it marks
// the tables of the failed batches as leaderRejected, so that refreshSchemas fetches their schemas.
func (e *Engine) writeAll(ctx context.Context, work *insertion) error {
	if len(work.batches) == 1 {
		b := &work.batches[0]
		b.stored, b.err = e.write(ctx, b)
	} else {
		route.FanOut(len(work.batches), func(i int) {
			b := &work.batches[i]
			b.stored, b.err = e.write(ctx, b)
		})
	}
	retryable := true
	for i := range work.batches {
		err := work.batches[i].err
		retryable = retryable && (err == nil || isStaleError(err))
	}
	var first error
	for i := range work.batches {
		b := &work.batches[i]
		first = route.MoreSevere(first, b.err)
		for _, n := range b.refIndexes {
			work.tableRefs[n].stored = b.err == nil
			if b.err != nil && retryable {
				work.tableRefs[n].stale = leaderRejected
			}
		}
		work.stored += b.stored
	}
	return first
}

// PartialError reports that an INSERT was stored in only some of its vgroups.
type PartialError struct {
	Tables []string // tables whose rows were stored
	Rows   int64
	Err    error // error for the other tables
}

// maxListedTables bounds the number of tables listed in the error text.
const maxListedTables = 20

func (p *PartialError) Error() string { return p.Err.Error() + "; " + p.Stored() }

// Stored describes the stored rows. Every error text sent to a client includes it.
func (p *PartialError) Stored() string {
	names, more := p.Tables, ""
	if len(names) > maxListedTables {
		names, more = names[:maxListedTables], fmt.Sprintf(" and %d more", len(p.Tables)-maxListedTables)
	}
	return fmt.Sprintf("%d rows of this statement were stored, in %s%s", p.Rows, strings.Join(names, ", "), more)
}

func (p *PartialError) Unwrap() error { return p.Err }

// handleInsert stores forwarded rows on this host, which must lead their group.
func (e *Engine) handleInsert(ctx context.Context, g id.Group, body []byte) (*route.Part, error) {
	stmtID, b, err := decodeInsert(body)
	if err != nil {
		return nil, err
	}
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	result, err := v.Write(ctx, vnode.Statement{ID: stmtID, Op: vnode.Insert{Tables: b.tables}})
	if err != nil {
		return nil, err
	}
	return &route.Part{Affected: result.Rows}, nil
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
func (e *Engine) destinationOf(ctx context.Context, s access.Session, q *sql.Insert, work *insertion) (*destination, error) {
	name := s.DatabaseOf(q.Target().Table)
	var to *destination
	for i := range work.destinations {
		if work.destinations[i].db.Name == name {
			to = &work.destinations[i]
		}
	}
	if to == nil || !to.allowed {
		work.needs[0] = q.Target().Permission()
		if err := e.access.Allow(ctx, s, q, work.needs[:]...); err != nil {
			return nil, err
		}
	}
	if to != nil {
		return to, nil
	}
	db, err := e.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}
	work.destinations = append(work.destinations, destination{db, db.Options.TimeUnit(), e.access.AllowsAllTables(s, name), len(work.routes)})
	work.routes = append(work.routes, make([]vgroupRoute, len(db.Groups))...)
	return &work.destinations[len(work.destinations)-1], nil
}

// routeOf returns the route to the vgroup that ShardOf selects for the table.
func (e *Engine) routeOf(work *insertion, to *destination, table string) *vgroupRoute {
	shard := mnode.Shard(table, len(to.db.Groups))
	r := &work.routes[to.routes+shard]
	if r.group == 0 {
		*r = vgroupRoute{group: to.db.Groups[shard], batch: noBatch}
		if v, ok := e.cluster.Vnode(r.group); ok {
			r.replica = v
		}
	}
	return r
}
