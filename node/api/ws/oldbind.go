package ws

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decodes the values of the older statement API. They are a raw block (see block.go), or JSON.
// Each decoder returns between one and maxColumns columns, which all have the given number of rows.

const (
	valueBytes      = 40 // the size of a col.Value
	jsonValueFactor = 64 // decoding allocates up to this much for each byte of a JSON array
)

// A valueReader returns the values of a column, one for each call. It must not be read past the last row.
type valueReader interface {
	next() (col.Value, error)
}

func decodeBlock(data []byte, maxColumns int) (columns []valueReader, rows int, err error) {
	r := unpack.From(data)
	r.Next(8) // the version and the total length
	n, count := uint64(r.Uint32()), uint64(r.Uint32())
	if count == 0 || count > uint64(maxColumns) {
		return nil, 0, errBindCount
	}
	r.Next(12) // the flags and the group

	types, lengths := unpack.From(r.Bytes(5*count)), unpack.From(r.Bytes(4*count))
	for range count {
		c := &blockColumn{typ: col.Type(types.Byte())}
		types.Uint32() // the declared length
		dataBytes := uint64(lengths.Uint32())
		if err := checkBoundType(c.typ); err != nil {
			return nil, 0, err
		}
		if width := uint64(c.typ.Width()); width > 0 {
			c.index, dataBytes = r.Bytes((n+7)/8), width*n
		} else {
			c.index = r.Bytes(4 * n)
		}
		c.data = r.Bytes(dataBytes)
		columns = append(columns, c)
	}
	if r.Err() != nil {
		return nil, 0, errBindFormat
	}
	return columns, int(n), nil
}

// blockColumn is a column of a raw block.
type blockColumn struct {
	typ         col.Type
	index, data []byte
	row         int // the next one
}

func (c *blockColumn) next() (col.Value, error) {
	row, width := c.row, c.typ.Width()
	c.row++
	if width == 0 {
		return c.variable(row)
	}
	if c.index[row/8]&(0x80>>(row%8)) != 0 {
		return col.Value{}, nil
	}
	return valueOf(c.typ, c.data[row*width:][:width]), nil
}

// variable returns a value without a fixed width. It ends where the next one begins, at the latest.
// A short message therefore cannot repeat a long value. Java also overstates the length of an NCHAR
// that has characters above U+FFFF.
func (c *blockColumn) variable(row int) (col.Value, error) {
	const null = math.MaxUint32
	from, to := uint64(le.Uint32(c.index[4*row:])), uint64(len(c.data))
	if from == null {
		return col.Value{}, nil
	}
	for later := c.index[4*row+4:]; len(later) > 0; later = later[4:] {
		if offset := le.Uint32(later); offset != null {
			to = min(to, uint64(offset))
			break
		}
	}
	if from+2 > to {
		return col.Value{}, errBindFormat
	}
	length, raw := int(le.Uint16(c.data[from:])), c.data[from+2:to]
	if c.typ == col.TypeNChar {
		return decodeNChar(raw[:min(length, len(raw))])
	}
	if length > len(raw) {
		return col.Value{}, errBindFormat
	}
	return valueOf(c.typ, raw[:length]), nil
}

// decodeNChar converts UTF-32. It also accepts surrogate pairs, which the Node driver sends.
func decodeNChar(raw []byte) (col.Value, error) {
	if len(raw)%ncharBytes != 0 {
		return col.Value{}, errBindFormat
	}
	text := make([]byte, 0, len(raw))
	for ; len(raw) > 0; raw = raw[ncharBytes:] {
		r := rune(le.Uint32(raw))
		if utf16.IsSurrogate(r) && len(raw) > ncharBytes {
			raw = raw[ncharBytes:]
			r = utf16.DecodeRune(r, rune(le.Uint32(raw)))
			if r == utf8.RuneError {
				return col.Value{}, errBindFormat
			}
		}
		if !utf8.ValidRune(r) {
			return col.Value{}, errBindFormat
		}
		text = utf8.AppendRune(text, r)
	}
	return valueOf(col.TypeNChar, text), nil
}

// jsonColumn is the unread part of a column that was sent as a JSON array.
type jsonColumn []json.RawMessage

// decodeJSONColumns decodes an array that has an array for each column.
func decodeJSONColumns(data []byte, maxColumns int) (columns []valueReader, rows int, err error) {
	var list []jsonColumn
	if json.Unmarshal(data, &list) != nil {
		return nil, 0, errBindFormat
	}
	if len(list) == 0 || len(list) > maxColumns {
		return nil, 0, errBindCount
	}
	for i := range list {
		if len(list[i]) != len(list[0]) {
			return nil, 0, errBindFormat
		}
		columns = append(columns, &list[i])
	}
	return columns, len(list[0]), nil
}

// decodeJSONTags decodes an array that has one value for each column.
func decodeJSONTags(data []byte, maxColumns int) (columns []valueReader, rows int, err error) {
	var list jsonColumn
	if json.Unmarshal(data, &list) != nil {
		return nil, 0, errBindFormat
	}
	if len(list) == 0 || len(list) > maxColumns {
		return nil, 0, errBindCount
	}
	for _, value := range list {
		columns = append(columns, &jsonColumn{value})
	}
	return columns, 1, nil
}

func (c *jsonColumn) next() (col.Value, error) {
	raw := bytes.TrimSpace((*c)[0])
	*c = (*c)[1:]
	switch text := string(raw); raw[0] {
	case 'n':
		return col.Value{}, nil
	case 't', 'f':
		return col.Bool(raw[0] == 't'), nil
	case '"':
		err := json.Unmarshal(raw, &text)
		return col.Value{Type: col.TypeVarchar, Text: text}, err
	case '{':
		return col.Value{Type: col.TypeVarchar, Text: text}, nil
	default:
		return parseNumber(text)
	}
}

func parseNumber(text string) (col.Value, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return col.Value{Type: col.TypeBigInt, Int: n}, nil
	}
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		return col.Value{Type: col.TypeUBigInt, Int: int64(n)}, nil
	}
	if x, err := strconv.ParseFloat(text, 64); err == nil {
		return col.Value{Type: col.TypeDouble, Float: x}, nil
	}
	return col.Value{}, errBindFormat
}
