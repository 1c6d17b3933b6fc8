package query

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file supports insert.go with the state of an INSERT, the refresh of stale schemas between
// attempts, and the wire format of a forwarded batch.
//
// An insertion belongs to the goroutine that runs the statement. During writeAll, each batch
// belongs to the goroutine that writes it. Only a successful attempt returns its insertion to the
// pool (see forRetry).

// insertion holds the state and buffers of one INSERT. It is pooled.
type insertion struct {
	rows sql.Batches
	usingBuffers
	batches      []batch
	tableRefs    []tableRef
	destinations []destination     // resolved in the current attempt
	routes       []vgroupRoute     // of all destinations
	stored       int64             // rows stored so far
	needs        [1]sql.Permission // permission needed for the current table
	// refreshed maps stale schemas to the replacements fetched from leaders during this statement.
	// It is nil until a schema has been fetched.
	refreshed map[schemaVersion]route.Schema
}

// schemaVersion identifies a cached schema version in one vgroup. All child tables of a super table
// in that vgroup share it.
type schemaVersion struct {
	group id.Group
	hash  vnode.SchemaHash
}

// usingBuffers holds the buffers for the USING clauses of a statement.
type usingBuffers struct {
	clauses []vnode.Using
	tags    []sql.Value
}

// using appends and returns a clause with the tag values u.tags[first:].
func (u *usingBuffers) using(stable string, first int) *vnode.Using {
	u.clauses = append(u.clauses, vnode.Using{Stable: stable, Tags: slices.Clip(u.tags[first:])})
	return &u.clauses[len(u.clauses)-1]
}

// batch is the rows of one INSERT for one group.
type batch struct {
	group      id.Group
	tables     []vnode.TableRows
	refIndexes []int // indexes of the tables in insertion.tableRefs

	// The result of the write.
	stored int64 // rows
	err    error
}

// tableRef is one occurrence of a table in an INSERT.
type tableRef struct {
	target  sql.Target
	schema  route.Schema // schema used to parse the values
	fetched bool         // schema was fetched from the leader during this statement
	group   id.Group
	shared  bool // schema was fetched for another table with the same stale schema
	stale   staleReason
	stored  bool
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

// add puts the rows of the nth table of the statement into the batch of its route.
func (i *insertion) add(r *vgroupRoute, t vnode.TableRows, n int) {
	if r.batch == noBatch {
		r.batch = len(i.batches)
		i.batches = slices.Grow(i.batches, 1)[:r.batch+1] // reuses the buffers of a pooled batch
		i.batches[r.batch].group = r.group
	}
	b := &i.batches[r.batch]
	b.tables, b.refIndexes = append(b.tables, t), append(b.refIndexes, n)
}

// forRetry returns an insertion for a retry, with the schemas and progress of i. It has new
// buffers, because after an error another goroutine may still be reading the rows.
func (i *insertion) forRetry() *insertion {
	return &insertion{tableRefs: i.tableRefs, stored: i.stored, refreshed: i.refreshed}
}

// resetSchemas discards the schemas that were fetched from superseded vgroups.
func (i *insertion) resetSchemas() {
	i.refreshed = nil
	for n := range i.tableRefs {
		i.tableRefs[n].fetched, i.tableRefs[n].shared, i.tableRefs[n].stale = false, false, notStale
	}
}

// partialError wraps err in a PartialError if the rows of any table were stored.
func (i *insertion) partialError(err error) error {
	var tables []string
	for _, p := range i.tableRefs {
		if p.stored {
			tables = append(tables, p.target.Table.Name)
		}
	}
	if len(tables) == 0 {
		return err
	}
	return &PartialError{Tables: tables, Rows: i.stored, Err: err}
}

// schemaCheckTimeout is the timeout for confirming a schema with the leader when rows do not match it.
// After the timeout, the client gets the original parse error.
const schemaCheckTimeout = 2 * time.Second

// refreshSchemas fetches the schemas that may be stale from the leaders. failed is the error of the
// last attempt. It returns nil if the statement should be retried, or else the client's error.
func (e *Engine) refreshSchemas(ctx context.Context, s access.Session, work *insertion, failed error) error {
	anyStale := false
	for i := range work.tableRefs {
		p := &work.tableRefs[i]
		reason := p.stale
		if reason == notStale {
			continue
		}
		anyStale, p.stale = true, notStale
		if reason == rowMismatch && p.fetched {
			return failed
		}
		old := p.schema.Hash
		err := e.replaceSchema(ctx, s, work, p, reason)
		switch {
		case err != nil && (reason == leaderRejected || isStaleError(err)):
			return err
		case reason == rowMismatch && (err != nil || p.schema.Hash == old):
			return failed
		}
	}
	if !anyStale {
		return failed
	}
	return nil
}

// replaceSchema updates the schema of p. After an ALTER, a statement may name thousands of
// tables with the same stale schema, so it first tries one already fetched for another table.
func (e *Engine) replaceSchema(ctx context.Context, s access.Session, work *insertion, p *tableRef, reason staleReason) error {
	old := schemaVersion{p.group, p.schema.Hash}
	if fresh, ok := work.refreshed[old]; ok && !p.shared && !p.fetched && reason != rowMismatch {
		p.schema, p.shared = fresh, true
		e.schemas.replace(schemaKeyOf(p.group, &p.target), fresh)
		return nil
	}
	fresh, err := e.refetchSchema(ctx, s, p, reason)
	if err != nil {
		return err
	}
	if work.refreshed == nil {
		work.refreshed = map[schemaVersion]route.Schema{}
	}
	p.schema, p.fetched, work.refreshed[old] = fresh, true, fresh
	return nil
}

// refetchSchema evicts the cached schema of p and fetches it from the vgroup leader.
func (e *Engine) refetchSchema(ctx context.Context, s access.Session, p *tableRef, reason staleReason) (route.Schema, error) {
	if reason == rowMismatch {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, schemaCheckTimeout)
		defer cancel()
	}
	db, err := e.router.Database(ctx, s.DatabaseOf(p.target.Table))
	if err != nil {
		return route.Schema{}, err
	}
	g := route.ShardOf(p.target.Table.Name, db.Groups)
	e.schemas.evict(schemaKeyOf(g, &p.target))
	return e.fetchTargetSchema(ctx, db, g, &p.target)
}

// isStaleError reports whether a leader rejected a whole batch because its table or database
// differs from the one that the rows were encoded for.
func isStaleError(err error) bool {
	code, _ := outcome.Describe(err) // errors from other hosts can only be compared by code
	return slices.ContainsFunc([]error{vnode.ErrSchemaChanged, vnode.ErrNoTable, vnode.ErrNoStable, vnode.ErrSuperseded, outcome.ErrDropped}, func(known error) bool {
		of, _ := outcome.Describe(known)
		return code == of
	})
}

// The wire format of forwarded INSERTs follows.

// encodeInsert encodes a batch for the leader of its vgroup:
//
//	insert = version:1 boot:8 seq:8 tables:uvarint table*
//	table  = name schema:uvarint stable tags rows:uvarint column*   (the timestamp first)
//	tags   = a column of one row for each tag
func encodeInsert(stmtID vnode.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 128*(1+len(b.tables))), route.RequestVersion)
	out = route.AppendID(out, stmtID)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	var scratch sql.Values
	for i := range b.tables {
		out = appendTable(out, &b.tables[i], &scratch)
	}
	return out
}

func appendTable(out []byte, t *vnode.TableRows, scratch *sql.Values) []byte {
	out = route.AppendText(out, t.Table)
	out = binary.AppendUvarint(out, uint64(t.SchemaHash))
	var stable string
	var tags []sql.Value
	if t.Using != nil {
		stable, tags = t.Using.Stable, t.Using.Tags
	}
	out = route.AppendText(out, stable)
	out = binary.AppendUvarint(out, uint64(len(tags)))
	for _, v := range tags {
		scratch.Reset()
		scratch.Column = sql.Column{Type: v.Type}
		scratch.AppendValue(v)
		out = route.AppendColumn(out, scratch)
	}
	from, to := t.Span()
	out = binary.AppendUvarint(out, uint64(to-from))
	out = binary.AppendUvarint(out, uint64(len(t.Rows.Columns)))
	time := sql.Values{Column: column("", sql.TypeTimestamp), Ints: t.Rows.Timestamps[from:to]}
	out = route.AppendColumn(out, &time)
	for i := range t.Rows.Columns {
		c := &t.Rows.Columns[i]
		if to-from < t.Rows.Len() {
			scratch.Reset()
			scratch.Column = c.Column
			scratch.Append(c, from, to)
			c = scratch
		}
		out = route.AppendColumn(out, c)
	}
	return out
}

// The bounds of a forwarded INSERT.
const (
	maxTables     = 1 << 20
	maxRows       = 4 << 20
	minTableBytes = 11 // no names, tags, rows or columns
)

// insertReader decodes a forwarded INSERT. Consecutive tables with the same columns share one
// sql.Rows, as they did on the sender.
type insertReader struct {
	route.Reader
	usingBuffers
	names   strings.Builder // backing store for all table names
	scratch sql.Values      // scratch column for a tag or the timestamps
	next    *sql.Rows       // buffer for the current table; may be nil
	last    *sql.Rows       // rows of the previous table
}

func decodeInsert(body []byte) (vnode.StatementID, *batch, error) {
	r := &insertReader{Reader: route.NewReader(body, route.RequestVersion)}
	stmtID := r.StatementID()
	n := r.Count(maxTables, minTableBytes)
	b := &batch{tables: make([]vnode.TableRows, 0, n)}
	for range n {
		if r.Err() != nil {
			break
		}
		b.tables = append(b.tables, r.table())
	}
	return stmtID, b, r.Finish()
}

func (r *insertReader) name() string {
	first := r.names.Len()
	r.names.Write(r.Bytes(r.UpTo(route.MaxNameBytes)))
	return r.names.String()[first:]
}

func (r *insertReader) table() vnode.TableRows {
	t := vnode.TableRows{Table: r.name(), SchemaHash: vnode.SchemaHash(r.UpTo(math.MaxUint64))}
	stable, first := r.name(), len(r.tags)
	for range r.UpTo(vnode.MaxTags) {
		if r.ColumnInto(&r.scratch, 1); r.Err() != nil {
			return t
		}
		r.tags = append(r.tags, r.scratch.Value(0))
	}
	if stable != "" {
		t.Using = r.using(stable, first)
	}
	if r.next == nil {
		r.next = &sql.Rows{}
	}
	if r.rowsInto(r.next); r.Err() != nil {
		return t
	}
	if r.last != nil && r.last.Len() > 0 && r.next.Len() > 0 && sameColumns(r.last, r.next) {
		t.From = r.last.Len()
		r.last.Append(r.next, 0, r.next.Len())
	} else {
		r.last, r.next = r.next, nil
	}
	t.Rows, t.To = r.last, r.last.Len()
	return t
}

// rowsInto decodes the rows of one table, reusing the buffers of rows.
func (r *insertReader) rowsInto(rows *sql.Rows) {
	n, columns := int(r.UpTo(maxRows)), int(r.UpTo(vnode.MaxColumns))
	if r.ColumnInto(&r.scratch, n); r.scratch.Type != sql.TypeTimestamp {
		r.Reject("rows without a timestamp")
	}
	rows.Timestamps, r.scratch.Ints = r.scratch.Ints, rows.Timestamps
	rows.Columns = rows.Columns[:0]
	for i := 0; i < columns && r.Err() == nil; i++ {
		rows.Columns = slices.Grow(rows.Columns, 1)[:i+1]
		r.ColumnInto(&rows.Columns[i], n)
	}
}

func sameColumns(a, b *sql.Rows) bool {
	return slices.EqualFunc(a.Columns, b.Columns, func(a, b sql.Values) bool { return a.Column == b.Column })
}
