package ingest

import (
	"cmp"
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file has the retry loop of a write (run), and the lookups for each table in it (resolve). An
// SQL INSERT (sql.go) and rows from other protocols (typed.go) both use them.
//
// To save requests to leaders, a write uses this host's copies of the schemas and of the list of
// vgroups. An ALTER or a split can make those stale. For example, an INSERT names tables a and b in
// different vgroups, and b has just been altered. The rows of a are stored, but the leader of b
// rejects its rows. run then fetches the schema of b, parses the input again, and sends only b.
//
// Invariant: a retry never resends a table that is already stored. If the write fails in the end, a
// PartialError lists those tables.
//
// All state is in an insertion (insertion.go), named work here. The calling goroutine owns it.

// InsertCost returns the bytes at which a write of the given length is admitted. That is enough for most
// writes: "1," grows fourfold when it is parsed, and the block, the log entry and its message are three more copies.
func InsertCost(textBytes int) int64 { return memory.InitialShareBytes/2 + 16*int64(textBytes) }

// run performs a write that was admitted at InsertCost(textBytes), and returns the number of rows stored.
// Each attempt has these steps:
//
//  1. read parses the input into one batch for each vgroup, using schemas that may be stale. It
//     must yield the same tables in the same order in every attempt.
//  2. writeAll sends the batches to their leaders. If all succeed, the write is complete.
//  3. If a stale schema explains the failure, refreshSchemas replaces it and clears the error.
//  4. If a vgroup was split or dropped and newer metadata exists, the error is cleared too.
//
// An error that remains is returned. Otherwise run tries again, up to route.MaxAttempts in total.
func (w *Writer) run(ctx context.Context, s access.Session, textBytes int, read func(*insertion) error) (_ int64, err error) {
	allowance := w.Allowance(s, InsertCost(textBytes))
	defer allowance.Release()
	work := w.inserts.get()
	work.memory = alloc.From(ctx, allowance)
	work.future = w.FutureLimit(s)

	defer func() {
		if err != nil {
			err = work.partialError(err)
		}
	}()
	defer alloc.Recover(&err)

	for tries := 1; ; tries++ {
		view := w.cluster.View()
		work.rows.Memory = work.memory.Fork(ctx)
		err := read(work)
		if err == nil {
			w.markImport(ctx, s, work)
			err = w.writeAll(ctx, work)
			w.recordStored(s, work)
		}
		if err == nil {
			affected := work.storedRows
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
			return 0, err
		}
	}
}

// Allowance returns the budget of a write of s that a gate has admitted at the given bytes.
func (w *Writer) Allowance(s access.Session, admitted int64) memory.Allowance {
	return w.memory.Allow(s.Account(), admitted)
}

// locate checks the session's rights, and returns the database of a table. request describes the write in a
// permission error.
func (w *Writer) locate(
	ctx context.Context, s access.Session, request fmt.Stringer, target *sql.Target, work *insertion,
) (*destination, error) {
	if dest := work.destination(cmp.Or(target.Table.Database, s.Database)); dest != nil && dest.allowed {
		return dest, nil
	}
	return w.authorize(ctx, s, request, target, work)
}

// resolve prepares the nth table of a write, before the caller parses its rows. It returns the table's
// database and vgroup, and stores the table's schema and handle in work.tableRefs[n].
//
// A retry keeps a schema that a leader has supplied during this write, either for this table
// (ref.fetched) or for another table that had the same stale schema (ref.borrowed).
func (w *Writer) resolve(
	ctx context.Context, s access.Session, request fmt.Stringer, target *sql.Target, work *insertion, n int,
) (*destination, *vgroupRoute, error) {
	if n == len(work.tableRefs) {
		work.tableRefs = alloc.Grow(work.memory, work.tableRefs, 1)[:n+1]
		work.tableRefs[n].target.TableName = target.Table
		if target.Using != nil {
			work.tableRefs[n].target.superTable = target.Using.Table.Name
		}
	}

	ref := &work.tableRefs[n]
	dest, err := w.locate(ctx, s, request, target, work)
	if err != nil {
		return nil, nil, err
	}
	vgroup := w.routeOf(work, dest, meta.ShardKeyOf(target.Table.Name))
	ref.group = vgroup.group

	if !ref.fetched && !ref.borrowed && !ref.stored {
		if local := vgroup.localSchema(ref); local != nil {
			ref.schema = route.SchemaOf(local, false)
		} else {
			ref.schema, err = w.remoteSchema(ctx, work, &dest.db, vgroup, ref.target)
		}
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
	precision  col.Precision
	newest     int64 // the largest timestamp that maxFutureTime allows
	allowed    bool  // the session may write to all its tables
	firstRoute int   // index of its first entry in insertion.routes
}

// vgroupRoute caches the local replica and the batch of one vgroup. It is zero until first used.
type vgroupRoute struct {
	group   id.Group
	replica *vnode.Vnode   // nil if this host has no replica
	finder  catalog.Finder // of replica
	batch   int            // index in insertion.batches, or noBatch
}

const noBatch = -1

// destination returns the database with the given name, or nil if this attempt has not resolved it.
func (i *insertion) destination(name string) *destination {
	for n := range i.destinations {
		if i.destinations[n].db.Name == name {
			return &i.destinations[n]
		}
	}
	return nil
}

// authorize checks that the session may write to the target table, and
// returns the table's database. The pointer is valid until the next call.
func (w *Writer) authorize(
	ctx context.Context, s access.Session, request fmt.Stringer, target *sql.Target, work *insertion,
) (*destination, error) {
	work.needs[0] = target.Permission()
	if err := w.access.Allow(ctx, s, request, work.needs[:]...); err != nil {
		return nil, err
	}
	name := s.DatabaseOf(target.Table)
	if dest := work.destination(name); dest != nil {
		return dest, nil
	}
	db, err := w.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}
	work.destinations = append(work.destinations, destination{
		db, db.Options.TimeUnit(), work.future.Newest(db.Options.TimeUnit()), w.access.AllowsAllTables(s, name), len(work.routes),
	})
	work.routes = append(work.routes, make([]vgroupRoute, len(db.Groups))...)
	return &work.destinations[len(work.destinations)-1], nil
}

// routeOf returns the route to the vgroup of a table.
func (w *Writer) routeOf(work *insertion, dest *destination, table meta.ShardKey) *vgroupRoute {
	shard := table.Shard(len(dest.db.Groups))
	r := &work.routes[dest.firstRoute+shard]
	if r.group == 0 {
		*r = vgroupRoute{group: dest.db.Groups[shard], batch: noBatch}
		if v, ok := w.cluster.Vnode(r.group); ok {
			r.replica, r.finder = v, v.Finder()
		}
	}
	return r
}
