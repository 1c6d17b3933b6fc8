package ingest

import (
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines insertion, the state of one INSERT across its attempts, and the pool that lets
// a statement run without allocating for each table.
//
// Writer.run repeats these steps, because the schemas and vgroups that it uses may be stale:
//
//  1. It parses the input. add puts each table that is not stored yet into its vgroup's batch.
//  2. writeAll sends the batches to their leaders. If all succeed, the INSERT is complete.
//  3. forRetry keeps the progress. refreshSchemas replaces stale schemas, or resetSchemas discards
//     the fetched ones if the vgroups have changed.
//  4. If neither applies, or no attempt is left, partialError reports the tables that were stored.
//
// An insertion belongs to the goroutine that runs the statement. During writeAll, each batch
// belongs to the goroutine that writes it. Only a successful attempt returns its insertion to the
// pool (see forRetry).

// insertion holds the state and buffers of one INSERT. It is pooled.
//
// Each table that must be resolved has a tableRef, each database a destination, and each vgroup
// of those databases a route. A route that receives rows gets a batch. Only tableRefs, storedRows and
// the schemas carry over to the next attempt.
type insertion struct {
	rows         sql.Batches // the parsed values, to which the batches point
	usingBuffers             // provides clauses and tags
	batches      []batch
	tableRefs    []tableRef        // in statement order
	destinations []destination     // resolved in the current attempt
	routes       []vgroupRoute     // of all destinations
	storedRows   int64             // in all attempts so far
	future       FutureLimit       // the same in all attempts, so that all discard the same rows
	hasFuture    bool              // this attempt has rows beyond it
	isRetry      bool              // an earlier attempt has failed
	needs        [1]sql.Permission // permission needed for the current table
	// refreshed maps stale schemas to the replacements fetched from leaders during this statement.
	// It is nil until a schema has been fetched.
	refreshed map[schemaVersion]route.Schema
	fetched   map[schemaVersion]route.Schema // see keepSchema
	// memory pays for what carries over. rows.Memory pays for the buffers of the current attempt.
	memory *alloc.Allocator
}

// keepSchema returns the statement's only copy of a schema that was fetched from the leader of g.
func (i *insertion) keepSchema(g id.Group, s route.Schema) route.Schema {
	key := schemaVersion{g, s.Hash}
	if kept, ok := i.fetched[key]; ok {
		return kept
	}
	if i.fetched == nil {
		i.fetched = map[schemaVersion]route.Schema{}
	}
	i.memory.Charge(s.Bytes())
	alloc.Put(i.memory, i.fetched, key, s)
	return s
}

// schemaVersion identifies a cached schema version in one vgroup. All child tables of a super table
// in that vgroup share it.
type schemaVersion struct {
	group id.Group
	hash  catalog.SchemaHash
}

// usingBuffers holds the buffers for the USING clauses of a statement. Such a clause gives the
// super table and the tag values with which a missing child table is created.
type usingBuffers struct {
	clauses []op.Using
	tags    []col.Value
}

// reserve allocates space for a clause with the given number of tags, and returns the index of its first tag.
func (u *usingBuffers) reserve(a *alloc.Allocator, tags int) (first int) {
	u.clauses, u.tags = withCapacity(a, u.clauses, 1), withCapacity(a, u.tags, tags)
	return len(u.tags)
}

// withCapacity returns s if it has capacity for n more elements, and otherwise a larger, empty slice. Earlier
// tables point into s, so a copy would not free it.
func withCapacity[T any](a *alloc.Allocator, s []T, n int) []T {
	if n <= cap(s)-len(s) {
		return s
	}
	return alloc.Make[T](a, n+cap(s)*5/4)[:0]
}

// using appends and returns a clause with the tag values u.tags[first:].
func (u *usingBuffers) using(stable string, first int) *op.Using {
	u.clauses = append(u.clauses, op.Using{Stable: stable, Tags: slices.Clip(u.tags[first:])})
	return &u.clauses[len(u.clauses)-1]
}

// batch is the rows of one INSERT for one vgroup.
type batch struct {
	id         op.StatementID // zero unless it is derived from a RequestKey
	group      id.Group
	tables     []op.TableRows
	refIndexes []int // indexes of the tables in insertion.tableRefs

	// The result of the write.
	storedRows int64
	changed    rpc.Changed
	err        error
}

// tableRef is one occurrence of a table in an INSERT. Its schema normally comes from this host's
// replica or cache. If an attempt fails, stale marks the schemas that may be the cause. fetched and
// borrowed mark their replacements, which the next attempt must keep.
type tableRef struct {
	target   tableTarget
	handle   *catalog.Table // in this host's replica, or nil
	schema   route.Schema   // schema used to parse the values
	fetched  bool           // schema was fetched from the leader during this statement
	group    id.Group
	borrowed bool // schema was fetched for another table with the same stale schema
	stale    staleReason
	stored   bool // its rows are stored, so a retry skips them
}

// tableTarget is the part of an sql.Target that determines its schema. The rest may be much larger.
type tableTarget struct {
	sql.TableName
	superTable string // of the USING clause, if any
}

// staleReason explains why the schema of a tableRef may be out of date.
type staleReason uint8

const (
	notStale       staleReason = iota
	rowMismatch                // the rows do not match the schema; the statement itself may be wrong
	leaderRejected             // the leader rejected rows that were encoded with the schema
)

type insertionPool struct{ p sync.Pool }

func (p *insertionPool) get() *insertion {
	if i, ok := p.p.Get().(*insertion); ok {
		return i
	}
	return &insertion{}
}

// maxPooledTables is the number of tables above which an insertion is not pooled.
const maxPooledTables = 1 << 14

func (p *insertionPool) put(i *insertion) {
	if len(i.tableRefs) > maxPooledTables {
		return
	}
	for n := range i.batches {
		b := &i.batches[n]
		*b = batch{tables: resetSlice(b.tables), refIndexes: b.refIndexes[:0]}
	}
	i.rows.Reset()
	*i = insertion{
		rows: i.rows, usingBuffers: usingBuffers{resetSlice(i.clauses), resetSlice(i.tags)}, batches: i.batches[:0],
		tableRefs: resetSlice(i.tableRefs), destinations: resetSlice(i.destinations), routes: resetSlice(i.routes),
	}
	p.p.Put(i)
}

// resetSlice clears list, so that it retains no references, and returns it with length zero.
func resetSlice[T any](list []T) []T {
	clear(list)
	return list[:0]
}

// add records that the rows of the nth table match its schema. It puts them into the batch of its
// route, unless an earlier attempt has stored them.
func (i *insertion) add(r *vgroupRoute, t op.TableRows, n int) {
	p := &i.tableRefs[n]
	p.stale = notStale
	if p.stored {
		return
	}
	t.Handle = p.handle
	b := i.appendToBatch(r, &t)
	b.refIndexes = alloc.Append(i.rows.Memory, b.refIndexes, n)
}

// appendToBatch appends t to the batch of a route, and returns that batch.
func (i *insertion) appendToBatch(r *vgroupRoute, t *op.TableRows) *batch {
	if r.batch == noBatch {
		r.batch = len(i.batches)
		i.batches = slices.Grow(i.batches, 1)[:r.batch+1] // reuses the buffers of a pooled batch
		i.batches[r.batch].group = r.group
	}
	b := &i.batches[r.batch]
	if len(b.tables) == 0 || b.tables[len(b.tables)-1].Rows != t.Rows {
		i.rows.Memory.Charge(alloc.Size[col.Values](len(t.Rows.Columns))) // the leader copies the columns of each run
	}
	b.tables = alloc.Append(i.rows.Memory, b.tables, *t)
	return b
}

// forRetry returns an insertion for a retry, with the schemas and progress of i. It has new
// buffers, because after an error another goroutine may still be reading the rows.
func (i *insertion) forRetry() *insertion {
	i.rows.Memory.Release()
	return &insertion{
		isRetry:    true,
		future:     i.future,
		tableRefs:  i.tableRefs,
		storedRows: i.storedRows,
		refreshed:  i.refreshed,
		fetched:    i.fetched,
		memory:     i.memory,
	}
}

// resetSchemas discards the schemas that were fetched from superseded vgroups.
func (i *insertion) resetSchemas() {
	i.refreshed = nil
	for n := range i.tableRefs {
		i.tableRefs[n].fetched, i.tableRefs[n].borrowed, i.tableRefs[n].stale = false, false, notStale
	}
}

// partialError wraps err in a PartialError if the rows of any table were stored.
func (i *insertion) partialError(err error) error {
	var tables []string
	for _, p := range i.tableRefs {
		if p.stored {
			tables = append(tables, p.target.Name)
		}
	}
	if len(tables) == 0 {
		return err
	}
	return &PartialError{Tables: tables, Rows: i.storedRows, Err: err}
}
