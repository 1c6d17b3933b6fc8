package doctor

import (
	"context"
	"encoding/json"
	"os/exec"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file asks systemd why a service does not run. The cause may be in the sandbox of the unit,
// where no other check can see it.

const (
	// These are values of MESSAGE_ID, from systemd's sd-messages.h.
	processExitedMessage = "98e322203f7a4ed290d09fe03c09fe15"
	unitFailedMessage    = "d9b373ed55a64feb8242e02dbe79a49c"

	maxErrorLines     = 4
	maxErrorLineBytes = 1000
)

// ExplainStopped returns a finding with the last error of a systemd unit that has failed, or keeps failing.
// It returns stopped for any other unit, for an empty name, and without systemd.
func ExplainStopped(ctx context.Context, unit string, stopped Finding) Finding {
	if unit == "" || !isFailing(output(ctx, "systemctl", "show", "--property=ActiveState,Result,NRestarts", unit)) {
		return stopped
	}

	failure := output(ctx, "journalctl", "--boot", "--lines=1", "--output=cat", "--output-fields=INVOCATION_ID",
		"UNIT="+unit, "MESSAGE_ID="+unitFailedMessage)
	if len(failure) != 1 {
		return critical(stopped.Check, "run this as root, or read journalctl -u "+unit, "%s has failed, and its log cannot be read", unit)
	}

	entries := output(ctx, "journalctl", "--lines=100", "--output=json", "--all",
		"_SYSTEMD_INVOCATION_ID="+failure[0], "+", "INVOCATION_ID="+failure[0])
	return critical(stopped.Check, "correct that cause; see journalctl -u "+unit+" and tnode help operate/packages#a-service-keeps-failing",
		"%s has failed; its last error: %s", unit, lastError(entries))
}

// isFailing interprets the output of systemctl show. Between two attempts a unit is activating and has a
// Result. During an attempt, only NRestarts tells it from a first start.
func isFailing(properties []string) bool {
	has := func(property string) bool { return slices.Contains(properties, property) }
	isFirstAttempt := has("Result=success") && has("NRestarts=0")
	return has("ActiveState=failed") || has("ActiveState=activating") && !isFirstAttempt
}

// lastError returns the end of the log of a failed run, given as JSON entries of the journal. Of the
// entries of process 1, it keeps only those that say how the run has ended.
func lastError(entries []string) string {
	var lines []string
	for _, text := range entries {
		var entry struct {
			Message   string `json:"MESSAGE"`
			MessageID string `json:"MESSAGE_ID"`
			PID       string `json:"_PID"`
		}
		if json.Unmarshal([]byte(text), &entry) != nil { // a message that is not text
			continue
		}
		if entry.PID != "1" || entry.MessageID == processExitedMessage || entry.MessageID == unitFailedMessage {
			lines = append(lines, printable.Line(entry.Message, maxErrorLineBytes))
		}
	}
	return strings.Join(lines[max(0, len(lines)-maxErrorLines):], "; ")
}

// output returns the lines that a command prints, or none if it fails.
func output(ctx context.Context, name string, args ...string) []string {
	ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).Output()
	if err != nil {
		return nil
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' })
}
