package ingest

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines the wire format of a batch of rows that is forwarded to a vgroup's leader.
// Decoding checks only the structure; the vnode validates names and values. Neither direction
// allocates for each table, and decoded rows do not refer to the message.

// encodeInsert encodes a batch for the leader of its vgroup:
//
//	insert = version:1 boot:8 seq:8 tables:uvarint table*
//	table  = name schemaHash:uvarint stable tags rows:uvarint columns:uvarint timestamps column*
//	tags   = count:uvarint column*   (one row each)
//
// boot and seq form the statement ID. name and stable are length-prefixed. stable and tags come from
// the USING clause, which creates a missing child table, and are empty without one.
// route.AppendColumn encodes the timestamps and each column.
func encodeInsert(stmtID op.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 128*(1+len(b.tables))), route.RequestVersion)
	out = route.AppendID(out, stmtID)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	var scratch sql.Values
	for i := range b.tables {
		out = appendTable(out, &b.tables[i], &scratch)
	}
	return out
}

func appendTable(out []byte, t *op.TableRows, scratch *sql.Values) []byte {
	out = unpack.AppendPrefixed(out, t.Table)
	out = binary.AppendUvarint(out, uint64(t.SchemaHash))
	var stable string
	var tags []sql.Value
	if t.Using != nil {
		stable, tags = t.Using.Stable, t.Using.Tags
	}
	out = unpack.AppendPrefixed(out, stable)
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
	time := sql.Values{Column: sql.Column{Type: sql.TypeTimestamp, Length: 8}, Ints: t.Rows.Timestamps[from:to]}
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
	usingBuffers                 // backing store for the USING clauses and their tag values
	names        strings.Builder // backing store for all table names
	scratch      sql.Values      // scratch column for a tag or the timestamps
	next         *sql.Rows       // buffer for the current table; may be nil
	last         *sql.Rows       // rows of the previous table
}

// decodeInsert decodes the output of encodeInsert.
func decodeInsert(body []byte) (op.StatementID, *batch, error) {
	r := &insertReader{Reader: route.NewReader(body, route.RequestVersion)}
	stmtID := r.StatementID()
	n := r.Count(maxTables, minTableBytes)
	b := &batch{tables: make([]op.TableRows, 0, n)}
	for range n {
		if r.Err() != nil {
			break
		}
		b.tables = append(b.tables, r.readTable())
	}
	return stmtID, b, r.Finish()
}

func (r *insertReader) readName() string {
	first := r.names.Len()
	r.names.Write(r.Bytes(r.UpTo(route.MaxNameBytes)))
	return r.names.String()[first:]
}

// readTable decodes the name, USING clause and rows of one table. It decodes the rows into r.next. If
// they have the columns of r.last, it appends them there and reuses r.next for the following table.
func (r *insertReader) readTable() op.TableRows {
	t := op.TableRows{Table: r.readName(), SchemaHash: catalog.SchemaHash(r.UpTo(math.MaxUint64))}
	stable, first := r.readName(), len(r.tags)
	for range r.UpTo(catalog.MaxTags) {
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
	n, columns := int(r.UpTo(maxRows)), int(r.UpTo(catalog.MaxColumns))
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
