package core

import (
	"testing"
	"time"
)

// An election usually starts after the failover timeout (R50), so the simulator seldom sees the
// worst case. If that attempt fails, the Raft library waits for up to two election timeouts (R1).
func TestStallCoversTheLongestElection(t *testing.T) {
	timing := timing{election: 10 * time.Second}
	if got := timing.stall(true, true, 1); got < 2*timing.election {
		t.Errorf("one candidate: got %v, want at least two election timeouts", got)
	}
	if got := timing.stall(true, true, 2); got < 4*timing.election {
		t.Errorf("two candidates, which may tie: got %v, want at least four election timeouts", got)
	}
}
