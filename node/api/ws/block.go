package ws

import (
	"cmp"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file encodes rows as TDengine's raw block, which is little-endian and ordered by column:
//
//	uint32 × 5   version 1, total length, rows, columns, 1<<31
//	uint64       group, always 0
//	per column   uint8 type, uint32 declared length
//	per column   uint32 length of its data
//	per column   its index, then its data
//
// The index of a fixed-width column is a bitmap of the NULLs, with row 0 in the highest bit. That of any
// other column has an int32 offset for each row, or -1 for NULL. Each such value has a uint16 length.

const (
	blockHeaderBytes  = 28
	columnHeaderBytes = 9
	targetBlockBytes  = 128 << 10
	ncharBytes        = 4 // NCHAR is sent as UTF-32
)

// wireType returns the type under which a column is sent. Drivers cannot decode the type NULL.
func wireType(v *col.Values) col.Type { return cmp.Or(v.Type, col.TypeVarchar) }

// blockEnd returns the end of the block that begins at row from, and an upper bound of its size.
func blockEnd(columns []col.Values, from, rows int) (to, size int) {
	const cellBytes = 9 // the widest value and its NULL flag, or an offset and a length
	size = blockHeaderBytes + columnHeaderBytes*len(columns)
	for to = from; to < rows && (to == from || size < targetBlockBytes); to++ {
		size += cellBytes * len(columns)
		for i := range columns {
			if v := &columns[i]; v.Type == col.TypeNChar {
				size += ncharBytes * len(v.Bytes(to))
			} else if v.Type.Storage() == col.StoreBytes {
				size += len(v.Bytes(to))
			}
		}
	}
	return to, size
}

// encodeBlock encodes rows [from, to) into a buffer with the given capacity.
func encodeBlock(columns []col.Values, from, to, capacity int) (b []byte, err error) {
	b = make([]byte, 0, capacity)
	for _, n := range []uint32{1, 0, uint32(to - from), uint32(len(columns)), 1 << 31, 0, 0} {
		b = le.AppendUint32(b, n)
	}
	for i := range columns {
		b = le.AppendUint32(append(b, byte(wireType(&columns[i]))), uint32(columns[i].DisplayLength()))
	}
	lengths := len(b)
	b = append(b, make([]byte, 4*len(columns))...)
	for i := range columns {
		v := &columns[i]
		dataBytes := wireType(v).Width() * (to - from)
		if dataBytes > 0 {
			b = appendFixed(b, v, from, to)
		} else if b, dataBytes, err = appendVariable(b, v, from, to); err != nil {
			return nil, err
		}
		le.PutUint32(b[lengths+4*i:], uint32(dataBytes))
	}
	le.PutUint32(b[4:], uint32(len(b)))
	return b, nil
}

// describeBlock returns the number of rows and the declared lengths of the columns of an encoded block.
func describeBlock(b []byte) (rows uint32, lengths []int) {
	for i := range int(le.Uint32(b[12:])) {
		lengths = append(lengths, int(le.Uint32(b[blockHeaderBytes+5*i+1:])))
	}
	return le.Uint32(b[8:]), lengths
}

func appendFixed(b []byte, v *col.Values, from, to int) []byte {
	bitmap, width := len(b), v.Type.Width()
	b = append(b, make([]byte, (to-from+7)/8)...)
	for i := range to - from {
		var bits uint64
		switch row := from + i; {
		case v.Nulls.Get(row):
			b[bitmap+i/8] |= 0x80 >> (i % 8)
		case v.Type == col.TypeFloat:
			bits = uint64(math.Float32bits(float32(v.Floats[row])))
		case v.Type == col.TypeDouble:
			bits = math.Float64bits(v.Floats[row])
		default:
			bits = uint64(v.Ints[row])
		}
		b = le.AppendUint64(b, bits)[:len(b)+width]
	}
	return b
}

func appendVariable(b []byte, v *col.Values, from, to int) (_ []byte, dataBytes int, err error) {
	offsets := len(b)
	b = append(b, make([]byte, 4*(to-from))...)
	data := len(b)
	for row := from; row < to; row++ {
		offset, start := b[offsets+4*(row-from):], len(b)
		if v.Type == col.TypeNull || v.Nulls.Get(row) {
			le.PutUint32(offset, math.MaxUint32)
			continue
		}

		le.PutUint32(offset, uint32(start-data))
		b = append(b, 0, 0)
		if v.Type == col.TypeNChar {
			for _, r := range string(v.Bytes(row)) {
				b = le.AppendUint32(b, uint32(r))
			}
		} else {
			b = append(b, v.Bytes(row)...)
		}

		length := len(b) - start - 2
		if length > math.MaxUint16 {
			return nil, 0, fmt.Errorf("a value of %s has %d bytes, but the protocol allows %d: shorten it with SUBSTR",
				v.Name, length, math.MaxUint16)
		}
		le.PutUint16(b[start:], uint16(length))
	}
	return b, len(b) - data, nil
}
