package query

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// How rows travel to the host that leads their group.

// encodeInsert: version:1 boot:8 seq:8 tables:uvarint table*
//
//	table = name shape:uvarint stable tags rows:uvarint column*   (the timestamp first)
//	tags  = a column of one row for each tag
func encodeInsert(who vnode.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 512), requestVersion)
	out = appendID(out, who)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	for i := range b.tables {
		out = appendTable(out, &b.tables[i])
	}
	return out
}

func appendTable(out []byte, t *vnode.TableRows) []byte {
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
		tag := sql.Values{Column: sql.Column{Type: v.Type}}
		tag.AppendValue(v)
		out = appendColumn(out, &tag)
	}
	out = binary.AppendUvarint(out, uint64(t.Rows.Len()))
	out = binary.AppendUvarint(out, uint64(len(t.Rows.Columns)))
	time := sql.Values{Column: column("", sql.TypeTimestamp), Ints: t.Rows.Timestamps}
	out = appendColumn(out, &time)
	for i := range t.Rows.Columns {
		out = appendColumn(out, &t.Rows.Columns[i])
	}
	return out
}

// The bounds of a forwarded INSERT.
const (
	maxTables = 1 << 20
	maxRows   = 4 << 20
)

func decodeInsert(body []byte) (vnode.StatementID, *batch, error) {
	r := &reader{unpack.From(body)}
	if v := r.Byte(); v != requestVersion {
		r.fail(fmt.Sprintf("version %d", v))
	}
	who := r.id()
	b := &batch{}
	for range r.UpTo(maxTables) {
		if r.Err() != nil {
			break
		}
		b.tables = append(b.tables, r.table())
	}
	return who, b, r.end()
}

func (r *reader) table() vnode.TableRows {
	t := vnode.TableRows{Table: r.Text(maxNameBytes), Shape: vnode.Shape(r.UpTo(math.MaxUint64)), Rows: &sql.Rows{}}
	stable := r.Text(maxNameBytes)
	var tags []sql.Value
	for range r.UpTo(vnode.MaxTags) {
		tag := r.column(1)
		if r.Err() != nil {
			return t
		}
		tags = append(tags, tag.Value(0))
	}
	if stable != "" {
		t.Using = &vnode.Using{Stable: stable, Tags: tags}
	}
	rows := int(r.UpTo(maxRows))
	columns := r.UpTo(vnode.MaxColumns)
	time := r.column(rows)
	if time.Type != sql.TypeTimestamp {
		r.fail("rows without a timestamp")
	}
	t.Rows.Timestamps = time.Ints
	for range columns {
		if r.Err() != nil {
			break
		}
		t.Rows.Columns = append(t.Rows.Columns, r.column(rows))
	}
	return t
}
