package block

import (
	"encoding/binary"
	"math"
)

// This file has two small values that describe a sequence of rows: its time range and its checksum.
// Package scan computes the checksum.

// Range is the half-open interval of timestamps [From, To). The zero Range covers all time.
type Range struct{ From, To int64 }

// OrAllTime returns r, with the zero Range replaced by explicit bounds.
func (r Range) OrAllTime() Range {
	if r == (Range{}) {
		return Range{From: math.MinInt64, To: math.MaxInt64}
	}
	return r
}

// RowSum is a row count with the checksum of those rows.
type RowSum struct{ Rows, Sum uint64 }

// Append appends the row count as an unsigned varint and the checksum as 8 big-endian bytes.
func (s RowSum) Append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, s.Rows), s.Sum)
}
