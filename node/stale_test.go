package node

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// An operator can override a stale mark set by an arbitrator, but not one set by a data host.
func TestTrustDirectory(t *testing.T) {
	for _, arbitrator := range []id.UUID{{9}, {}} {
		rec, err := record.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		if err := rec.MarkStale("found by somebody", arbitrator); err != nil {
			t.Fatal(err)
		}
		err = rec.Trust()
		if arbitrator.IsZero() {
			if err == nil || rec.StaleReason() == "" || !strings.Contains(err.Error(), "a data host found") {
				t.Errorf("a data host's stale mark was overridden: %v", err)
			}
		} else if err != nil || rec.StaleReason() != "" || !rec.IgnoresRejection(arbitrator) || rec.IgnoresRejection(id.UUID{8}) {
			t.Errorf("an arbitrator's stale mark was not overridden: %v, %q", err, rec.StaleReason())
		}
		if err := rec.Close(); err != nil {
			t.Error(err)
		}
	}
}
