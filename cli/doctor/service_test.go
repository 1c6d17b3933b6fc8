package doctor

import (
	"strings"
	"testing"
	"unicode"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestIsFailing(t *testing.T) {
	for properties, want := range map[string]bool{
		"": false, // there is no systemd
		"ActiveState=inactive Result=success NRestarts=7":     false, // it was stopped
		"ActiveState=activating Result=success NRestarts=0":   false, // it waits to be admitted
		"ActiveState=active Result=success NRestarts=7":       false,
		"ActiveState=activating Result=exit-code NRestarts=0": true,
		"ActiveState=activating Result=success NRestarts=7":   true,
		"ActiveState=failed Result=timeout NRestarts=0":       true,
	} {
		if got := isFailing(strings.Fields(properties)); got != want {
			t.Errorf("%q: got %v, want %v", properties, got, want)
		}
	}
}

const failedRun = `{"_PID":"1","MESSAGE":"Starting tnoded.service"}
{"_PID":"7","MESSAGE":[27,0]}
{"_PID":"7","MESSAGE":"permission denied"}
{"_PID":"1","MESSAGE":"Failed to kill control group"}
{"_PID":"1","MESSAGE":"status=1/FAILURE","MESSAGE_ID":"` + processExitedMessage + `"}`

func TestLastError(t *testing.T) {
	if got, want := lastError(strings.Split(failedRun, "\n")), "permission denied; status=1/FAILURE"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The service writes its log, and root's terminal shows it.
func FuzzLastError(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(failedRun)
	f.Add(`{"MESSAGE":"\u001b[2J\n"}`)
	f.Fuzz(func(t *testing.T, journal string) {
		if got := lastError(strings.Split(journal, "\n")); strings.ContainsFunc(got, unicode.IsControl) {
			t.Errorf("%q has a control character", got)
		}
	})
}
