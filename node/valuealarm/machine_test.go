package valuealarm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// TestMachine replays levels for WHEN level > 90 UNTIL level < 85, or for SILENT, from the time 100 to 200.
func TestMachine(t *testing.T) {
	silent := timing{delay: 30, silent: true}
	withOutage := timing{delay: 30, silent: true, outages: []period{{10, 20}, {120, 150}}}
	for name, c := range map[string]struct {
		timing
		start       state
		levels      string // pairs of a time and a level
		retirements []int64
		want        string
	}{
		"one row trips":            {levels: "110 97 111 40", want: "raised 110, cleared 111"},
		"FOR passes without a row": {timing: timing{delay: 20}, levels: "110 97", want: "raised 130"},
		"a dip restarts FOR":       {timing: timing{delay: 20}, levels: "110 97 120 88 121 97", want: "raised 141"},
		"FOR ends with the trip":   {timing: timing{delay: 20}, levels: "110 97 130 40"},
		"deadband":                 {levels: "110 97 120 88 130 97 140 84", want: "raised 110, cleared 140"},
		"FOR began earlier":        {timing: timing{delay: 90}, start: state{pending, 50}, levels: "50 97", want: "raised 140"},
		"a backlog ends the alarm": {start: state{raised, 10}, levels: "50 40", want: "cleared 99"},
		"the series has ended":     {start: state{retired, 60}, levels: "50 97"},
		"the series was dropped":   {start: state{raised, 10}, want: "cleared 99"},
		"CLEAR lasts until a row":  {levels: "110 97 150 97", retirements: []int64{120}, want: "raised 110, retired 120, raised 150"},
		"silence":                  {timing: silent, levels: "90 1 110 1 180 1", want: "raised 140, cleared 180"},
		"CLEAR before it is due":   {timing: silent, levels: "110 1", retirements: []int64{120}, want: "retired 120"},
		"silence continues":        {timing: silent, start: state{raised, 50}, levels: "20 1"},
		"an outage is no silence":  {timing: withOutage, levels: "110 1", want: "raised 170"},
	} {
		c.floor, c.settleAt = 99, 150
		if c.start.phase == "" {
			c.start.phase = normal
		}
		m := newMachine(&c.timing, c.start)
		m.retirements = c.retirements
		for levels := strings.NewReader(c.levels); levels.Len() > 0; {
			var at, level int64
			if _, err := fmt.Fscan(levels, &at, &level); err != nil {
				t.Fatal(err)
			}
			m.observe(sample{at: at, when: level > 90, until: level < 85})
		}
		m.finish(200)

		var got []string
		for _, e := range m.events {
			got = append(got, fmt.Sprint(e.phase, " ", e.since))
		}
		expect.Equal(t, strings.Join(got, ", "), c.want, name)
	}
}

func TestChatterWaitsButIsNotDropped(t *testing.T) {
	const now = int64(maxHold)
	alert := func(alarm string, age int64, urgent bool) waiting {
		w := waiting{queued: now - age, urgent: urgent}
		w.Alarm = alarm
		return w
	}
	a, urgent := alert("a", 0, false), alert("b", 0, true)
	for name, c := range map[string]struct {
		all  []waiting
		want int
	}{
		"chatter continues":       {[]waiting{alert("a", int64(calmTime), false), a, a}, 0},
		"it has calmed down":      {[]waiting{alert("a", int64(calmTime), false)}, 1},
		"it has lasted too long":  {[]waiting{alert("a", now, false), a, a, a}, 3},
		"another alarm is urgent": {[]waiting{a, a, a, urgent}, 1},
	} {
		expect.Equal(t, len(nextDue(c.all, now)), c.want, name)
	}
}
