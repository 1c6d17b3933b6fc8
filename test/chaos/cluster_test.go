package main

import "testing"

// TestVacuous checks that a run is vacuous if it misses any one of the minimums.
func TestVacuous(t *testing.T) {
	for _, c := range []struct {
		name                              string
		completed, unknown, faults, kinds int
		want                              bool
	}{
		{"enough", leastCompleted, leastUnknown, leastFaults, leastKinds, false},
		{"too few completed", leastCompleted - 1, leastUnknown, leastFaults, leastKinds, true},
		{"too few unknown", leastCompleted, leastUnknown - 1, leastFaults, leastKinds, true},
		{"too few faults", leastCompleted, leastUnknown, leastFaults - 1, leastKinds, true},
		{"too few kinds", leastCompleted, leastUnknown, leastFaults, leastKinds - 1, true},
		{"nothing", 0, 0, 0, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			did := counts{completed: c.completed, unknownWrites: c.unknown, unknownReads: leastUnknown, refused: leastCompleted}
			cl := &cluster{registers: &registers{clients: []*registerClient{{counts: did}}}, faults: c.faults, kinds: map[string]int{}}
			for k := range c.kinds {
				cl.kinds[string(rune('a'+k))]++
			}
			if err := (pair{cl}).vacuous(); (err != nil) != c.want {
				t.Errorf("got %v, want vacuous: %v", err, c.want)
			}
		})
	}
}
