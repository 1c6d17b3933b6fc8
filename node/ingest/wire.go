package ingest

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines the wire format of a batch of rows that is forwarded to a vgroup's leader.
// Decoding checks only the structure; the vnode validates names and values. Neither direction
// allocates for each table, and decoded rows do not refer to the message.

// insertVersion is the first byte of an encoded batch.
const insertVersion = 3

// encodeInsert encodes a batch for the leader of its vgroup:
//
//	insert = version:1 boot:8 seq:8 tables:uvarint run* ttl*
//	run    = rows:uvarint columns:uvarint timestamps column* table*
//	table  = name schemaHash:uvarint rows:uvarint stable tags:uvarint tag*
//	tag    = type:1 [number:8 | text]
//
// boot and seq form the statement ID. A run holds the rows of consecutive tables with the same
// columns, encoded by route.AppendColumn. Each of its tables takes the next rows, at least one, until
// none are left. name, stable and text are length-prefixed. stable and the tags come from the USING
// clause, which creates a missing child table, and are empty without one. If any such clause has a TTL,
// a uvarint ttl follows for each of them.
func encodeInsert(stmtID op.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 64*(2+len(b.tables))), insertVersion)
	out = route.AppendID(out, stmtID)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	var scratch col.Values
	for rest := b.tables; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Rows == rest[0].Rows {
			n++
		}
		out, rest = appendRun(out, rest[:n], &scratch), rest[n:]
	}
	return appendTTLs(out, b.tables)
}

func appendTTLs(out []byte, tables []op.TableRows) []byte {
	if !op.HasTTL(tables) {
		return out
	}
	for i := range tables {
		if u := tables[i].Using; u != nil {
			out = binary.AppendUvarint(out, uint64(u.TTLDays))
		}
	}
	return out
}

// appendRun encodes tables that share one col.Rows, which may also hold rows for other vgroups.
func appendRun(out []byte, tables []op.TableRows, scratch *col.Values) []byte {
	all, rows, inOrder := tables[0].Rows, 0, true
	for i := range tables {
		from, to := tables[i].Span()
		inOrder = inOrder && from == rows
		rows += to - from
	}

	selectRows := func(column *col.Values) *col.Values {
		if inOrder && rows == all.Len() {
			return column
		}
		scratch.Reset()
		scratch.Column = column.Column
		for i := range tables {
			from, to := tables[i].Span()
			scratch.Append(column, from, to)
		}
		return scratch
	}

	out = binary.AppendUvarint(out, uint64(rows))
	out = binary.AppendUvarint(out, uint64(len(all.Columns)))
	out = route.AppendColumn(out, selectRows(&col.Values{Column: col.Column{Type: col.TypeTimestamp, Length: 8}, Ints: all.Timestamps}))
	for i := range all.Columns {
		out = route.AppendColumn(out, selectRows(&all.Columns[i]))
	}

	for i := range tables {
		out = appendTable(out, &tables[i])
	}
	return out
}

func appendTable(out []byte, t *op.TableRows) []byte {
	from, to := t.Span()
	out = unpack.AppendPrefixed(out, t.Table)
	out = binary.AppendUvarint(out, uint64(t.SchemaHash))
	out = binary.AppendUvarint(out, uint64(to-from))
	var using op.Using
	if t.Using != nil {
		using = *t.Using
	}
	out = unpack.AppendPrefixed(out, using.Stable)
	out = binary.AppendUvarint(out, uint64(len(using.Tags)))
	for _, v := range using.Tags {
		out = append(out, byte(v.Type))
		switch v.Type.Storage() {
		case col.StoreInts:
			out = binary.LittleEndian.AppendUint64(out, uint64(v.Int))
		case col.StoreFloats:
			out = binary.LittleEndian.AppendUint64(out, math.Float64bits(v.Float))
		case col.StoreBytes:
			out = unpack.AppendPrefixed(out, v.Text)
		}
	}
	return out
}

// The bounds of a forwarded INSERT.
const (
	maxTables     = 1 << 20
	maxRows       = 4 << 20
	minTableBytes = 5 // no names or tags
)

// insertReader decodes a forwarded INSERT.
type insertReader struct {
	route.Reader
	usingBuffers                 // backing store for the USING clauses and their tag values
	texts        strings.Builder // backing store for all names and text tags
}

// decodeInsert decodes the output of encodeInsert. The tables of a run share one col.Rows.
func decodeInsert(body []byte) (op.StatementID, *batch, error) {
	r := &insertReader{Reader: route.NewReader(body, insertVersion)}
	stmtID := r.StatementID()
	n := r.Count(maxTables, minTableBytes)
	b := &batch{tables: make([]op.TableRows, 0, n)}
	rows, used := &col.Rows{}, 0
	for len(b.tables) < n && r.Err() == nil {
		if used == rows.Len() {
			rows, used = r.readRows(), 0
		}
		t := r.readTable(rows, used)
		b.tables, used = append(b.tables, t), t.To
	}
	if used != rows.Len() {
		r.Reject("rows without a table")
	}
	r.readTTLs(b.tables)
	return stmtID, b, r.Finish()
}

// readTTLs decodes the output of appendTTLs.
func (r *insertReader) readTTLs(tables []op.TableRows) {
	if len(r.Rest()) == 0 {
		return
	}
	for i := range tables {
		if u := tables[i].Using; u != nil {
			u.TTLDays = uint32(r.UpTo(sql.MaxTTLDays))
		}
	}
	if !op.HasTTL(tables) {
		r.Reject("trailing bytes")
	}
}

// readRows decodes the rows of a run.
func (r *insertReader) readRows() *col.Rows {
	n, columns := int(r.UpTo(maxRows)), int(r.UpTo(catalog.MaxColumns))
	var times col.Values
	if r.ColumnInto(&times, n); times.Type != col.TypeTimestamp {
		r.Reject("rows without a timestamp")
	}
	rows := &col.Rows{Timestamps: times.Ints, Columns: slices.Grow([]col.Values(nil), columns)}
	for i := 0; i < columns && r.Err() == nil; i++ {
		rows.Columns = append(rows.Columns, col.Values{})
		r.ColumnInto(&rows.Columns[i], n)
	}
	return rows
}

// readTable decodes a table whose first row is at index from of rows.
func (r *insertReader) readTable(rows *col.Rows, from int) op.TableRows {
	t := op.TableRows{Table: r.readText(route.MaxNameBytes), SchemaHash: catalog.SchemaHash(r.UpTo(math.MaxUint64)), Rows: rows, From: from}
	t.To = from + int(r.UpTo(uint64(rows.Len()-from)))
	if t.To == from {
		r.Reject("table without rows")
	}
	stable, tags := r.readText(route.MaxNameBytes), int(r.UpTo(catalog.MaxTags))
	first := r.reserve(nil, tags) // the sender has charged them
	for range tags {
		r.tags = append(r.tags, r.readTag())
	}
	if stable != "" {
		t.Using = r.using(stable, first)
	}
	return t
}

func (r *insertReader) readTag() col.Value {
	v := col.Value{Type: catalog.DecodeType(&r.Reader.Reader)}
	switch v.Type.Storage() {
	case col.StoreInts:
		v.Int = int64(r.Uint64())
	case col.StoreFloats:
		v.Float = math.Float64frombits(r.Uint64())
	case col.StoreBytes:
		v.Text = r.readText(sql.MaxStatement)
	}
	return v
}

func (r *insertReader) readText(maxBytes uint64) string {
	first := r.texts.Len()
	r.texts.Write(r.Bytes(r.UpTo(maxBytes)))
	return r.texts.String()[first:]
}
