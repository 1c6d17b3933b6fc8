package demo

import (
	"io"
	"testing"
)

func TestPairVerdict(t *testing.T) {
	j := &pairScenario{journal: newJournal(io.Discard)}
	good := findings{written: 10, rows: 20, delivered: 10, listening: shipped{filtered: 3}}
	if err := j.judge(good, good); err != nil {
		t.Error(err)
	}
	for name, spoil := range map[string]func(*findings){
		"a row lost":            func(f *findings) { f.lost, f.rows = 1, 19 },
		"a row too many":        func(f *findings) { f.rows++ },
		"a row delivered twice": func(f *findings) { f.delivered++ },
		"a row sent back":       func(f *findings) { f.listening.sent++ },
		"nothing counted":       func(f *findings) { f.delivered = 0 },
		"other definitions":     func(f *findings) { f.summary.Definitions++ },
	} {
		bad := good
		if spoil(&bad); j.judge(good, bad) == nil || j.judge(bad, good) == nil {
			t.Errorf("%s: got a good verdict, want a failure", name)
		}
	}
}
