package query

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// How rows travel to the host that leads their group.

// encodeInsert: version:1 boot:8 seq:8 tables:uvarint table*
//
//	table = name shape:uvarint stable tags rows:uvarint column*   (the timestamp first)
//	tags  = a column of one row for each tag
func encodeInsert(who vnode.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 128*(1+len(b.tables))), requestVersion)
	out = appendID(out, who)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	var scratch sql.Values
	for i := range b.tables {
		out = appendTable(out, &b.tables[i], &scratch)
	}
	return out
}

func appendTable(out []byte, t *vnode.TableRows, scratch *sql.Values) []byte {
	out = appendText(out, t.Table)
	out = binary.AppendUvarint(out, uint64(t.Shape))
	var stable string
	var tags []sql.Value
	if t.Using != nil {
		stable, tags = t.Using.Stable, t.Using.Tags
	}
	out = appendText(out, stable)
	out = binary.AppendUvarint(out, uint64(len(tags)))
	for _, v := range tags {
		scratch.Reset()
		scratch.Column = sql.Column{Type: v.Type}
		scratch.AppendValue(v)
		out = appendColumn(out, scratch)
	}
	from, to := t.Span()
	out = binary.AppendUvarint(out, uint64(to-from))
	out = binary.AppendUvarint(out, uint64(len(t.Rows.Columns)))
	time := sql.Values{Column: column("", sql.TypeTimestamp), Ints: t.Rows.Timestamps[from:to]}
	out = appendColumn(out, &time)
	for i := range t.Rows.Columns {
		c := &t.Rows.Columns[i]
		if to-from < t.Rows.Len() {
			scratch.Reset()
			scratch.Column = c.Column
			scratch.Append(c, from, to)
			c = scratch
		}
		out = appendColumn(out, c)
	}
	return out
}

// The bounds of a forwarded INSERT.
const (
	maxTables       = 1 << 20
	maxRows         = 4 << 20
	leastTableBytes = 11 // no names, tags, rows or columns
)

// insertReader reads forwarded rows. Neighbours with the same columns share their Rows again.
type insertReader struct {
	reader
	usings
	names  strings.Builder // of all tables
	single sql.Values      // a tag, or timestamps
	next   *sql.Rows       // memory for the table at hand; nil: none yet
	last   *sql.Rows       // of the table before
}

func decodeInsert(body []byte) (vnode.StatementID, *batch, error) {
	r := &insertReader{reader: newReader(body, requestVersion)}
	who := r.id()
	n := r.Count(maxTables, leastTableBytes)
	b := &batch{tables: make([]vnode.TableRows, 0, n)}
	for range n {
		if r.Err() != nil {
			break
		}
		b.tables = append(b.tables, r.table())
	}
	return who, b, r.end()
}

func (r *insertReader) name() string {
	first := r.names.Len()
	r.names.Write(r.Bytes(r.UpTo(maxNameBytes)))
	return r.names.String()[first:]
}

func (r *insertReader) table() vnode.TableRows {
	t := vnode.TableRows{Table: r.name(), Shape: vnode.Shape(r.UpTo(math.MaxUint64))}
	stable, first := r.name(), len(r.tags)
	for range r.UpTo(vnode.MaxTags) {
		if r.columnInto(&r.single, 1); r.Err() != nil {
			return t
		}
		r.tags = append(r.tags, r.single.Value(0))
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

// rowsInto reads the rows of one table, into the memory that rows has.
func (r *insertReader) rowsInto(rows *sql.Rows) {
	n, columns := int(r.UpTo(maxRows)), int(r.UpTo(vnode.MaxColumns))
	if r.columnInto(&r.single, n); r.single.Type != sql.TypeTimestamp {
		r.fail("rows without a timestamp")
	}
	rows.Timestamps, r.single.Ints = r.single.Ints, rows.Timestamps
	rows.Columns = rows.Columns[:0]
	for i := 0; i < columns && r.Err() == nil; i++ {
		rows.Columns = slices.Grow(rows.Columns, 1)[:i+1]
		r.columnInto(&rows.Columns[i], n)
	}
}

func sameColumns(a, b *sql.Rows) bool {
	return slices.EqualFunc(a.Columns, b.Columns, func(a, b sql.Values) bool { return a.Column == b.Column })
}
