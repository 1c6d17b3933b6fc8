package ingest

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file has the steps that SQL and typed rows share: it authorizes each table, finds its vgroup
// and schema, and retries the write if either was stale. A write is not atomic across vgroups: a
// retry skips the tables that are already stored, and a failure reports them in a PartialError. The
// state of a write is an insertion, which belongs to the calling goroutine.

// run performs a write and returns the number of rows stored. Each attempt has these steps:
//
//  1. read parses the input into one batch for each vgroup, using schemas that may be stale. It
//     must yield the same tables in the same order in every attempt.
//  2. writeAll sends the batches to their leaders. If all succeed, the write is complete.
//  3. If a stale schema explains the failure, refreshSchemas replaces it and clears the error.
//  4. If a vgroup was split or dropped and newer metadata exists, the error is cleared too.
//
// An error that remains is returned. Otherwise run tries again, up to route.MaxAttempts in total.
func (w *Writer) run(ctx context.Context, s access.Session, read func(*insertion) error) (int64, error) {
	work := w.inserts.get()
	for tries := 1; ; tries++ {
		view := w.cluster.View()
		err := read(work)
		if err == nil {
			err = w.writeAll(ctx, work)
		}
		if err == nil {
			affected := work.stored
			w.inserts.put(work)
			return affected, nil
		}
		work = work.forRetry()
		if tries < route.MaxAttempts && !route.IsSuperseded(err) {
			err = w.refreshSchemas(ctx, s, work, err)
		}
		if tries < route.MaxAttempts && w.router.ShouldReroute(ctx, view, err) {
			work.resetSchemas()
			err = nil
		}
		if err != nil || tries == route.MaxAttempts {
			return 0, work.partialError(err)
		}
	}
}

// resolve authorizes the nth table of a write, finds its database and vgroup, and stores its schema
// in work.tableRefs[n]. On a retry it keeps a schema that came from a leader during this statement.
// request describes the write in a permission error.
func (w *Writer) resolve(ctx context.Context, s access.Session, request fmt.Stringer, target *sql.Target, work *insertion, n int) (*destination, *vgroupRoute, error) {
	if n == len(work.tableRefs) {
		work.tableRefs = append(work.tableRefs, tableRef{target: *target})
	}
	ref := &work.tableRefs[n]
	dest, err := w.destinationOf(ctx, s, request, target, work)
	if err != nil {
		return nil, nil, err
	}
	vgroup := w.routeOf(work, dest, target.Table.Name)
	ref.group = vgroup.group
	if !ref.fetched && !ref.borrowed && !ref.stored {
		ref.schema, err = w.targetSchema(ctx, &dest.db, vgroup, target)
		if err == nil && work.refreshed != nil { // another table's schema was stale, so this one may be too
			err = w.replaceSchema(ctx, s, work, ref, notStale)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	// If the caller now fails to read the rows, this mark makes run check the schema with the leader.
	ref.stale = rowMismatch // cleared by insertion.add
	return dest, vgroup, nil
}

// destination is a database that receives rows. It is resolved once per attempt, so
// that a table named twice goes to one vgroup even during a split.
type destination struct {
	db         meta.Database
	precision  sql.Precision
	allowed    bool // the session may write to all its tables
	firstRoute int  // index of its first entry in insertion.routes
}

// vgroupRoute caches the local replica and the batch of one vgroup. It is zero until first used.
type vgroupRoute struct {
	group   id.Group
	replica *vnode.Vnode // nil if this host has no replica
	batch   int          // index in insertion.batches, or noBatch
}

const noBatch = -1

// destinationOf checks that the session may write to the target table, and
// returns the table's database. The pointer is valid until the next call.
func (w *Writer) destinationOf(ctx context.Context, s access.Session, request fmt.Stringer, target *sql.Target, work *insertion) (*destination, error) {
	name := s.DatabaseOf(target.Table)
	var dest *destination
	for i := range work.destinations {
		if work.destinations[i].db.Name == name {
			dest = &work.destinations[i]
		}
	}
	if dest == nil || !dest.allowed {
		work.needs[0] = target.Permission()
		if err := w.access.Allow(ctx, s, request, work.needs[:]...); err != nil {
			return nil, err
		}
	}
	if dest != nil {
		return dest, nil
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
func (w *Writer) routeOf(work *insertion, dest *destination, table string) *vgroupRoute {
	shard := meta.Shard(table, len(dest.db.Groups))
	r := &work.routes[dest.firstRoute+shard]
	if r.group == 0 {
		*r = vgroupRoute{group: dest.db.Groups[shard], batch: noBatch}
		if v, ok := w.cluster.Vnode(r.group); ok {
			r.replica = v
		}
	}
	return r
}
