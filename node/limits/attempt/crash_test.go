package attempt

import (
	"os"
	"path/filepath"
	"testing"
)

func TestParseExit(t *testing.T) {
	for _, c := range []struct {
		name, content string
		want          Exit
	}{
		{"kill -9", "this 4\n", Exit{}},
		{"power cut", "earlier 7\n", Exit{LostPower: true}},
		{"power cut during the start", "", Exit{LostPower: true}},
		{"failed start after a power cut", "!this 4\n", Exit{LostPower: true}},
		{"OOM killer after a power cut", "!this 3\n", Exit{Crashed: true, LostPower: true}},
		{"OOM killer", "this 3\n", Exit{Crashed: true}},
		{"panic", "this 4\npanic: bug\n", Exit{Crashed: true}},
	} {
		if got := parseExit(c.content, machineState{"this", "4"}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestOnlyOrderlyStopLeavesNoEvidence(t *testing.T) {
	dir := t.TempDir()
	for _, start := range []string{"first start", "after a kill"} {
		if got, err := WatchCrashes(dir); got.LostPower || got.Unclean != (start == "after a kill") || err != nil {
			t.Errorf("%s: got %+v, %v", start, got, err)
		}
	}
	if err := StopWatchingCrashes(dir, false); err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); len(files) > 0 || err != nil {
		t.Errorf("an orderly stop has left %v, %v", files, err)
	}
}

func TestPowerCutIsPassedOnUntilForgotten(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, crashFileName), []byte("an-earlier-boot 0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, start := range []string{"first start", "after a kill"} {
		if got, err := WatchCrashes(dir); !got.LostPower || err != nil {
			t.Errorf("%s: got %+v, %v", start, got, err)
		}
	}

	if err := ForgetPowerCut(dir); err != nil {
		t.Fatal(err)
	}
	if got, err := WatchCrashes(dir); got.LostPower || err != nil {
		t.Errorf("after ForgetPowerCut: got %+v, %v", got, err)
	}
}
