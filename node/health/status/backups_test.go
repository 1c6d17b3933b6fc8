package status

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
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
	if found := o.BackupFindings(BackupLimits{}, now); len(found) > 0 {
		t.Errorf("without limits: %v", found)
	}
	for limits, want := range map[BackupLimits]alarm.Finding{
		{FirstWithin: 7 * day}:              {Code: alarm.BackupOverdue, Description: "of database never"},
		{FirstWithin: 7 * day, MaxAge: day}: {Code: alarm.BackupOverdue, Description: ": database never, database stale, database future"},
	} {
		found := o.BackupFindings(limits, now)
		if len(found) != 1 || found[0].Code != want.Code || !strings.HasSuffix(found[0].Description, want.Description) {
			t.Errorf("%+v: got %v, want %v", limits, found, want)
		}
	}
}
