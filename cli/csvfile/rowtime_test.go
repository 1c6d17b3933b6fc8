package csvfile

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
)

// A time that is derived from the previous line is the one that parsing gives.
func TestMoveWithinHour(t *testing.T) {
	moved := 0
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		zone, _ := convert.ParseZone(pick(random, "UTC", "Europe/Berlin", "Australia/Lord_Howe", "America/St_Johns", "+05:45"))
		c := &csvCodec{importer: &importer{times: testTimes("", zone)}, knownTimes: map[string]parsedTime{}, surveying: true}
		c.times.Order = convert.DayFirst
		layout := pick(random, time.DateTime, time.RFC3339, "02.01.2006 15:04", "2 Jan 2006 3:04:05 PM", "2006-01-02 15:04:05.000",
			"20060102T150405-07:00", "2006-01-02 15:4", "2006-01-02 15:04-05:00", "2006-01-02 24:00:05")

		at := time.Date(2026, time.Month(1+random.IntN(12)), 1, 0, 0, 0, 0, zone)
		if _, change := at.ZoneBounds(); !change.IsZero() && random.IntN(2) == 0 {
			at = change
		}
		var last parsedTime
		for range 30 {
			at = at.Add(time.Duration(random.IntN(1800)-900) * time.Second)
			text := []byte(at.Format(layout))
			if random.IntN(4) == 0 {
				text[random.IntN(len(text))] = pick(random, []byte("0569:. ")...)
			}
			if !last.moveWithinHour(string(text), c.times) {
				last = c.parseTime(string(text))
				continue
			}
			moved++
			if want, err := c.times.Read(string(text)); err != nil || last.Timestamp != want {
				t.Fatalf("seed %d: %s in %s: got %v, want %v and %v", seed, text, zone, last.Timestamp, want, err)
			}
		}
	}
	if moved < 5000 {
		t.Errorf("only %d times were derived", moved)
	}
}
