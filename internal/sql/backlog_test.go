package sql

import (
	"slices"
	"testing"
	"time"
)

var berlinChange = time.Date(2026, 10, 25, 1, 0, 0, 0, time.UTC)

// nightTable is a table that is written with local times of Berlin.
type nightTable struct {
	t      *testing.T
	zone   *time.Location
	stored []int64
}

// send stores a statement, and returns the number of refused rows. It fails the test if a row is misplaced.
func (n *nightTable) send(now time.Time, times ...time.Time) (refused int) {
	n.t.Helper()
	var texts []string
	for _, at := range times {
		texts = append(texts, at.In(n.zone).Format(time.DateTime))
	}
	for i, s := range settle(n.t, TimeContext{Now: now, Zone: n.zone}, texts, n.stored...) {
		switch {
		case s.ShiftSeconds != 0:
			refused++
		case s.Time != times[i].UnixMilli():
			n.t.Fatalf("at %v, the row of %v in %v is misplaced", now, times[i], texts)
		default:
			n.stored = append(n.stored, s.Time)
		}
	}
	return refused
}

// minutes returns the times from first to last, in minutes after the change.
func minutes(first, last, period int) (times []time.Time) {
	for m := first; m <= last; m += period {
		times = append(times, minute(m))
	}
	return times
}

func minute(m int) time.Time { return berlinChange.Add(time.Duration(m) * time.Minute) }

func TestBacklogInSeveralStatements(t *testing.T) {
	zone := loadZone(t, "Europe/Berlin")
	for _, now := range []int{-3, 0, 7, 20, 38, 59, 70, 600} {
		for _, period := range []int{1, 7, 15, 30, 60} {
			for _, size := range []int{1, 2, 10, 25} {
				table := nightTable{t: t, zone: zone}
				for rows := range slices.Chunk(minutes(-190, min(now, 100), period), size) {
					if table.send(minute(now), rows...) > 0 && period < 60 {
						t.Errorf("%d rows every %d minutes, sent at minute %d: refused %v", size, period, now, rows)
					}
					if period < 60 { // an hourly row and its retry cannot be told apart
						table.send(minute(now), rows...)
					}
				}
			}
		}
	}
}

// The delay of 15:05 minutes is that of a meter that stamps each period with its start.
func TestLiveWriterWithStoredRows(t *testing.T) {
	zone := loadZone(t, "Europe/Berlin")
	check := func(first, period int, delay time.Duration) {
		table := nightTable{t: t, zone: zone}
		for _, at := range minutes(first, 90, period) {
			if table.send(at.Add(delay), at)+table.send(at.Add(delay+time.Minute), at) > 0 {
				t.Errorf("every %d minutes from minute %d, %v late: refused %v", period, first, delay, at)
			}
		}
	}
	for _, period := range []int{1, 10, 20, 30, 45, 57, 60, 70, 90, 120} {
		for first := -300; first < 60; first += 13 {
			if period != 70 || first < -70 { // one stored row does not show the period
				check(first, period, time.Second)
				check(first, period, -2*time.Minute)
			}
		}
	}
	check(-180, 15, 15*time.Minute+5*time.Second)
	check(-180, 30, 30*time.Minute+5*time.Second)
}

func TestStoredRowsLeaveDoubt(t *testing.T) {
	zone := loadZone(t, "Europe/Berlin")
	for name, c := range map[string]struct {
		stored       []time.Time
		row, refused int
	}{
		"backlog with a gap":          {minutes(-70, -50, 1), -40, 1},
		"outage of 70 minutes":        {minutes(-70, -50, 1), 20, 1},
		"outage of 40 minutes":        {minutes(-70, -20, 1), 20, 0},
		"outage of two hours":         {minutes(-120, -100, 1), 20, 0},
		"backfill behind a live row":  {append(minutes(-70, -50, 1), minute(20)), -49, 1},
		"late row of the second hour": {minutes(-70, 20, 2), 15, 0},
	} {
		table := nightTable{t: t, zone: zone}
		for _, at := range c.stored {
			table.stored = append(table.stored, at.UnixMilli())
		}
		if got := table.send(minute(20), minute(c.row)); got != c.refused {
			t.Errorf("%s: refused %d rows, want %d", name, got, c.refused)
		}
	}
}
