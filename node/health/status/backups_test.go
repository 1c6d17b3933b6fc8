package status

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestBackupFindings(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1_800_000_000, 0)
	old, recent := now.Add(-8*day), now.Add(-time.Hour)
	o := Overview{View: &meta.View{Databases: []meta.Database{
		{Name: "new", Created: recent},
		{Name: "never", Created: old},
		{Name: "saved", Created: old, BackedUp: recent},
		{Name: "stale", Created: old, BackedUp: old},
		{Name: "future", Created: old, BackedUp: now.AddDate(1, 0, 0)},
	}}}
	for maxAge, want := range map[time.Duration]string{0: "", 8 * day: "database future", 8*day - 1: "database never, database stale, database future"} {
		var got string
		for _, f := range o.BackupFindings(maxAge, now) {
			_, got, _ = strings.Cut(f.Description, ": ")
		}
		if got != want {
			t.Errorf("%v: got %q, want %q", maxAge, got, want)
		}
	}
}
