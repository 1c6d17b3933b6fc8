package waltest

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// A MemoryLog applies Ops immediately and in memory, for tests of packages that use a log. The real
// log is tested in internal/wal and test/sim.
//
// It implements LogReader of consensus/core. It does not validate Ops, and is not safe for
// concurrent use.
type MemoryLog struct {
	groups map[id.Group]*memoryGroup
}

type memoryGroup struct {
	state   wal.GroupState
	entries []wal.Entry // those after state.Start, up to state.Last, without gaps
}

// NewMemoryLog returns a log without groups.
func NewMemoryLog() *MemoryLog { return &MemoryLog{groups: map[id.Group]*memoryGroup{}} }

// Do applies ops.
func (l *MemoryLog) Do(ops []wal.Op) {
	for _, op := range ops {
		g := l.groups[op.Group]
		if g == nil {
			g = &memoryGroup{state: wal.GroupState{Group: op.Group}}
			l.groups[op.Group] = g
		}
		if op.Drop {
			delete(l.groups, op.Group)
			continue
		}

		if op.Start != nil {
			g.state.Start, g.state.Last, g.entries = *op.Start, *op.Start, nil
		}
		if op.Hard != nil {
			g.state.Hard = *op.Hard
		}
		if op.Meta != nil {
			g.state.Meta = slices.Clone(op.Meta)
		}
		if len(op.Entries) > 0 {
			at := int(op.Entries[0].Index) - int(g.state.Start.Index) - 1
			g.entries = append(g.entries[:at:at], op.Entries...)
			last := g.entries[len(g.entries)-1]
			g.state.Last = wal.Position{Index: last.Index, Term: last.Term}
		}

		g.state.Checkpoint = max(g.state.Checkpoint, op.Checkpoint)
		if n := int(op.Compact) - int(g.state.Start.Index); n > 0 {
			g.state.Start = wal.Position{Index: op.Compact, Term: g.entries[n-1].Term}
			g.entries = g.entries[n:]
		}
	}
}

// Groups returns the state of every group, ordered by group.
func (l *MemoryLog) Groups() []wal.GroupState {
	var list []wal.GroupState
	for _, g := range l.groups {
		list = append(list, g.state)
	}
	slices.SortFunc(list, func(a, b wal.GroupState) int { return int(a.Group) - int(b.Group) })
	return list
}

// Entries returns a group's entries in [lo, hi), limited by maxBytes as in wal.Log.
func (l *MemoryLog) Entries(g id.Group, lo, hi id.Index, maxBytes uint64) ([]wal.Entry, error) {
	m := l.groups[g]
	if m != nil && lo <= m.state.Start.Index {
		return nil, wal.ErrCompacted
	}
	if m == nil || hi > m.state.Last.Index+1 {
		return nil, fmt.Errorf("no entries %d to %d", lo, hi)
	}

	list := m.entries[lo-m.state.Start.Index-1 : hi-m.state.Start.Index-1]
	bytes := uint64(0)
	for i := range list {
		bytes += uint64(len(list[i].Data))
		if bytes > maxBytes && i > 0 {
			return list[:i], nil
		}
	}
	return list, nil
}

// Term returns the term of entry i of a group.
func (l *MemoryLog) Term(g id.Group, i id.Index) (id.Term, error) {
	es, err := l.Entries(g, i, i+1, 0)
	if err != nil {
		return 0, err
	}
	return es[0].Term, nil
}

// Group returns the state of g, which must exist.
func (l *MemoryLog) Group(g id.Group) wal.GroupState { return l.groups[g].state }

// Bytes returns the total data size of a group's entries.
func (l *MemoryLog) Bytes(g id.Group) (n int) {
	for _, e := range l.groups[g].entries {
		n += len(e.Data)
	}
	return n
}

// CompactableIndex is like wal.Log.CompactableIndex, counting 100 bytes per entry.
func (l *MemoryLog) CompactableIndex(g id.Group, keepBytes uint64) id.Index {
	m := l.groups[g]
	if m == nil || uint64(len(m.entries)) <= keepBytes/100 {
		return 0
	}
	return m.state.Last.Index - id.Index(keepBytes/100)
}

// Pinned is like wal.Log.Pinned, counting 100 bytes per entry.
func (l *MemoryLog) Pinned(g id.Group, after id.Index) uint64 {
	m := l.groups[g]
	if m == nil || after >= m.state.Last.Index {
		return 0
	}
	return 100 * uint64(m.state.Last.Index-max(after, m.state.Start.Index))
}

// DamagedIndex is like wal.Log.DamagedIndex. Memory is never damaged.
func (l *MemoryLog) DamagedIndex(id.Group) id.Index { return 0 }
