package shell

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Help works without a host, and its lines fit the terminal width.
func TestHelp(t *testing.T) {
	type question struct{ typed, want, not string }
	questions := []question{
		{"help", "create database,", "VGROUPS n"},
		{"HELP Types;", "BIGINT UNSIGNED", "SELECT"},
		{`\h drop stable`, "DROP {TABLE | STABLE}", "DROP USER"},
		{"help keep", "1m to 365000d", "DROP USER"},
		{"help me", "No matching help topic", "SELECT"},
		{"help all", "ALTER CLUSTER SECRET", "No matching help"},
	}
	for _, topic := range sql.Grammar {
		questions = append(questions, question{"help " + topic.Name, helpPage(topic), "No matching help"})
	}
	for _, q := range questions {
		var out strings.Builder
		err := (&Shell{out: &out}).Execute(t.Context(), q.typed)
		if got := out.String(); err != nil || !strings.Contains(got, q.want) || strings.Contains(got, q.not) {
			t.Errorf("%s: want %q and no %q, got %v:\n%s", q.typed, q.want, q.not, err, got)
		}
		for line := range strings.SplitSeq(out.String(), "\n") {
			if len(line) > helpWidth {
				t.Errorf("%s: a line of %d characters: %s", q.typed, len(line), line)
			}
		}
	}
}
