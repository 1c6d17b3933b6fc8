package store

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Most inserts add one row to a table, and a Block struct for each would be larger than the row. This
// file defines the tail, the byte buffer in which the head (head.go) collects such short blocks until
// it combines them. Only the holder of the store's lock appends. Views read their prefix without a lock.
// A series identifies the rows of one table, and an origin is the cluster that wrote a row.

// tail holds the short blocks of a series in arrival order, in memory only. Most are single rows
// from the local cluster, so these have a fixed layout that needs no decoding:
//
//	uint16 size │ int64 timestamp │ uint64 HLCTime │ data     one row with the origin of base
//	uint16 0    │ entry, delta-encoded from base │ data       any other block
type tail struct {
	bytes []byte
	base  base // series, timestamp and version of the first block in bytes
}

const rowHeaderBytes = 2 + 8 + 8 // size, timestamp and HLCTime

// A Row is a block of a single row whose values share one HLC timestamp.
type Row struct {
	Time    int64
	HLCTime hlc.Timestamp
	Data    []byte
}

// add appends a block that is not Large.
func (t *tail) add(b *Block) {
	if len(t.bytes) == 0 {
		t.base = b.base()
	}
	if b.Rows > 1 || b.Origin != t.base.origin || b.MinHLCTime != b.HLCTime {
		t.bytes = append(b.appendEntry(append(t.bytes, 0, 0), t.base), b.Data...)
		return
	}
	dst := binary.LittleEndian.AppendUint16(t.bytes, uint16(b.Size))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(b.First))
	t.bytes = append(binary.LittleEndian.AppendUint64(dst, uint64(b.HLCTime)), b.Data...)
}

// cutRow decodes the row at the start of rest and returns the remaining bytes. If the row's Data
// is nil, they start with a block in the general layout.
func cutRow(rest []byte) (Row, []byte) {
	end := rowHeaderBytes + int(binary.LittleEndian.Uint16(rest))
	if end == rowHeaderBytes {
		return Row{}, rest[2:]
	}
	return Row{int64(binary.LittleEndian.Uint64(rest[2:])), hlc.Timestamp(binary.LittleEndian.Uint64(rest[10:])), rest[rowHeaderBytes:end]}, rest[end:]
}

// appendBlocks appends the blocks that overlap span.
func (t *tail) appendBlocks(list []Block, span Span) []Block {
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		if row, rest = cutRow(rest); row.Data == nil {
			var b Block
			r := unpack.From(rest)
			b.readEntry(&r, t.base) // written by add, so it is valid
			b.Data = r.Bytes(uint64(b.Size))
			rest = r.Rest()
			if span.overlaps(b.First, b.Last) {
				list = append(list, b)
			}
		} else if span.overlaps(row.Time, row.Time) {
			list = append(list, Block{
				Series: t.base.series, First: row.Time, Last: row.Time, Rows: 1, Size: len(row.Data),
				HLCTime: row.HLCTime, Origin: t.base.origin, MinHLCTime: row.HLCTime, Data: row.Data,
			})
		}
	}
	return list
}

// SingleRows is a fast path for a Packer. If the reader has only single rows of one origin with
// distinct timestamps for the series, it returns them in time order, with the origin. Otherwise it
// returns no rows. The result is valid until the next call.
func (r *Reader) SingleRows(series Series) ([]Row, id.Cluster) {
	if len(r.files) > 0 || len(r.heads) != 1 || r.heads[0][series] == nil || len(r.heads[0][series].blocks) > 0 {
		return nil, 0
	}
	t, rows := &r.heads[0][series].tail, r.rows[:0]
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		row, rest = cutRow(rest)
		at := len(rows)
		rows = append(rows, row)
		for ; at > 0 && rows[at-1].Time > row.Time; at-- { // insertion sort: few rows are out of order
			rows[at], rows[at-1] = rows[at-1], row
		}
		if row.Data == nil || at > 0 && rows[at-1].Time == row.Time {
			return nil, 0
		}
	}
	r.rows = rows
	return rows, t.base.origin
}
