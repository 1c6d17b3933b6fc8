package wal

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes and decodes the body of a change record, the on-disk form of an Op; record.go
// adds the header and the checksum. An Op takes several records if its entries are large or span
// several terms. The code keeps no state.
//
// An Op is one update to a group's log. The record's flags select the fields of the body, which
// appear in this order. Sizes are in bytes:
//
//	hasDrop        0     the flag alone removes the group
//	hasStart       16    the position (index and term) after which the log restarts
//	hasHard        24    Raft's term, vote and commit index
//	hasMeta        4+n   the length of the group's metadata, and its bytes
//	hasCheckpoint  8     the index up to which the state is durable without the log
//	hasCompact     16    the position up to which entries are discarded
//	hasEntries     20+n  first index (8), term (8) and count (4), then the entries

// Flags for the fields of a change record.
const (
	hasDrop uint8 = 1 << iota
	hasStart
	hasHard
	hasMeta
	hasCheckpoint
	hasCompact
	hasEntries
)

// Bounds of a record.
const (
	// MaxEntry bounds Entry.Data, in bytes.
	MaxEntry = 64 << 20
	// recordTarget is the amount of entry data that ends a record. It is small because a record
	// is always read and verified as a whole.
	recordTarget = 64 << 10
	// maxIndex limits decoded indexes so that arithmetic on them cannot overflow.
	maxIndex = 1 << 62
)

// change is the part of an Op that goes into one record. Its entries have one term and a limited
// total size.
type change struct {
	flags      uint8
	start      Position
	hard       HardState
	meta       []byte
	checkpoint id.Index
	compact    Position
	entries    entryBlock
}

// entryBlock is a sequence of entries of one term. Each is encoded as its type, the length of its
// data as a varint, and the data.
// A block that is being written uses list, and a block that was read uses bytes.
type entryBlock struct {
	first id.Index
	term  id.Term
	count uint32
	bytes []byte // encoded entries; set when parsed from a record
	list  []Entry
}

// nextChange returns the change for the next record of op, starting at op.Entries[i], and the
// position of the first entry that it leaves out. The other fields of op go into the first and the
// last change.
func nextChange(op *Op, i int) (change, int) {
	var c change
	if i == 0 {
		if op.Drop {
			c.flags |= hasDrop
		}
		if op.Start != nil {
			c.flags |= hasStart
			c.start = *op.Start
		}
		if op.Hard != nil {
			c.flags |= hasHard
			c.hard = *op.Hard
		}
		if op.Meta != nil {
			c.flags |= hasMeta
			c.meta = op.Meta
		}
	}

	if i < len(op.Entries) {
		j := changeEnd(op.Entries, i)
		c.flags |= hasEntries
		c.entries = entryBlock{
			first: op.Entries[i].Index, term: op.Entries[i].Term,
			count: uint32(j - i), list: op.Entries[i:j],
		}
		i = j
	}

	// The checkpoint and the compaction may refer to the op's own entries, so they must not take effect before the
	// last of those.
	if i == len(op.Entries) {
		if op.Checkpoint != 0 {
			c.flags |= hasCheckpoint
			c.checkpoint = op.Checkpoint
		}
		if op.Compact != 0 {
			c.flags |= hasCompact
			c.compact.Index = op.Compact
		}
	}
	return c, i
}

// changeEnd returns the end of the run of entries that starts at i, has one term, and holds at most
// about recordTarget bytes.
func changeEnd(entries []Entry, i int) int {
	bytes := len(entries[i].Data)
	j := i + 1
	for j < len(entries) && entries[j].Term == entries[i].Term && bytes < recordTarget {
		bytes += len(entries[j].Data)
		j++
	}
	return j
}

// size returns the length of the encoded body of c.
func (c *change) size() int {
	n := 0
	if c.flags&hasStart != 0 {
		n += 16
	}
	if c.flags&hasHard != 0 {
		n += 24
	}
	if c.flags&hasMeta != 0 {
		n += 4 + len(c.meta)
	}
	if c.flags&hasCheckpoint != 0 {
		n += 8
	}
	if c.flags&hasCompact != 0 {
		n += 16
	}
	if c.flags&hasEntries != 0 {
		n += 20
		for i := range c.entries.list {
			data := len(c.entries.list[i].Data)
			n += 1 + uvarintLen(uint64(data)) + data
		}
	}
	return n
}

// uvarintLen returns the encoded length of v: 7 bits per byte, rounded up, and one byte for zero.
func uvarintLen(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

// append appends the encoded body of c to b.
func (c *change) append(b []byte) []byte {
	if c.flags&hasStart != 0 {
		b = appendPosition(b, c.start)
	}
	if c.flags&hasHard != 0 {
		b = appendHard(b, c.hard)
	}
	if c.flags&hasMeta != 0 {
		b = append(appendUint32(b, uint32(len(c.meta))), c.meta...)
	}
	if c.flags&hasCheckpoint != 0 {
		b = appendUint64(b, uint64(c.checkpoint))
	}
	if c.flags&hasCompact != 0 {
		b = appendPosition(b, c.compact)
	}
	if c.flags&hasEntries != 0 {
		e := &c.entries
		b = appendUint32(appendUint64(appendUint64(b, uint64(e.first)), uint64(e.term)), e.count)
		for i := range e.list {
			b = append(b, e.list[i].Type)
			b = binary.AppendUvarint(b, uint64(len(e.list[i].Data)))
			b = append(b, e.list[i].Data...)
		}
	}
	return b
}

// parseChange decodes and validates the body of a record, including all its entries.
func parseChange(rec record) (change, error) {
	c := change{flags: rec.flags}
	if c.flags >= hasEntries<<1 {
		return c, fmt.Errorf("change of group %d has unknown flags %#x", rec.group, c.flags)
	}

	r := reader{unpack.From(rec.body)}
	if c.flags&hasStart != 0 {
		c.start = r.position()
	}
	if c.flags&hasHard != 0 {
		c.hard = r.hard()
	}
	if c.flags&hasMeta != 0 {
		n := r.Uint32()
		if n > MaxMeta {
			return c, fmt.Errorf("metadata of group %d has %d bytes, the limit is %d", rec.group, n, MaxMeta)
		}
		c.meta = r.Bytes(uint64(n))
	}
	if c.flags&hasCheckpoint != 0 {
		c.checkpoint = id.Index(r.Uint64())
	}
	if c.flags&hasCompact != 0 {
		c.compact = r.position()
	}
	if c.flags&hasEntries != 0 {
		e := &c.entries
		e.first, e.term, e.count = id.Index(r.Uint64()), id.Term(r.Uint64()), r.Uint32()
		e.bytes = r.Bytes(uint64(len(r.Rest())))
		if r.Err() == nil {
			if err := e.check(); err != nil {
				return c, fmt.Errorf("entries of group %d: %w", rec.group, err)
			}
		}
	}

	if max(c.start.Index, c.compact.Index) > maxIndex {
		return c, fmt.Errorf("change of group %d has an index out of range", rec.group)
	}
	if r.Err() != nil || len(r.Rest()) != 0 {
		return c, fmt.Errorf("change of group %d has the wrong length %d", rec.group, len(rec.body))
	}
	return c, nil
}

// last returns the index of the last entry.
func (e *entryBlock) last() id.Index { return e.first + id.Index(e.count) - 1 }

// check validates the encoded entries.
func (e *entryBlock) check() error {
	if e.first == 0 || e.count == 0 || e.first > maxIndex {
		return fmt.Errorf("invalid range of %d entries starting at index %d", e.count, e.first)
	}

	rest := e.bytes
	for i := range e.count {
		_, after, err := nextEntry(rest)
		if err != nil {
			return fmt.Errorf("entry %d: %w", e.first+id.Index(i), err)
		}
		rest = after
	}
	if len(rest) != 0 {
		return fmt.Errorf("%d trailing bytes after entry %d", len(rest), e.last())
	}
	return nil
}

// nextEntry decodes the first entry in b, without index and term, and returns the remaining bytes.
func nextEntry(b []byte) (Entry, []byte, error) {
	if len(b) == 0 {
		return Entry{}, nil, fmt.Errorf("missing")
	}
	n, width := binary.Uvarint(b[1:])
	if width <= 0 || n > uint64(len(b)-1-width) {
		return Entry{}, nil, fmt.Errorf("length exceeds the record")
	}
	start := 1 + width
	end := start + int(n)
	return Entry{Type: b[0], Data: b[start:end:end]}, b[end:], nil
}

// collect appends the entries of e in [lo, hi) to out. Their data aliases e.bytes.
func (e *entryBlock) collect(out []Entry, lo, hi id.Index) ([]Entry, error) {
	rest := e.bytes
	for at := e.first; at <= e.last() && at < hi; at++ {
		entry, after, err := nextEntry(rest)
		if err != nil {
			return out, fmt.Errorf("entry %d: %w", at, err)
		}
		rest = after
		if at >= lo {
			entry.Index, entry.Term = at, e.term
			out = append(out, entry)
		}
	}
	return out, nil
}
