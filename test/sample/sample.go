// Package sample shortens the loops of tests under -short, which "make race" passes: the race
// detector makes a case ten times slower, and learns little from the hundredth of a kind.
// It takes nothing from "make test", which runs every case.
package sample

import (
	"math/rand/v2"
	"testing"
)

// oneIn is how many cases there are for each that -short runs.
const oneIn = 10

// Of returns the n cases from first on. Under -short it returns a tenth of them, rounded up,
// from a random one on, and logs which.
func Of(t testing.TB, first, n uint64) []uint64 {
	t.Helper()
	if testing.Short() && n > 0 {
		few := (n + oneIn - 1) / oneIn
		first, n = first+rand.Uint64N(n-few+1), few
		t.Logf("-short: cases %d to %d only; without it all of them run", first, first+n-1)
	}
	cases := make([]uint64, n)
	for i := range cases {
		cases[i] = first + uint64(i)
	}
	return cases
}

// SkipBulk skips, under -short, a test that is about sizes and calls from one goroutine only.
func SkipBulk(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: much data and one caller; make test runs it")
	}
}
