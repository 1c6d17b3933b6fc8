package changelog

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// A timeline is a place with its writes, of which some are selected.
type timeline struct {
	history
	present logged
}

func (l *timeline) write(s step) {
	s.Old = l.present
	if s.New != s.Old {
		l.Steps, l.present = slices.Insert(l.Steps, 0, s), s.New
	}
}

// Few distinct values make the coincidences frequent that could mislead undo.
func TestUndo(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	value := func() logged { return logged{IsNumber: true, Number: float64(random.IntN(4))} }
	for range 20000 {
		l := timeline{present: value()}
		want := l.present // the last value of another account
		for range random.IntN(6) {
			next, before := value(), l.present
			switch kind := random.IntN(6); {
			case next == before:
			case kind == 0:
				l.write(step{New: next, Kept: true})
				want = next
			case kind == 1: // the write fails after its record, and is repeated
				l.write(step{New: next})
				l.present = before
				l.write(step{New: next})
			case kind == 2: // another account's write is reverted
				l.write(step{New: next, Kept: true})
				l.write(step{New: before, Kept: true, IsRevert: true})
			case kind == 3: // the statement has the row twice
				if first := value(); first != next {
					l.Steps = slices.Insert(l.Steps, 0, step{Old: first, New: next})
				}
				l.write(step{New: next})
			default:
				l.write(step{New: next})
			}
		}

		undone := l.undo(l.present)
		if undone != want {
			t.Fatalf("%+v leads from %v to %v, want %v", l.Steps, l.present, undone, want)
		}
		for _, kept := range []bool{false, true} { // the repetition may select the records of the first run
			again := timeline{history{Steps: slices.Clone(l.Steps)}, l.present}
			again.write(step{New: undone, Kept: kept, IsRevert: true})
			if got := again.undo(undone); got != undone {
				t.Fatalf("a repetition of %+v changes %v to %v", again.Steps, undone, got)
			}
		}
		if unrecorded := (logged{IsNumber: true, Number: 9}); l.undo(unrecorded) != unrecorded {
			t.Fatalf("%+v replaces a value that was written later", l.Steps)
		}
	}
}
