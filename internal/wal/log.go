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

// Options of a Log. Zero values mean the defaults.
type Options struct {
	// SegmentBytes is the length of a segment file; default 64 MiB. Only what
	// fits in no segment makes a longer one.
	SegmentBytes int64
	// Reserve is how many zero-filled segments are out of bounds for entries
	// once the disk is full; default 2. With two, everything but entries can be
	// written for ever: what it leaves behind in one is superseded by the
	// summary in the next.
	Reserve int
	// CacheBytes is how much of what was written last stays in memory for
	// Entries; default 4 MiB.
	CacheBytes int
	// ID is the identity of a log that is made by Open; zero: drawn at random.
	ID uint64
}

func (o Options) withDefaults() Options {
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.Reserve = cmp.Or(o.Reserve, 2)
	o.CacheBytes = cmp.Or(o.CacheBytes, 4<<20)
	return o
}

// minSegmentBytes keeps tests from segments that hold nothing.
const minSegmentBytes = 4 << 10

// The errors that a caller must tell apart.
var (
	// ErrFull means that the disk has no room for entries, and nothing was
	// changed; or, from Flush and Sync, that nothing has been made durable and
	// that another try may be.
	ErrFull = errors.New("no space left for the log")
	// ErrCompacted means that the entries asked for are no longer in the log.
	ErrCompacted = errors.New("entries are compacted away")
	// ErrBeyond means that the entries asked for are not in the log yet.
	ErrBeyond = errors.New("entries are beyond the end of the log")
	// ErrNoGroup means that the log does not know the group.
	ErrNoGroup = errors.New("group is not in the log")
	// ErrClosed means that the log has been closed.
	ErrClosed = errors.New("log is closed")
)

// Log is the log of all groups of a host. It starts no goroutine and reads no
// clock.
//
// Append, Entries, Term, Groups, Sequence and Full may be called by any
// goroutine; the first changes memory only, and what it has appended can be
// read at once. Flush and Sync belong to one goroutine, Maintain to one, which
// may be another. Close comes last. mu is never held over I/O.
//
// After an I/O error, other than a full disk, the log is poisoned: nobody
// knows what is on the disk, so that call and all later ones return the error,
// and only a new Open, which reads and writes everything again, may go on.
type Log struct {
	fs   FS
	opt  Options
	lock io.Closer
	id   uint64

	start uint64 // the last batch that Open found

	making *segment // being filled with zeros; owned by Maintain
	filled int64    // up to here

	mu struct {
		sync.Mutex
		err    error // not nil: poisoned or closed
		groups map[id.Group]*group
		active *segment
		older  []*segment // still needed, by number
		tail   tail
		pool   pool
	}
}

// Append notes ops, in order, to be written by the next Flush. It does no I/O.
// It keeps nothing of ops.
//
// Ops that do not fit the log (a gap before the entries, a compaction behind the end,
// too large a Meta) are a broken promise of the caller, and it panics.
// An Append without ops asks for a batch that holds nothing, which tells
// whether the disk still answers.
func (l *Log) Append(ops []Op) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return l.mu.err
	}
	if !l.hasRoomLocked(ops) {
		return ErrFull
	}
	l.mu.tail.wanted = true
	for i := range ops {
		l.appendOpLocked(&ops[i])
	}
	return nil
}

func (l *Log) appendOpLocked(op *Op) {
	checkOp(op)
	entries := len(op.Entries) > 0
	for i, first := 0, true; first || i < len(op.Entries); first = false {
		var c change
		c, i = nextPart(op, i)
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
		b, p := l.placeLocked(size, entries)
		b = c.append(b)
		sealRecord(b, p.seg.salt, p.off, kindChange, c.flags, op.Group)
		l.applyLocked(g, &c, p)
	}
}

// checkOp panics over what no log may hold.
func checkOp(op *Op) {
	if op.Group == 0 {
		panic("wal: group 0")
	}
	if len(op.Meta) > MaxMeta {
		panic(fmt.Sprintf("wal: meta of group %d has %d bytes, at most %d", op.Group, len(op.Meta), MaxMeta))
	}
	for i := range op.Entries {
		e := &op.Entries[i]
		if e.Index != op.Entries[0].Index+id.Index(i) {
			panic(fmt.Sprintf("wal: entry %d of group %d follows entry %d", e.Index, op.Group, op.Entries[i-1].Index))
		}
		if len(e.Data) > MaxEntry {
			panic(fmt.Sprintf("wal: entry %d of group %d has %d bytes, at most %d", e.Index, op.Group, len(e.Data), MaxEntry))
		}
	}
}

// groupForLocked returns the group that c is about to change: a new one if it is not
// known or c drops it, nil if there is nothing to drop.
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

// applyLocked brings memory to what the record at p says. g came from groupForLocked.
func (l *Log) applyLocked(g *group, c *change, p place) {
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

// completeCompact adds the term to a compaction, or takes away one of nothing.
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

// Sequence is the number of the last durable batch. It grows with every one,
// over the whole life of the directory: a directory that shows a smaller
// number than before is an old copy.
func (l *Log) Sequence() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.tail.durable
}

// StartSequence is the number of the last batch that Open found, before it wrote any
// itself. It is what tells an old copy of a directory from the directory.
func (l *Log) StartSequence() uint64 { return l.start }

// Changed is the number of a durable batch after which nothing but empty ones
// has become durable: unlike Sequence, it stands still in an idle log whose disk
// is only asked whether it answers.
func (l *Log) Changed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.tail.changed
}

// Close makes everything appended durable, says so in the log, and gives the
// directory free. No other call may be under way.
func (l *Log) Close() error {
	return errors.Join(l.confirm(), l.closeFiles())
}

// Abandon gives the directory free without writing anything: what was appended
// and not synced may or may not be there afterwards.
func (l *Log) Abandon() error { return l.closeFiles() }

func (l *Log) closeFiles() error {
	l.mu.Lock()
	files := slices.Concat(l.mu.older, l.mu.pool.spares, l.mu.pool.retiring, l.mu.pool.dead)
	if l.mu.active != nil {
		files = append(files, l.mu.active)
	}
	if l.making != nil {
		files = append(files, l.making)
	}
	l.mu.err = ErrClosed
	l.mu.Unlock()
	var errs []error
	for _, s := range files {
		errs = append(errs, s.file.Close())
	}
	return errors.Join(append(errs, l.lock.Close())...)
}

// poison notes that the log can't be trusted any more and returns what every
// later call returns.
func (l *Log) poison(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err == nil {
		l.mu.err = fmt.Errorf("the log has failed and this process must stop: %w", err)
	}
	return l.mu.err
}

// Entry is one entry of one group's log. Type is the caller's; the log keeps it.
type Entry struct {
	Index id.Index
	Term  id.Term
	Type  uint8
	Data  []byte
}

// HardState is what a replica must remember before it says anything about it.
type HardState struct {
	Term   id.Term
	Vote   id.Replica // zero: none in this term
	Commit id.Index
}

// Position is a place in a group's log.
type Position struct {
	Index id.Index
	Term  id.Term
}

// Op is one change of one group's log. All Ops of one Append reach the disk
// together or, after a crash, none of them or a prefix of them, in order.
// Within an Op the fields take effect in the order in which they stand here.
type Op struct {
	Group      id.Group
	Drop       bool       // forget the group and everything in it
	Start      *Position  // the log now starts after this position; entries before and after are gone
	Hard       *HardState // nil: unchanged
	Meta       []byte     // nil: unchanged; the caller's record of the group, at most MaxMeta bytes
	Entries    []Entry    // contiguous; replaces the log from Entries[0].Index on
	Checkpoint id.Index   // zero: unchanged; up to here the state machine needs no log after a power cut
	Compact    id.Index   // zero: unchanged; entries up to here are no longer needed by anyone
}

// MaxMeta bounds Op.Meta, in bytes.
const MaxMeta = 64 << 10

// GroupState is what the log knows about one group.
type GroupState struct {
	Group      id.Group
	Hard       HardState
	Start      Position // the log starts after it (moved by Start and by Compact)
	Last       Position // last entry; equals Start in an empty log
	Checkpoint id.Index
	Meta       []byte
}

// group is what the log knows about one group.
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

// place is where a record stands.
type place struct {
	seg        *segment
	off, bytes int64
	floor      int64 // an extent does not begin before this
}

// apply changes the group by one change record that stands at p. It panics
// when the change does not fit the group: then the caller has broken its
// promise, and nothing that it says may reach the disk. parts of an Op are in
// the order of its fields.
func (g *group) apply(c *change, p place) {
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
		g.index.add(p.seg, e, p.off, p.bytes, p.floor)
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

// check says why c can't be applied to g.
func (g *group) check(c *change) error {
	start, last := g.start.Index, g.last.Index
	if c.flags&hasStart != 0 {
		start, last = c.start.Index, c.start.Index
	}
	if c.flags&hasEntries != 0 {
		if c.entries.first <= start || c.entries.first > last+1 {
			return fmt.Errorf("entries of group %d from %d on do not fit a log of %d to %d", g.id, c.entries.first, start+1, last)
		}
		last = c.entries.last()
	}
	if c.flags&hasCompact != 0 && c.compact.Index > last {
		return fmt.Errorf("compaction of group %d at %d is behind the last entry %d", g.id, c.compact.Index, last)
	}
	return nil
}
