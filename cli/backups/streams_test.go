package backups

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// The statement that a restore prints for a stream means the same as the one that it has read.
func FuzzRunningStream(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("CREATE STREAM s FROZEN BEFORE '2026-12-22T08:00:00Z' RECOMPUTE INTO h.r AS SELECT _wstart, SUM(v) FROM d.m PARTITION BY tbname INTERVAL(1d)", "2026-12-31T11:22:27.200Z")
	f.Fuzz(func(t *testing.T, text, created string) {
		s, err := parseRunningStream(text, created)
		if err != nil || len(s.String()) > sql.MaxStreamBytes {
			return
		}
		again, err := parseStream(s.String())
		if err != nil || again.String() != s.String() {
			t.Errorf("%s: parsed again as %v, with the error %v", s, again, err)
		}
	})
}
