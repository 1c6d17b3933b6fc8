package wal

import (
	"bytes"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines one Raft group's share of the WAL: the Op with which a caller changes it, and its
// in-memory state, which Log.mu guards. An Op is written as one or more change records (change.go).
// Append and recovery both pass each record to check and then to apply, so they build the same state.

// An Entry is one entry of a group's log. Type is opaque to the log.
type Entry struct {
	Index id.Index
	Term  id.Term
	Type  uint8
	Data  []byte
}

// HardState is the state that a replica must persist before it sends messages that depend on it.
type HardState struct {
	Term   id.Term
	Vote   id.Replica // zero if the replica has not voted in this term
	Commit id.Index
}

// A Position identifies an entry in a group's log.
type Position struct {
	Index id.Index
	Term  id.Term
}

// An Op is one change to a group's log. After a crash, the log contains a prefix of the Ops of an
// Append: none, some or all of them. The fields of an Op take effect in declaration order.
type Op struct {
	Group      id.Group
	Drop       bool       // remove the group and all its data
	Start      *Position  // discard all entries and restart the log after this position
	Hard       *HardState // nil: unchanged
	Meta       []byte     // nil: unchanged; the caller's record of the group, at most MaxMeta bytes
	Entries    []Entry    // contiguous; replaces the log from Entries[0].Index on
	Checkpoint id.Index   // zero: unchanged; the state machine is durable up to this index
	Compact    id.Index   // zero: unchanged; discard the entries up to this index
}

// MaxMeta bounds Op.Meta, in bytes.
const MaxMeta = 64 << 10

// GroupState is the state of one group in the log.
type GroupState struct {
	Group      id.Group
	Hard       HardState
	Start      Position // the log starts after this position; set by Op.Start and Op.Compact
	Last       Position // last entry; equals Start in an empty log
	Checkpoint id.Index
	Meta       []byte
}

// group is the in-memory state of one group.
//
// Invariant: index holds exactly the entries start+1 to last.
type group struct {
	id          id.Group
	hard        HardState
	start, last Position
	checkpoint  id.Index
	meta        []byte
	index       entryIndex
}

func (g *group) state() GroupState {
	return GroupState{Group: g.id, Hard: g.hard, Start: g.start, Last: g.last, Checkpoint: g.checkpoint, Meta: g.meta}
}

// term returns the term of an entry that the group holds, or of its start.
func (g *group) term(index id.Index) id.Term {
	if index == g.start.Index {
		return g.start.Term
	}
	_, e := g.index.at(index)
	return e.term
}

// location identifies a record by its segment, offset and size.
type location struct {
	seg        *segment
	off, bytes int64
	slabStart  int64 // offset of the record's slab; its extent must not begin earlier
}

// apply applies the change record at p to g, in the order of the fields of Op. The caller must
// have validated c with check.
func (g *group) apply(c *change, p location) {
	if c.flags&hasStart != 0 {
		g.index.clear()
		g.start, g.last = c.start, c.start
	}
	if c.flags&hasHard != 0 {
		g.hard = c.hard
	}
	if c.flags&hasMeta != 0 {
		g.meta = bytes.Clone(c.meta)
	}
	if c.flags&hasEntries != 0 {
		e := &c.entries
		g.index.truncate(e.first)
		g.index.add(p.seg, e, p.off, p.bytes, p.slabStart)
		g.last = Position{Index: e.last(), Term: e.term}
	}
	if c.flags&hasCheckpoint != 0 {
		g.checkpoint = c.checkpoint
	}
	if c.flags&hasCompact != 0 && c.compact.Index > g.start.Index {
		g.index.compact(c.compact.Index)
		g.start = c.compact
	}
}

// check returns an error if c cannot be applied to g.
func (g *group) check(c *change) error {
	start, last := g.start.Index, g.last.Index
	if c.flags&hasStart != 0 {
		start, last = c.start.Index, c.start.Index
	}
	if c.flags&hasEntries != 0 {
		if c.entries.first <= start || c.entries.first > last+1 {
			return fmt.Errorf("entries of group %d starting at %d do not fit a log with entries %d to %d",
				g.id, c.entries.first, start+1, last)
		}
		last = c.entries.last()
	}
	if c.flags&hasCompact != 0 && c.compact.Index > last {
		return fmt.Errorf("compaction of group %d at %d is beyond the last entry %d", g.id, c.compact.Index, last)
	}
	return nil
}

// completeCompact fills in the term of the compaction in c, or removes the compaction if it has
// no effect.
func (g *group) completeCompact(c *change) {
	if c.flags&hasCompact == 0 {
		return
	}

	start := g.start
	if c.flags&hasStart != 0 {
		start = c.start
	}
	switch {
	case c.compact.Index <= start.Index:
		c.flags &^= hasCompact
	case c.flags&hasEntries != 0 && c.compact.Index >= c.entries.first:
		c.compact.Term = c.entries.term
	default:
		c.compact.Term = g.term(c.compact.Index)
	}
}
