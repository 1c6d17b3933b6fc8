package ws

import (
	"bytes"
	"cmp"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decodes the values that a client binds to a statement. All numbers are little-endian:
//
//	uint32 × 7   total length; number of tables, tags and columns; offsets of the three sections
//	names        a uint16 length for each table, then each name with a final zero byte
//	tags         a uint32 length for each table, then a vector for each table and tag
//	columns      likewise
//
// An absent section has the offset 0. Only one row is decoded at a time, so the memory depends on the
// statement, and not on the counts in the message.

var (
	errBindFormat = &sql.Error{
		Code: errcode.Invalid,
		Text: "Invalid parameters: the bound values are malformed or have an unsupported type",
	}
	errBindCount = &sql.Error{Code: errcode.Invalid, Text: "Invalid parameters: the bound values do not match the placeholders"}
)

// rowFunc receives a value for each placeholder. first is true for the first row of a table.
type rowFunc func(values []col.Value, first bool) error

// binding holds the unread part of each section, and the current table.
type binding struct {
	nameLengths, names, tags, columns unpack.Reader

	params  []sql.Param
	values  []col.Value // by placeholder
	vectors []vector    // by placeholder; used only for columns
}

// decodeBinding calls emit for each row in data.
func decodeBinding(data []byte, p *sql.Prepared, emit rowFunc) error {
	header := unpack.From(data)
	header.Uint32() // the total length
	tables, tags, columns := uint64(header.Uint32()), int(header.Uint32()), int(header.Uint32())
	if len(p.Params) == 0 || tags != p.Count(sql.ParamTag) || columns != p.Count(sql.ParamColumn) {
		return errBindCount
	}
	section := func(lengthBytes uint64) (lengths, content unpack.Reader) {
		if offset := uint64(header.Uint32()); offset > 0 {
			content = unpack.From(data)
			content.Bytes(offset)
			lengths = unpack.From(content.Bytes(tables * lengthBytes))
		}
		return lengths, content
	}
	b := binding{params: p.Params, values: make([]col.Value, len(p.Params)), vectors: make([]vector, len(p.Params))}
	b.nameLengths, b.names = section(2)
	_, b.tags = section(4)
	_, b.columns = section(4)
	for range tables {
		if err := b.emitTable(emit); err != nil {
			return err
		}
	}
	return nil
}

// emitTable consumes one table.
func (b *binding) emitTable(emit rowFunc) error {
	rows, err := b.beginTable()
	for row := 0; row < rows && err == nil; row++ {
		for i := range b.params {
			if b.params[i].Kind == sql.ParamColumn {
				if b.values[i], err = b.vectors[i].next(); err != nil {
					return err
				}
			}
		}
		err = emit(b.values, row == 0)
	}
	return err
}

// beginTable reads the name, the tags and the column vectors of a table, and returns its number of rows.
func (b *binding) beginTable() (rows int, err error) {
	for i := range b.params {
		switch b.params[i].Kind {
		case sql.ParamTable:
			name := b.names.Bytes(littleEndian(b.nameLengths.Next(2)))
			if len(name) == 0 {
				return 0, errBindFormat
			}
			b.values[i] = col.Value{Type: col.TypeVarchar, Text: string(bytes.TrimSuffix(name, []byte{0}))}
		case sql.ParamTag:
			v := readVector(&b.tags)
			if b.values[i], err = v.next(); err != nil {
				return 0, err
			}
		case sql.ParamColumn:
			b.vectors[i] = readVector(&b.columns)
			rows = max(rows, len(b.vectors[i].nulls)) // next fails for a shorter vector
		}
	}
	return max(rows, 1), nil
}

// A vector is the unread values of one placeholder for one table. Its encoding is:
//
//	uint32 × 3   total length, type, n
//	uint8 × n    1 for NULL
//	uint8        1 if n uint32 lengths follow
//	uint32       length of the data, which may be absent if all values are NULL
type vector struct {
	typ           col.Type
	nulls         []byte
	lengths, data unpack.Reader
}

// readVector consumes a vector. It returns an empty one if the input is invalid.
func readVector(r *unpack.Reader) vector {
	r.Uint32() // the total length
	typ, n := r.Uint32(), uint64(r.Uint32())
	v := vector{typ: col.Type(typ), nulls: r.Bytes(n)}
	if r.Byte() != 0 {
		v.lengths = unpack.From(r.Bytes(4 * n))
	}
	v.data = unpack.From(r.Bytes(uint64(r.Uint32())))
	if r.Err() != nil || typ > math.MaxUint8 || !v.typ.Valid() {
		return vector{}
	}
	return v
}

// next consumes one value.
func (v *vector) next() (col.Value, error) {
	if len(v.nulls) == 0 {
		return col.Value{}, errBindFormat
	}
	null, size := v.nulls[0] != 0, uint64(v.typ.Width())
	v.nulls = v.nulls[1:]
	if size == 0 {
		size = uint64(v.lengths.Uint32())
	}
	raw := v.data.Bytes(size)
	switch {
	case null:
		return col.Value{}, nil
	case v.typ.Storage() == col.StoreNone:
		return col.Value{}, checkBoundType(v.typ)
	case cmp.Or(v.data.Err(), v.lengths.Err()) != nil:
		return col.Value{}, errBindFormat
	}
	return valueOf(v.typ, raw), nil
}

// checkBoundType returns an error if no column can store a value of type t.
func checkBoundType(t col.Type) error {
	switch {
	case t == col.TypeDecimal:
		return col.ErrDecimal
	case !t.Valid() || t.Storage() == col.StoreNone:
		return errBindFormat
	}
	return nil
}

func valueOf(t col.Type, raw []byte) col.Value {
	v := col.Value{Type: t}
	switch {
	case t.Storage() == col.StoreBytes:
		v.Text = string(raw)
	case t == col.TypeFloat:
		v.Float = float64(math.Float32frombits(le.Uint32(raw)))
	case t == col.TypeDouble:
		v.Float = math.Float64frombits(le.Uint64(raw))
	case t >= col.TypeTinyInt && t <= col.TypeInt:
		shift := 64 - 8*len(raw) // extends the sign
		v.Int = int64(littleEndian(raw)) << shift >> shift
	default:
		v.Int = int64(littleEndian(raw))
	}
	return v
}

// littleEndian returns the unsigned integer in up to 8 bytes.
func littleEndian(raw []byte) uint64 {
	var padded [8]byte
	copy(padded[:], raw)
	return le.Uint64(padded[:])
}
