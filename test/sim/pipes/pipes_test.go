package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestScripts runs the regression scripts. Each one has failed before and documents the cause.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			if err := (options{}).runFile(file); err != nil {
				t.Errorf("%v\nreplay: go run ./test/sim/pipes -trace -script test/sim/pipes/%s", err, file)
			}
		})
	}
}

func TestRunsAreDeterministic(t *testing.T) {
	for seed := uint64(1); seed <= 10; seed++ {
		var traces [2]strings.Builder
		for i := range traces {
			s, _ := generate(seed)
			if f := s.run(&traces[i]); f != nil {
				t.Fatalf("%s\nreplay: go run ./test/sim/pipes -seed %d -trace", f, seed)
			}
		}
		if traces[0].String() != traces[1].String() {
			t.Errorf("two runs of seed %d differ", seed)
		}
	}
}

func BenchmarkSeed(b *testing.B) {
	for seed := uint64(1); b.Loop(); seed++ {
		s, _ := generate(seed)
		s.run(nil)
	}
}
