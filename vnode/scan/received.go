package scan

import (
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file decodes and checks blocks that a pipe or a split has received from another process. A block
// that readers cannot handle would stop every replica, so the leader checks it before it is proposed:
//
//  1. block.Decoder.Measure rejects a block that would decode to too much memory.
//  2. Reader.DecodeReceived decodes it into a Cursor, which holds its rows and their versions. A
//     version is the HLC timestamp and the cluster of a write.
//  3. CheckBlock or CheckRows validates those rows.
//
// The Reader serves only as a decoder here, and belongs to one goroutine. Its output columns are called
// the wanted columns, and a column mapping (columns.go) maps the columns of a block to them.

// NewConvertingReader returns a reader that decodes blocks written with another cluster's schema, remote,
// into the columns of the local schema, own.
func NewConvertingReader(remote, own *catalog.Schema) *Reader {
	// Give each local column the ID that it has in remote. ID 0 matches no column, so it reads as
	// absent. Index 0 of RemoteIndexes is the timestamp.
	ids := make([]uint16, len(own.Live()))
	for i, from := range own.RemoteIndexes(remote)[1:len(own.All())] {
		if from > 0 {
			ids[i] = remote.LiveIDs()[from-1]
		}
	}
	r := &Reader{selection: selection{schema: remote, wanted: own.Live(), ids: ids}}
	r.sortIDs()
	return r
}

// DecodeReceived decodes a block that is not in the store. The caller has measured it, and
// releases the cursor, also after an error.
func (r *Reader) DecodeReceived(h *block.Header, newest block.Version) (c *Cursor, err error) {
	c = r.acquire()
	c.Block, c.Header = store.Block{First: h.First, HLCTime: newest.HLCTime, Origin: newest.Origin}, *h
	if h.Compact { // it would reach the log, which holds no compact blocks
		return c, unpack.Corruptf("compact block outside a file")
	}
	if c.mapping, err = r.mappingFor(h); err != nil {
		return c, err
	}
	if err := r.decode(c); err != nil || h.OneRow {
		return c, err
	}
	if c.mapping.converts { // Relabel refuses the block, so its aggregates are never stored
		return c, nil
	}
	for j, blockColumn := range c.mapping.projection.From {
		if blockColumn >= 0 && !r.dec.AggregatesMatch(blockColumn, &c.Values.Columns[j]) {
			return c, unpack.Corruptf("aggregates of column %s differ from its values", c.Values.Columns[j].Name)
		}
	}
	return c, nil
}

// ReceivedValues estimates the memory that the last DecodeReceived has used, in 8-byte values. c is its
// result, and size is the length of the block.
func (r *Reader) ReceivedValues(c *Cursor, size int) int {
	decoded := (c.Values.Len() + 8) * (1 + c.width()) // the overhead of a column counts as eight rows
	return decoded + (r.dec.ExpandedBytes()+size)/8 + 16*len(c.mapping.columns)
}

// NeedsNoConversion reports whether a dense block has exactly the wanted columns, in their order.
func (r *Reader) NeedsNoConversion(h *block.Header) bool {
	m, err := r.mappingFor(h)
	return err == nil && m.layout == nil && m.matchesLayout()
}

// Relabel returns the block that c was decoded from by DecodeReceived, as a block of the table whose live
// columns are the wanted ones. ok is false if the columns differ, so that the rows must be encoded again.
func (c *Cursor) Relabel(encoded []byte, t block.Target) (_ []byte, ok bool) {
	switch {
	case !c.mapping.matchesLayout():
	case !c.Header.Sparse && c.layout == nil:
		return block.WithSchema(encoded, t.SchemaVersion), true
	case c.Header.Sparse && c.layout != nil:
		return block.WithColumns(encoded, t, c.layout.indexes), true
	}
	return nil, false
}

// CheckBlock checks a block from another process, which is decoded into the columns of s.
// maxTimestamp is the largest timestamp that it may have.
func CheckBlock(c *Cursor, s *catalog.Schema, maxTimestamp int64) error {
	if err := CheckRows(c, maxTimestamp); err != nil {
		return err
	}
	return c.layout.sparse(c.Values).CheckValues(s.Live(), 0, c.Values.Len())
}

// CheckRows checks the timestamps and versions of a decoded block.
func CheckRows(c *Cursor, maxTimestamp int64) error {
	times, newest := c.Values.Timestamps, block.VersionOf(&c.Block)
	for row, ts := range times {
		if ts > maxTimestamp || row > 0 && ts <= times[row-1] || c.Version(row).NewerThan(newest) {
			return unpack.Corruptf("row with timestamp %d is out of order, out of range, or newer than its block", ts)
		}
	}
	for _, cells := range c.Versions.Cells {
		for row, v := range cells {
			if v.NewerThan(c.Version(row)) {
				return unpack.Corruptf("value is newer than its row")
			}
		}
	}
	if times[len(times)-1] != c.Header.Last {
		return unpack.Corruptf("last timestamp does not match the block header")
	}
	return nil
}
