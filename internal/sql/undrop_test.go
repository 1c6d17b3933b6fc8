package sql

import "testing"

// Hosts log statements in the form that String returns, so it must match what was typed.
func TestUndropIsPrintedAsTyped(t *testing.T) {
	for _, want := range []string{"UNDROP STABLE d.st", "PURGE STABLE st ID 5", "UNDROP TABLE d.t ID 5 AS t2"} {
		if q, err := Parse(want); err != nil || q.String() != want {
			t.Errorf("got %v, %v, want %s", q, err, want)
		}
	}
}
