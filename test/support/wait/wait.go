// Package wait has the one time limit for tests that wait for a condition.
//
// A test that checks a promised time keeps its own limit. It runs on a simulated clock, or belongs in
// test/e2e, so that "make test" passes on a busy machine.
package wait

import (
	"testing"
	"time"
)

// Limit ends a wait that will never succeed. It costs a passing test nothing, so it allows for a machine
// that is many times overloaded. It is well below the ten minutes after which the go command ends all
// tests of a package, so that the failure can say what was missing.
const Limit = 3 * time.Minute

// Until polls cond until it returns true, and fails the test after Limit.
func Until(t testing.TB, what string, cond func() bool) {
	t.Helper()
	UntilSeen(t, what, func() (bool, string) { return cond(), "" })
}

// UntilSeen is like Until, but its failure message includes the last text that cond returned.
func UntilSeen(t testing.TB, what string, cond func() (ok bool, seen string)) {
	t.Helper()
	Within(t, Limit, what, cond)
}

// pause returns the time between two calls of a condition. Many conditions send a statement to a host, so
// a long wait asks less often. It then ends at most a twentieth late.
func pause(waited time.Duration) time.Duration {
	return min(max(waited/20, 20*time.Millisecond), 250*time.Millisecond)
}

// Within is like UntilSeen with another limit.
func Within(t testing.TB, limit time.Duration, what string, cond func() (ok bool, seen string)) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(pause(time.Since(began))) {
		ok, seen := cond()
		if ok {
			return
		}
		if time.Since(began) > limit {
			t.Fatalf("%s: not within %v: %s", what, limit, seen)
		}
	}
}
