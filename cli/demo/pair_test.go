package demo

import (
	"io"
	"testing"
)

func TestPairVerdict(t *testing.T) {
	j := &pairScenario{journal: newJournal(io.Discard)}
	good := clusterResults{written: 10, rows: 20, delivered: 10, echo: pipeCounters{filtered: 3}}
	if err := j.printVerdict(good, good); err != nil {
		t.Error(err)
	}
	for name, spoil := range map[string]func(*clusterResults){
		"a row lost":            func(f *clusterResults) { f.lost, f.rows = 1, 19 },
		"a row too many":        func(f *clusterResults) { f.rows++ },
		"a row delivered twice": func(f *clusterResults) { f.delivered++ },
		"a row sent back":       func(f *clusterResults) { f.echo.sent++ },
		"nothing counted":       func(f *clusterResults) { f.delivered = 0 },
		"other definitions":     func(f *clusterResults) { f.checksum.Definitions++ },
	} {
		bad := good
		if spoil(&bad); j.printVerdict(good, bad) == nil || j.printVerdict(bad, good) == nil {
			t.Errorf("%s: got a good verdict, want a failure", name)
		}
	}
}
