package changelog

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func number(n int) logged { return logged{IsNumber: true, Number: float64(n)} }

// Few distinct values make the coincidences frequent that could mislead undo.
func TestUndo(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20000 {
		var own history
		original, present, onlyOwn := number(0), number(0), true
		for range random.IntN(6) {
			next, kind := number(random.IntN(4)), random.IntN(5)
			switch {
			case next == present:
			case kind == 0: // another account
				present, onlyOwn = next, false
			case kind == 1: // the write fails after its record, and is repeated
				own.Steps, present = slices.Insert(own.Steps, 0, step{Old: present, New: next}, step{Old: present, New: next}), next
			default:
				own.Steps, present = slices.Insert(own.Steps, 0, step{Old: present, New: next}), next
			}
		}

		undone := own.undo(present)
		withRevert := history{Steps: slices.Insert(slices.Clone(own.Steps), 0, step{Old: present, New: undone})}
		switch {
		case onlyOwn && undone != original:
			t.Fatalf("%v leads from %v to %v, and not to the original", own.Steps, present, undone)
		case own.undo(undone) != undone, undone != present && withRevert.undo(undone) != undone:
			t.Fatalf("a repetition of %v changes %v again", own.Steps, undone)
		case own.undo(number(9)) != number(9):
			t.Fatalf("%v replaces a later correction", own.Steps)
		}
	}
}
