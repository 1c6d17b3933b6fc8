package exec

import (
	"bytes"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Sequence describes windows that depend on the preceding rows: session, state, event and count
// windows. The input must be sorted by the partition keys and then by time. Such a window starts at
// its first row and ends at its last row.
type Sequence struct {
	Kind sql.WindowKind
	// Inputs are the state column of a state window, or the start and end conditions of an event window.
	Inputs      []int
	Gap         int64 // the longest time between two rows of a session
	Count, Step int64 // the rows of a count window, and those between the starts of two windows
	MinDuration int64 // shorter windows are omitted (TRUE_FOR)
}

// sequenceState is the progress of a Sequence in the current partition. The current window is always
// the last group of the table.
type sequenceState struct {
	partition  int32
	firstGroup int    // the index of the partition's first group
	open       bool   // the current window may take more rows
	state      []byte // the encoded state of the current state window
	rows       int64  // the rows so far, for count windows
}

// unfinished is the window number of an event window whose end condition has not been met.
const unfinished = -1

// complete reports whether a window is part of the result.
func (s *Sequence) complete(g *group) bool {
	return g.window != unfinished && g.end-g.start >= s.MinDuration
}

// assignInSequence assigns one row to its windows, if it has any.
func (t *groupTable) assignInSequence(partition int64, b *Batch, row int) {
	s, at, ts := t.Sequence, &t.sequence, b.Columns[t.Time].Ints[row]
	isTrue := func(input int) bool { return b.Columns[s.Inputs[input]].Value(row).Int != 0 }
	begins := !at.open
	switch s.Kind {
	case sql.WindowSession:
		begins = begins || ts-t.groups[len(t.groups)-1].end > s.Gap
	case sql.WindowState:
		if b.Columns[s.Inputs[0]].Nulls.Get(row) {
			return
		}
		t.key = appendKey(t.scratch, t.key[:0], b, s.Inputs, row)
		begins = begins || !bytes.Equal(t.key, at.state)
		at.state = append(alloc.Grow(t.scratch, at.state[:0], len(t.key)), t.key...)
	case sql.WindowEvent:
		if begins && !isTrue(0) {
			return
		}
	case sql.WindowCount:
		begins = at.rows%s.Step == 0
	}

	at.open = true
	if begins {
		t.groups = alloc.Append(t.memory, t.groups, group{groupID: groupID{partition, int64(len(t.groups))}, start: ts})
	}

	first, last := len(t.groups)-1, len(t.groups)-1
	switch s.Kind {
	case sql.WindowEvent:
		t.groups[last].window = unfinished
		if isTrue(1) {
			t.groups[last].window, at.open = int64(last), false
		}
	case sql.WindowCount: // earlier windows may not be full yet
		first = at.firstGroup + int(max(0, floorDiv(at.rows-s.Count, s.Step)+1))
		at.rows++
	}

	for i := first; i <= last; i++ {
		t.groups[i].end = ts
		t.addRun(int32(i), row, row+1)
	}
}

// extendState assigns those of the rows [from, to) that repeat the state of the row before. It returns the next row.
func (t *groupTable) extendState(b *Batch, from, to int) int {
	if t.Sequence.Kind != sql.WindowState || b.Columns[t.Sequence.Inputs[0]].Nulls.Get(from-1) {
		return from
	}
	for _, input := range t.Sequence.Inputs {
		v, end := &b.Columns[input], from
		for end < to && equalValues(v, end, v, from-1) {
			end++
		}
		to = end
	}
	if last := len(t.groups) - 1; to > from {
		t.groups[last].end = b.Columns[t.Time].Ints[to-1]
		t.addRun(int32(last), from, to)
	}
	return to
}
