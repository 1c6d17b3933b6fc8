package record

import (
	"os"
	"path/filepath"
	"testing"
)

// start does what a host does at its start, and checks the result of IsNewBoot.
func start(t *testing.T, dir, what string, want bool) {
	t.Helper()
	if got, err := IsNewBoot(dir); got != want || err != nil {
		t.Errorf("%s: got %t, %v, want %t", what, got, err, want)
	}
	if _, err := WatchCrashes(dir); err != nil {
		t.Fatal(err)
	}
}

func TestBootIsNewUntilSettled(t *testing.T) {
	current, err := readBootID()
	if err != nil {
		t.Skip(err)
	}

	for _, c := range []struct {
		name, file, content string
		want                bool
	}{
		{"new host, or orderly stop before the boot file", "other", "", false},
		{"kill before the boot file", crashFileName, current + " 0\n", false},
		{"power cut before the boot file", crashFileName, "earlier 0\n", true},
		{"unfinished wait before the boot file", crashFileName, "!" + current + " 0\n", true},
		{"restart", bootFileName, current, false},
		{"boot", bootFileName, "earlier", true},
		{"lost content", bootFileName, "", true},
		{"garbled content", bootFileName, current + "\x00\x00", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, c.file), []byte(c.content), 0o600); err != nil {
				t.Fatal(err)
			}
			start(t, dir, "first start", c.want)
			start(t, dir, "after a kill", c.want)
			if err := StopWatchingCrashes(dir); err != nil {
				t.Fatal(err)
			}
			start(t, dir, "after an orderly stop", c.want)

			if err := SettleBoot(dir); err != nil {
				t.Fatal(err)
			}
			start(t, dir, "after SettleBoot", false)
		})
	}
}
