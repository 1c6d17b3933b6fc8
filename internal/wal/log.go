package wal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the Log, the Ops that change it, and the in-memory state of each group, which
// Log.mu guards. Append encodes an Op into the tail (tail.go) and applies it to its group at once,
// before it is durable. Recovery replays records through the same code.

// Options configures a Log. Zero values select the defaults.
type Options struct {
	// SegmentBytes is the size of a segment file. The default is 64 MiB. A segment grows beyond
	// it if a record does not fit in any segment or no spare segment is available.
	SegmentBytes int64
	// Reserve is the number of spare segments that entries may not use once the disk is full.
	// The default is 2, which allows all other records to be written indefinitely: the summary
	// in one segment supersedes those records in the previous one.
	Reserve int
	// CacheBytes is the amount of recently written data kept in memory for Entries. The default
	// is 4 MiB.
	CacheBytes int
	// ID identifies the log if Open creates it. Zero selects a random ID.
	ID uint64
}

func (o Options) withDefaults() Options {
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.Reserve = cmp.Or(o.Reserve, 2)
	o.CacheBytes = cmp.Or(o.CacheBytes, 4<<20)
	return o
}

// minSegmentBytes prevents tests from using segments too small to hold anything.
const minSegmentBytes = 4 << 10

// Errors that callers must distinguish.
var (
	// ErrFull means that the disk is full. If Append returns it, nothing was changed. If Flush or
	// Sync returns it, the batch is not durable and the call may be retried.
	ErrFull = errors.New("no disk space left for the WAL")
	// ErrCompacted means that the requested entries are no longer in the log.
	ErrCompacted = errors.New("entries have been compacted")
	// ErrBeyondEnd means that the requested entries are not in the log yet.
	ErrBeyondEnd = errors.New("entries are beyond the end of the WAL")
	// ErrNoGroup means that the group is not in the log.
	ErrNoGroup = errors.New("group is not in the WAL")
	// ErrClosed means that the log has been closed.
	ErrClosed = errors.New("WAL is closed")
)

// A Log is the write-ahead log of all groups of a host. It starts no goroutine and reads no clock.
//
// Append, Entries, Term, Groups, Sequence and Full are safe for concurrent use. Append changes
// only memory, and appended entries are readable immediately. Flush and Sync must be called from
// one goroutine, and Maintain from one goroutine, which may be a different one. Close must be the
// last call. mu is never held during I/O.
//
// An I/O error other than a full disk poisons the log, because the state of the disk is then
// unknown. The failed call and all later calls return the error. Only a new Open can recover.
type Log struct {
	fs   FS
	opt  Options
	lock io.Closer // the directory lock
	id   uint64    // stored in every segment header, to detect files of another log

	start uint64 // last batch found by Open

	newSpare *segment // segment being zero-filled; owned by Maintain
	filled   int64    // bytes written to newSpare

	mu struct {
		sync.Mutex
		err    error // set once poisoned or closed
		groups map[id.Group]*group
		active *segment   // the segment that receives new records
		older  []*segment // segments still needed, by number
		tail   tail       // write buffers and batch numbers
		pool   pool       // spare and obsolete segments
	}
}

// Append buffers ops, in order, for the next Flush. It does no I/O and does not retain ops.
//
// Append panics if an op is invalid: its entries would leave a log gap, it compacts beyond the
// last entry, or its Meta is too large. An Append without ops requests an empty batch, which
// checks that the disk still responds.
func (l *Log) Append(ops []Op) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return l.mu.err
	}
	if !l.hasSpaceLocked(ops) {
		return ErrFull
	}
	l.mu.tail.batchRequested = true
	for i := range ops {
		l.appendOpLocked(&ops[i])
	}
	return nil
}

// appendOpLocked encodes op into the write buffer and applies it to its group. Large entries, or
// entries of several terms, take several records. An op without entries takes at most one.
func (l *Log) appendOpLocked(op *Op) {
	checkOp(op)
	entries := len(op.Entries) > 0
	for i, first := 0, true; first || i < len(op.Entries); first = false {
		var c change
		c, i = nextChange(op, i)
		if c.flags == 0 {
			return
		}
		g := l.groupForLocked(op.Group, &c)
		if g == nil {
			return
		}
		if err := g.check(&c); err != nil {
			panic("wal: " + err.Error())
		}
		g.completeCompact(&c)
		size := recordSize(c.size())
		b, p := l.allocLocked(size, entries)
		b = c.append(b)
		sealRecord(b, p.seg.salt, p.off, kindChange, c.flags, op.Group)
		l.applyLocked(g, &c, p)
	}
}

// checkOp panics if op is invalid regardless of the state of the log.
func checkOp(op *Op) {
	if op.Group == 0 {
		panic("wal: group 0")
	}
	if len(op.Meta) > MaxMeta {
		panic(fmt.Sprintf("wal: metadata of group %d has %d bytes, the limit is %d", op.Group, len(op.Meta), MaxMeta))
	}
	for i := range op.Entries {
		e := &op.Entries[i]
		if e.Index != op.Entries[0].Index+id.Index(i) {
			panic(fmt.Sprintf("wal: entry %d of group %d follows entry %d", e.Index, op.Group, op.Entries[i-1].Index))
		}
		if len(e.Data) > MaxEntry {
			panic(fmt.Sprintf("wal: entry %d of group %d has %d bytes, the limit is %d", e.Index, op.Group, len(e.Data), MaxEntry))
		}
	}
}

// groupForLocked returns the group that c applies to. It returns a new group if n is unknown or c
// drops it, and nil if c only drops a group that does not exist.
func (l *Log) groupForLocked(n id.Group, c *change) *group {
	g := l.mu.groups[n]
	if c.flags&hasDrop == 0 && g != nil {
		return g
	}
	if c.flags == hasDrop && g == nil {
		return nil
	}
	return &group{id: n}
}

// applyLocked applies the record at p to the in-memory state. g comes from groupForLocked.
func (l *Log) applyLocked(g *group, c *change, p location) {
	if c.flags&hasDrop != 0 {
		if old := l.mu.groups[g.id]; old != nil {
			old.index.clear()
			delete(l.mu.groups, g.id)
		}
		if c.flags == hasDrop {
			return
		}
	}
	l.mu.groups[g.id] = g
	g.apply(c, p)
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

// Groups returns the state of every group, ordered by group.
func (l *Log) Groups() []GroupState {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := make([]GroupState, 0, len(l.mu.groups))
	for _, g := range l.groupsLocked() {
		list = append(list, g.state())
	}
	return list
}

// groupsLocked returns all groups, ordered by group.
func (l *Log) groupsLocked() []*group {
	return slices.SortedFunc(maps.Values(l.mu.groups), func(a, b *group) int { return cmp.Compare(a.id, b.id) })
}

// Sequence returns the number of the last durable batch. It increases over the whole life of the
// directory, so a smaller number than before indicates a stale data directory.
func (l *Log) Sequence() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.tail.durable
}

// StartSequence returns the number of the last batch that Open found, before it wrote any itself.
// It is used to detect a stale data directory.
func (l *Log) StartSequence() uint64 { return l.start }

// LastDataSequence returns the number of a durable batch after which all durable batches are empty. Unlike
// Sequence, it does not advance while an idle log only probes its disk.
func (l *Log) LastDataSequence() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.tail.lastDurableData
}

// Close makes all appended data durable, records that fact in the log, and unlocks the directory.
// No other call may be in progress.
func (l *Log) Close() error {
	return errors.Join(l.confirm(), l.closeFiles())
}

// Abandon closes the log and unlocks the directory without writing. Data that was appended but not
// synced may be lost.
func (l *Log) Abandon() error { return l.closeFiles() }

func (l *Log) closeFiles() error {
	l.mu.Lock()
	files := slices.Concat(l.mu.older, l.mu.pool.spares, l.mu.pool.retiring, l.mu.pool.dead)
	if l.mu.active != nil {
		files = append(files, l.mu.active)
	}
	if l.newSpare != nil {
		files = append(files, l.newSpare)
	}
	l.mu.err = ErrClosed
	l.mu.Unlock()
	var errs []error
	for _, s := range files {
		errs = append(errs, s.file.Close())
	}
	return errors.Join(append(errs, l.lock.Close())...)
}

// poison marks the log as failed and returns the error that all later calls return.
func (l *Log) poison(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err == nil {
		l.mu.err = fmt.Errorf("the WAL has failed and this process must stop: %w", err)
	}
	return l.mu.err
}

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
			return fmt.Errorf("entries of group %d starting at %d do not fit a log with entries %d to %d", g.id, c.entries.first, start+1, last)
		}
		last = c.entries.last()
	}
	if c.flags&hasCompact != 0 && c.compact.Index > last {
		return fmt.Errorf("compaction of group %d at %d is beyond the last entry %d", g.id, c.compact.Index, last)
	}
	return nil
}
