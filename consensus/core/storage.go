package core

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file presents a group's part of the shared WAL to the Raft library (groupLog). It never
// writes to the WAL: the machine emits Write effects, and keeps the entries in memory at least
// until they are durable. Older entries are read through LogReader, inside Step.

// LogReader gives read access to the WAL. *wal.Log implements it.
type LogReader interface {
	// Groups returns the state of every group, ordered by group.
	Groups() []wal.GroupState
	// Entries returns entries lo..hi-1 of a group, at least one and then as
	// many as fit in maxBytes.
	Entries(g id.Group, lo, hi id.Index, maxBytes uint64) ([]wal.Entry, error)
	// Term returns the term of entry i of a group.
	Term(g id.Group, i id.Index) (id.Term, error)
	// CompactableIndex returns the last index of a group that may be compacted while retaining
	// keepBytes of its log, or zero if there is none. It does no I/O.
	CompactableIndex(g id.Group, keepBytes uint64) id.Index
	// DamagedIndex returns the index up to which a group must be compacted because the disk may have lost
	// those entries, or zero. It does not exceed the checkpoint, and does no I/O.
	DamagedIndex(g id.Group) id.Index
	// Pinned returns the disk space, in bytes, that is needed to retain the entries of a group
	// above after. It does no I/O.
	Pinned(g id.Group, after id.Index) uint64
}

// groupLog is one group's log as the Raft library reads it: the newest entries
// from memory, older ones from the disk. It implements raft.Storage.
//
// It belongs to its group, and so to the Machine. It has no lock.
//
// For example, with start at 10, last at 20, durable 18 and five entries in recent:
//
//	up to 10   compacted
//	11 to 15   read from the WAL
//	16 to 18   read from recent; also durable in the WAL
//	19 to 20   read from recent; a power failure may lose them
//
// Invariants:
//   - recent has no gaps. Unless it is empty, it begins after start and ends at last.
//   - Every entry after start, up to last, can be read from recent or from reader, unless it is
//     checkpointed and the disk has lost it.
//   - durable <= last.Index. After restart replaces the log for a snapshot, durable is zero until
//     that Write is synced, because a power failure could still bring back the old log.
type groupLog struct {
	group  id.Group
	reader LogReader

	start    wal.Position                     // the log starts after it
	last     wal.Position                     // the last entry, durable or not
	durable  id.Index                         // the last entry that is synced
	hard     wal.HardState                    // term, vote and commit index, durable or not
	initial  *raftpb.ConfState                // the members with which the Raft node starts
	snapshot func() (*raftpb.Snapshot, error) // implements Snapshot

	recent      []*raftpb.Entry // the newest entries, including all that are not durable
	recentBytes uint64          // sum of entryBytes over recent

	// unsynced lists the appends that were handed to the WAL and are not
	// durable yet, oldest first.
	unsynced []appended
}

// appended records that the entries up to last become durable with Write seq.
type appended struct {
	seq  uint64
	last id.Index
}

// keepRecentBytes bounds the entries kept in memory for a group once they are
// applied and durable. A replica that lags further is served from the disk.
const keepRecentBytes = 4 << 20

func (l *groupLog) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	term, vote, commit := uint64(l.hard.Term), uint64(l.hard.Vote), uint64(l.hard.Commit)
	return &raftpb.HardState{Term: &term, Vote: &vote, Commit: &commit}, l.initial, nil
}

func (l *groupLog) FirstIndex() (uint64, error)         { return uint64(l.start.Index) + 1, nil }
func (l *groupLog) LastIndex() (uint64, error)          { return uint64(l.last.Index), nil }
func (l *groupLog) Snapshot() (*raftpb.Snapshot, error) { return l.snapshot() }

// oldest is the index of the first entry in memory, last+1 if there is none.
func (l *groupLog) oldest() id.Index { return l.last.Index + 1 - id.Index(len(l.recent)) }

func (l *groupLog) Term(i uint64) (uint64, error) {
	t, err := l.term(id.Index(i))
	return uint64(t), err
}

func (l *groupLog) term(i id.Index) (id.Term, error) {
	switch {
	case i == l.last.Index:
		return l.last.Term, nil
	case i == l.start.Index:
		return l.start.Term, nil
	case i < l.start.Index:
		return 0, raft.ErrCompacted
	case i > l.last.Index:
		return 0, raft.ErrUnavailable
	case i >= l.oldest():
		return id.Term(l.recent[i-l.oldest()].GetTerm()), nil
	}

	t, err := l.reader.Term(l.group, i)
	if err != nil {
		return 0, fmt.Errorf("read term of entry %d of group %d: %w", i, l.group, err)
	}
	return t, nil
}

func (l *groupLog) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	switch {
	case id.Index(lo) <= l.start.Index:
		return nil, raft.ErrCompacted
	case id.Index(hi) > l.last.Index+1:
		return nil, raft.ErrUnavailable
	}

	if id.Index(lo) < l.oldest() {
		return l.entriesFromDisk(id.Index(lo), min(id.Index(hi), l.oldest()), maxBytes)
	}

	from := l.recent[id.Index(lo)-l.oldest() : id.Index(hi)-l.oldest()]
	var bytes uint64
	for i, e := range from {
		bytes += entryBytes(e)
		if bytes > maxBytes && i > 0 {
			return from[:i:i], nil
		}
	}
	return from[:len(from):len(from)], nil
}

func (l *groupLog) entriesFromDisk(lo, hi id.Index, maxBytes uint64) ([]*raftpb.Entry, error) {
	stored, err := l.reader.Entries(l.group, lo, hi, maxBytes)
	if errors.Is(err, wal.ErrCompacted) { // the disk has lost them; compactDamaged follows
		return nil, raft.ErrCompacted
	}
	if err != nil {
		return nil, fmt.Errorf("read entries %d to %d of group %d: %w", lo, hi-1, l.group, err)
	}
	if len(stored) == 0 {
		return nil, errors.New("the WAL returned no entries")
	}

	es := make([]*raftpb.Entry, len(stored))
	for i := range stored {
		es[i] = raftEntry(&stored[i])
	}
	return es, nil
}

// append adds entries that will become durable with Write seq.
func (l *groupLog) append(seq uint64, es []*raftpb.Entry) {
	if len(es) == 0 {
		return
	}
	first := id.Index(es[0].GetIndex())
	if first > l.last.Index+1 || first <= l.start.Index {
		panic(fmt.Sprintf("group %d: append from %d to a log from %d to %d", l.group, first, l.start.Index, l.last.Index))
	}

	if first <= l.last.Index {
		l.truncate(first)
	}

	l.recent = append(l.recent, es...)
	for _, e := range es {
		l.recentBytes += entryBytes(e)
	}
	end := es[len(es)-1]
	l.last = wal.Position{Index: id.Index(end.GetIndex()), Term: id.Term(end.GetTerm())}
	l.unsynced = append(l.unsynced, appended{seq: seq, last: l.last.Index})
}

// truncate drops the entries from first on: another leader has replaced them.
func (l *groupLog) truncate(first id.Index) {
	if oldest := l.oldest(); first > oldest {
		for _, e := range l.recent[first-oldest:] {
			l.recentBytes -= entryBytes(e)
		}
		l.recent = l.recent[: first-oldest : first-oldest]
	} else {
		l.recent, l.recentBytes = nil, 0
	}

	l.durable = min(l.durable, first-1)
	for i := range l.unsynced {
		l.unsynced[i].last = min(l.unsynced[i].last, first-1)
	}
}

// restart discards the log and starts it after position at. Write seq makes this durable.
func (l *groupLog) restart(seq uint64, at wal.Position) {
	l.start, l.last, l.durable = at, at, 0
	l.recent, l.recentBytes = nil, 0
	l.unsynced = []appended{{seq: seq, last: at.Index}}
}

// written records that everything up to Write seq is durable.
func (l *groupLog) written(seq uint64) {
	n := 0
	for n < len(l.unsynced) && l.unsynced[n].seq <= seq {
		l.durable = max(l.durable, l.unsynced[n].last)
		n++
	}
	if n > 0 {
		l.unsynced = append(l.unsynced[:0], l.unsynced[n:]...)
	}
}

// shrink evicts durable, applied entries from memory. It starts when the cached entries exceed
// twice keepRecentBytes and stops at keepRecentBytes.
func (l *groupLog) shrink(applied id.Index) {
	if l.recentBytes <= 2*keepRecentBytes {
		return
	}
	upTo, n := min(applied, l.durable), 0
	for n < len(l.recent) && l.recentBytes > keepRecentBytes && id.Index(l.recent[n].GetIndex()) <= upTo {
		l.recentBytes -= entryBytes(l.recent[n])
		n++
	}
	if n > 0 {
		l.recent = append([]*raftpb.Entry(nil), l.recent[n:]...)
	}
}

// compact discards the entries up to i from memory. The caller compacts the WAL.
func (l *groupLog) compact(i id.Index) {
	t, err := l.term(i)
	if err != nil || i <= l.start.Index {
		return
	}
	if n := int(i) - int(l.oldest()) + 1; n > 0 {
		for _, e := range l.recent[:n] {
			l.recentBytes -= entryBytes(e)
		}
		l.recent = append([]*raftpb.Entry(nil), l.recent[n:]...)
	}
	l.start = wal.Position{Index: i, Term: t}
}

// entryBytes estimates the size of an entry in memory and on the wire.
func entryBytes(e *raftpb.Entry) uint64 { return uint64(len(e.GetData())) + 24 }

func raftEntry(e *wal.Entry) *raftpb.Entry {
	index, term, kind := uint64(e.Index), uint64(e.Term), raftpb.EntryType(e.Type)
	return &raftpb.Entry{Index: &index, Term: &term, Type: &kind, Data: e.Data}
}

func walEntry(e *raftpb.Entry) wal.Entry {
	return wal.Entry{
		Index: id.Index(e.GetIndex()), Term: id.Term(e.GetTerm()),
		Type: uint8(e.GetType()), Data: e.GetData(),
	}
}

// ReadEntries returns entries of group g in (after, last]: at least one, and then as many as fit in
// maxBytes. Entries that are not meant for the state machine have no Data.
func ReadEntries(log LogReader, g id.Group, after, last id.Index, maxBytes uint64) ([]Entry, error) {
	stored, err := log.Entries(g, after+1, last+1, maxBytes)
	entries := make([]Entry, len(stored))
	for i, e := range stored {
		entries[i] = Entry{Index: e.Index, Term: e.Term}
		if raftpb.EntryType(e.Type) == raftpb.EntryNormal {
			entries[i].Data = e.Data
		}
	}
	return entries, err
}
