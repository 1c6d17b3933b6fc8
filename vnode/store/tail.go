package store

import (
	"bytes"
	"encoding/binary"
	"slices"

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

	// These fields are valid if bytes is not empty:
	last       int64  // the largest timestamp
	lastOffset uint32 // where the most recent block starts in bytes
	fragments  uint8  // blocks added since the last CompactTail, up to maxFragments
	unordered  bool   // some block does not start after the end of the previous one
}

const rowHeaderBytes = 2 + 8 + 8 // size, timestamp and HLCTime

// A Row is a block of a single row whose values share one HLC timestamp.
type Row struct {
	Time    int64
	HLCTime hlc.Timestamp
	Data    []byte
}

// add appends a block. A single row must be smaller than 64 KiB.
func (t *tail) add(b *Block) {
	if len(t.bytes) == 0 {
		*t = tail{bytes: t.bytes, base: b.base(), last: b.Last}
	} else if b.First <= t.last {
		t.unordered = true
	}
	t.last, t.lastOffset, t.fragments = max(t.last, b.Last), uint32(len(t.bytes)), min(t.fragments+1, maxFragments)
	at, size := len(t.bytes), rowHeaderBytes+len(b.Data)
	if at+size > cap(t.bytes) {
		t.grow(size)
	}
	if b.Rows > 1 || b.Origin != t.base.origin || b.MinHLCTime != b.HLCTime {
		t.bytes = append(b.appendEntry(append(t.bytes, 0, 0), t.base), b.Data...)
		return
	}

	t.bytes = t.bytes[:at+size]
	row := t.bytes[at:]
	binary.LittleEndian.PutUint16(row, uint16(b.Size))
	binary.LittleEndian.PutUint64(row[2:], uint64(b.First))
	binary.LittleEndian.PutUint64(row[10:], uint64(b.HLCTime))
	copy(row[rowHeaderBytes:], b.Data)
}

// grow enlarges the buffer for n more bytes. The first block gets no spare capacity, because many series receive no
// second one. The buffer then grows to a few rows and doubles, because append would allocate a dozen
// buffers for each series in each head. Large tails grow as append decides.
func (t *tail) grow(n int) {
	const minBytes, maxDoubledBytes = 128, 4 << 10
	if cap(t.bytes) > maxDoubledBytes {
		t.bytes = slices.Grow(t.bytes, n)
		return
	}
	size := len(t.bytes) + n
	if len(t.bytes) > 0 {
		size = max(size, minBytes, 2*cap(t.bytes))
	}
	t.bytes = append(make([]byte, 0, size), t.bytes...)
}

// cutRow decodes the row at the start of rest and returns the remaining bytes. If the row's Data
// is nil, they start with a block in the general layout.
func cutRow(rest []byte) (Row, []byte) {
	end := rowHeaderBytes + int(binary.LittleEndian.Uint16(rest))
	if end == rowHeaderBytes {
		return Row{}, rest[2:]
	}
	return Row{
		int64(binary.LittleEndian.Uint64(rest[2:])),
		hlc.Timestamp(binary.LittleEndian.Uint64(rest[10:])),
		rest[rowHeaderBytes:end],
	}, rest[end:]
}

// bytesNear returns a suffix of t.bytes that has every block that overlaps span.
func (t *tail) bytesNear(span Span) []byte {
	switch {
	case len(t.bytes) == 0 || span.From > t.last:
		return nil
	case t.unordered:
		return t.bytes
	case span.To <= t.base.first:
		return nil
	case span.From == t.last:
		return t.bytes[t.lastOffset:]
	}
	return t.bytes
}

// appendBlocks appends the blocks that overlap span.
func (t *tail) appendBlocks(list []Block, span Span) []Block {
	for rest := t.bytesNear(span); len(rest) > 0; {
		var row Row
		row, rest = cutRow(rest)
		if row.Data == nil {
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

const (
	// maxFragments is the number of new blocks in a tail from which CompactTail combines them.
	maxFragments = 8
	// maxCompactedTail limits the input and the output of CompactTail, in bytes.
	maxCompactedTail = 64 << 10
)

// CompactTail combines the blocks in the tail of a series, if a read of span would have to walk many
// of them. The result replaces them in the view and in the store, so that later reads find it too. It
// stays in the tail, which Add packs at the usual time. Packing more often in Add would instead slow
// the writes to all tables, including those that no query reads.
//
// The caller must be the only user of v, and must not hold the store's lock. pack runs without it.
func (v *View) CompactTail(series Series, span Span, pack Packer) error {
	x := v.heads[0][series]
	if x == nil || x.tail.fragments < maxFragments || len(x.tail.bytes) > maxCompactedTail ||
		len(x.tail.bytesNear(span)) < len(x.tail.bytes) {
		return nil
	}
	if v.tailReader == nil {
		v.tailReader = &Reader{}
	}
	old, compacted := x.tail, tail{}
	v.tailReader.heads = append(v.tailReader.heads[:0], head{series: {tail: old}})
	if err := pack(v.tailReader, series, func(b *Block) error { compacted.add(b); return nil }); err != nil {
		return err
	}
	if len(compacted.bytes) > len(old.bytes) { // the head must not outgrow its weight
		compacted = old
		compacted.bytes = slices.Clip(old.bytes)
	}
	compacted.fragments = 0
	x.tail = compacted
	v.store.replaceTail(series, old, compacted)
	return nil
}

// replaceTail replaces old, a prefix of the tail of a series, with a tail that has the same rows.
// It does nothing if the tail has been packed, compacted or frozen since old was copied.
func (s *Store) replaceTail(series Series, old, compacted tail) {
	s.Lock()
	defer s.Unlock()
	x := s.head[series]
	if x == nil || !x.tail.startsWith(&old) {
		return
	}
	compacted.addAfter(&x.tail, len(old.bytes))
	x.tail, x.shared = compacted, true
}

// startsWith reports whether the first blocks of t are those of old.
func (t *tail) startsWith(old *tail) bool {
	return len(old.bytes) == 0 || t.base == old.base && bytes.HasPrefix(t.bytes, old.bytes)
}

// addAfter adds the blocks of src that follow an offset in its bytes.
func (t *tail) addAfter(src *tail, offset int) {
	added := tail{bytes: src.bytes[offset:], base: src.base, last: src.last, unordered: true}
	for _, b := range added.appendBlocks(nil, AllTime) {
		t.add(&b)
	}
}
