package block

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file has two small values that describe a sequence of rows: its time range and its checksum.
// Package scan computes the checksum.

// Range is the half-open interval of timestamps [From, To). Where it is optional, the zero Range stands for all time.
type Range = store.Span

// Ranges is a set of timestamps.
type Ranges = store.Spans

// RowSum is a row count with the checksum of those rows.
type RowSum struct{ Rows, Sum uint64 }

// Append appends the row count as an unsigned varint and the checksum as 8 big-endian bytes.
func (s RowSum) Append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, s.Rows), s.Sum)
}
