package status

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// BackupFindings reports the databases whose last complete backup, or whose creation if they have none,
// is more than maxAge ago. Zero turns the check off. A backup far in the future counts as overdue, so
// that one wrong clock reading cannot silence the alarm.
func (o Overview) BackupFindings(maxAge time.Duration, now time.Time) []alarm.Finding {
	var overdue []string
	for _, db := range o.View.Databases {
		last := db.BackedUp
		if last.IsZero() {
			last = db.Created
		}
		if maxAge > 0 && now.Sub(last).Abs() > maxAge {
			overdue = append(overdue, "database "+db.Name)
		}
	}
	if len(overdue) == 0 {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.BackupOverdue, Object: "cluster",
		Description: "no complete backup within backupMaxAge for: " + printable.List(overdue, maxNames),
		Action: "run tnode backup schedule DIR, which takes a backup or prints why it cannot; " +
			"if you need none, run ALTER CLUSTER SET backupMaxAge 0",
	}}
}
