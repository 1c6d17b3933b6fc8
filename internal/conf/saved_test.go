package conf

import (
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestSavedFiles(t *testing.T) {
	const clean = "# second host\nhttpPort 7041\n\nkeep 5\n"
	utf16, _ := unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String(clean)
	for _, saved := range []string{strings.ReplaceAll(clean, "\n", "\r"), utf16, strings.Replace(clean, "keep", "\ufeffkeep", 1)} {
		if c, _, err := Parse("f", strings.NewReader(saved)); err != nil || c.HTTPPort != 7041 || c.KeepDays != 5 {
			t.Errorf("%q: got port %d, keep %d and %v", saved, c.HTTPPort, c.KeepDays, err)
		}
	}
}

func TestAssignmentIsNamed(t *testing.T) {
	for line, want := range map[string]string{
		"replica = 2": `"="`, "replica=2": `"="`, "replica =2": `"="`, "timezone = UTC": `"="`, "replica: 2": `":"`,
	} {
		if _, _, err := Parse("f", strings.NewReader("\n"+line)); err == nil || !strings.HasPrefix(err.Error(), "f:2: remove the "+want) {
			t.Errorf("%q: got %v", line, err)
		}
	}
}

func TestBareNumbers(t *testing.T) {
	for line, want := range map[string]string{
		"dropGrace 7": "means 7h", "SNAPSHOTRATE 100 # fast": "means 100MiB", "electionTimeout 1000": "means 1s",
		"dropGrace 7d": "", "dropGrace 0": "", "keep 7": "", "offlineThreshold 600": "", "balanceInterval 5": "", "maxRetryWaitTime 5": "",
	} {
		_, warnings, err := Parse("f", strings.NewReader(line))
		if got := strings.Join(warnings, "\n"); err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: got %q and %v", line, got, err)
		}
		fields := strings.Fields(line)
		if k, ok := FindClusterKey(fields[0]); ok && (k.CheckUnit(fields[1]) == nil) != (want == "") {
			t.Errorf("%q as a cluster setting: got %v", line, k.CheckUnit(fields[1]))
		}
	}
}

func TestAppendedFile(t *testing.T) {
	const file = "keep 7\n\ufeffdropGrace 7\n"
	if _, warnings, err := Parse("f", strings.NewReader(file)); err != nil || len(warnings) != 1 {
		t.Errorf("got %q and %v, want a warning about the unit", warnings, err)
	}
}
