package record

import (
	"os"
	"testing"
)

func TestParseExit(t *testing.T) {
	for _, c := range []struct {
		name, content string
		want          Exit
	}{
		{"kill -9", "this 4\n", Exit{Aborted: true}},
		{"power cut", "earlier 7\n", Exit{}},
		{"power cut during the start", "", Exit{}},
		{"OOM killer", "this 3\n", Exit{Aborted: true, Crashed: true}},
		{"panic", "this 4\npanic: bug\n", Exit{Aborted: true, Crashed: true}},
	} {
		if got := parseExit(c.content, machineState{"this", "4"}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestOnlyOrderlyStopLeavesNoEvidence(t *testing.T) {
	dir := t.TempDir()
	for _, start := range []string{"first start", "after a kill"} {
		if got, err := WatchCrashes(dir); got.Aborted != (start == "after a kill") || err != nil {
			t.Errorf("%s: got %+v, %v", start, got, err)
		}
	}
	if err := StopWatchingCrashes(dir); err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); len(files) > 0 || err != nil {
		t.Errorf("an orderly stop has left %v, %v", files, err)
	}
}
