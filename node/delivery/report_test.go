package delivery

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Each day has one due time, also where the clocks skip or repeat that time, or midnight.
func TestOneReportEachDay(t *testing.T) {
	for _, name := range []string{"Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe"} {
		zone, err := time.LoadLocation(name)
		vtest.Must(t, err)

		for _, at := range []string{"00:00", "00:30", "02:15", "06:15", "23:30"} {
			start := time.Date(2026, 1, 1, 12, 0, 0, 0, zone)
			last, reports := lastDue(at, start), 0
			for now := start; now.Before(start.AddDate(1, 0, 0)); now = now.Add(15 * time.Minute) {
				due := lastDue(at, now)
				if due.Equal(last) {
					continue
				}

				_, offsetBefore := now.Add(-time.Second).Zone()
				_, offset := now.Zone()
				if !due.Equal(now) || now.Format("15:04") != at && offset <= offsetBefore {
					t.Fatalf("%s at %s: a report for %v is due at %v", name, at, due, now)
				}
				last, reports = due, reports+1
			}
			expect.Equal(t, reports, 365, name, at)
		}
	}
}
