package main

import "testing"

// TestVacuous checks that a run is vacuous if it misses any one of the minimums.
func TestVacuous(t *testing.T) {
	for _, c := range []struct {
		name                              string
		completed, unknown, faults, kinds int
		want                              bool
	}{
		{"enough", minCompleted, minUnknown, minFaults, minKinds, false},
		{"too few completed", minCompleted - 1, minUnknown, minFaults, minKinds, true},
		{"too few unknown", minCompleted, minUnknown - 1, minFaults, minKinds, true},
		{"too few faults", minCompleted, minUnknown, minFaults - 1, minKinds, true},
		{"too few kinds", minCompleted, minUnknown, minFaults, minKinds - 1, true},
		{"nothing", 0, 0, 0, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			description := counts{completed: c.completed, unknownWrites: c.unknown, unknownReads: minUnknown, refused: minCompleted}
			cl := &cluster{registers: &registers{clients: []*registerClient{{counts: description}}}, faults: c.faults, kinds: map[string]int{}}
			for k := range c.kinds {
				cl.kinds[string(rune('a'+k))]++
			}
			if err := cl.checkMinimums(); (err != nil) != c.want {
				t.Errorf("got %v, want vacuous: %v", err, c.want)
			}
		})
	}
}
