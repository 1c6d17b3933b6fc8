// Package sample shortens tests under -short, which the stages of "make check" pass.
// "make test-long" and "make e2e" run every case.
package sample

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// oneIn is the sampling ratio: -short runs one in this many cases.
const oneIn = 10

// Of returns n consecutive case numbers that start at first. Under -short it returns a consecutive
// tenth of them, rounded up, and logs the range. The seed of the test selects that tenth.
func Of(t testing.TB, first, n uint64) []uint64 {
	t.Helper()
	if testing.Short() && n > 0 {
		few := (n + oneIn - 1) / oneIn
		first, n = first+seeds.For(t)%(n-few+1), few
		t.Logf("-short: cases %d to %d only; without it all of them run", first, first+n-1)
	}
	cases := make([]uint64, n)
	for i := range cases {
		cases[i] = first + uint64(i)
	}
	return cases
}

// From is like Of for a list of cases.
func From[T any](t testing.TB, cases []T) []T {
	t.Helper()
	chosen := Of(t, 0, uint64(len(cases)))
	return cases[chosen[0]:][:len(chosen)]
}

// Skip skips a subtest of a large table under -short, except for one in n of them. The seed and the name of the subtest decide.
func Skip(t testing.TB, n uint64) {
	t.Helper()
	if testing.Short() && seeds.For(t)%n != 0 {
		t.Skipf("-short: only one in %d cases runs", n)
	}
}

// Size returns full, or short under -short. It is for the size of a loop or of data that cannot be sampled.
func Size[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

// SkipBulk skips the test under -short. It is for tests that use much data and gain nothing from the race detector.
func SkipBulk(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: much data; make test-long or make e2e runs it")
	}
}
