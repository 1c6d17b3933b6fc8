package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestIntoWindows(t *testing.T) {
	for name, c := range map[string]struct {
		ends []int64
		want string
	}{
		"nothing":     {},
		"before 1970": {[]int64{-10, -1, 0}, "{-10 0}:2 {0 10}:1 "},
		"too many":    {[]int64{0, 10, 20, 30, 40, 50, 60, 70, 80, 81}, "{80 90}:2 {0 10}:1 {10 20}:1 {20 30}:1 {30 40}:1 {40 50}:1 {50 60}:1 {0 0}:2 "},
	} {
		var blocks []*Block
		for _, last := range c.ends {
			blocks = append(blocks, &Block{Last: last, Size: 1})
		}
		got := ""
		for _, r := range intoWindows(blocks, 10) {
			got += fmt.Sprintf("%v:%d ", r.window, len(r.blocks))
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// TestMergesAreBounded checks, for several flush sizes, that write amplification is low and that
// few small files remain in a window.
func TestMergesAreBounded(t *testing.T) {
	const limit, flushes = 512 << 20, 1440 // ten days at one flush per ten minutes
	for size, maxAmplification := range map[int64]float64{100 << 10: 6, 5 << 20: 4, 64 << 20: 2} {
		var files []*file
		rng, number, written := rand.New(rand.NewPCG(1, 1)), uint64(0), int64(0)
		add := func(firstNumber uint64, size int64) {
			number, written = number+1, written+size
			files = append(files, newFile("", fileInfo{number: number, firstNumber: firstNumber, size: size}))
		}
		settle := func(age uint64) (small int) {
			for some := chooseMerge(files, limit, number+age); some != nil; some = chooseMerge(files, limit, number+age) {
				files = slices.DeleteFunc(files, func(f *file) bool { return slices.Contains(some, f) })
				add(some[0].firstNumber, sizeOf(some))
			}
			return len(files) - int(sizeOf(files)/(limit/4))
		}
		for range flushes {
			if add(number, size/2+rng.Int64N(size)); settle(0) > maxMergeFiles {
				t.Fatalf("flushes of %d bytes: %d files hold %d bytes", size, len(files), sizeOf(files))
			}
		}
		times := float64(written) / float64(sizeOf(files))
		t.Logf("flushes of %d KiB: each byte is written %.1f times", size>>10, times)
		if small := settle(coldAfter); times > maxAmplification || small > 4 {
			t.Errorf("flushes of %d bytes: written %.1f times, want at most %.0f; %d small files stay", size, times, maxAmplification, small)
		}
	}
}

func TestTailsAreNotPackedAtOnce(t *testing.T) {
	due := map[int32]int{}
	for i := range Series(1024) {
		if due[firstTailRows(i<<24)]++; due[firstTailRows(i<<24)] > 16 {
			t.Fatalf("%d of %d tails are packed in one entry", due[firstTailRows(i<<24)], i)
		}
	}
}
