package wal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the Log and its Append. Append encodes each Op into the write buffer (tail.go) and
// applies it to its group's in-memory state (group.go) at once, before it is durable. Log.mu guards both.
//
// The log is a sequence of segment files. Each begins with a summary of the state of all groups.
// A batch is the numbered set of records that one Flush ends.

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
	// SkipBatches is the StartSequence of the log if Open creates it.
	SkipBatches uint64
	// TermOf returns the term of a group's entry as the group's state alone determines it, or zero if it
	// does not. Open needs it to use a damaged segment (damage.go). By default no term is known.
	TermOf func(GroupState, id.Index) id.Term
	// StrictReads makes Open return the error of a failed read, and give up nothing. By default it takes the
	// bytes for damaged (sector.go). It has no effect after Open.
	StrictReads bool
	// CheckSequence, if not nil, receives the StartSequence before Open writes, and may make Open fail.
	CheckSequence func(uint64) error
}

func (o Options) withDefaults() Options {
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	if o.TermOf == nil {
		o.TermOf = func(GroupState, id.Index) id.Term { return 0 }
	}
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
// A write error other than a full disk poisons the log, because the state of the disk is then
// unknown. The failed call and all later calls return the error. Only a new Open can recover.
type Log struct {
	fs   FS
	opt  Options
	lock io.Closer // the directory lock
	id   uint64    // stored in every segment header, to detect files of another log

	start uint64 // last batch found by Open

	newSpare *segment // segment being zero-filled; owned by Maintain
	filled   int64    // bytes written to newSpare
	marker   marker   // the one in the directory; owned by Maintain

	mu struct {
		sync.Mutex
		err    error // set once poisoned or closed
		groups map[id.Group]*group
		active *segment   // the segment that receives new records
		older  []*segment // segments still needed, by number
		tail   tail       // write buffers and batch numbers
		pool   pool       // spare and obsolete segments

		damage *DamageError // the latest that TakeDamage has to report, or nil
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
	l.refresh()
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
