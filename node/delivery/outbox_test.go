package delivery

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/valuealarm"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

func at(d time.Duration) time.Time { return time.Unix(0, int64(d)) }

func TestPartsOfBacklogMakeOneMessage(t *testing.T) {
	part := func(queued time.Duration, state string) waiting {
		w := waiting{queuedAt: at(queued), urgent: true}
		w.Alarm, w.State, w.Object, w.Lines = "a", state, "tank=1", []string{"an event"}
		return w
	}
	parts := []waiting{part(0, past), part(2*valuealarm.MinRest, past)}
	expect.Equal(t, len(nextDue(parts, at(pastCalmTime))), 0)
	expect.Equal(t, len(nextDue(parts, at(pastCalmTime+2*valuealarm.MinRest))), 2)
	expect.Equal(t, nextDue(append(parts, part(2*valuealarm.MinRest, raised)), at(2*valuealarm.MinRest))[0].State, "raised", "the present does not wait")

	message := combinePast(parts, 30, activeSeries{})
	expect.Equal(t, message.State+": "+message.Object, "raised: tank=1 (late report of 30 past trips)")
	expect.Equal(t, message.Lines[4], "and 28 more: see alarm_log.history")
	expect.Equal(t, message.Past, true)
}

func TestChatterWaitsButIsNotDropped(t *testing.T) {
	now := at(maxHold)
	alert := func(alarm string, age time.Duration, urgent bool) waiting {
		w := waiting{queuedAt: now.Add(-age), urgent: urgent}
		w.Alarm = alarm
		return w
	}
	a, urgent := alert("a", 0, false), alert("b", 0, true)
	for name, c := range map[string]struct {
		all  []waiting
		want int
	}{
		"chatter continues":       {[]waiting{alert("a", calmTime, false), a, a}, 0},
		"it has calmed down":      {[]waiting{alert("a", calmTime, false)}, 1},
		"it has lasted too long":  {[]waiting{alert("a", maxHold, false), a, a, a}, 3},
		"another alarm is urgent": {[]waiting{a, a, a, urgent}, 1},
	} {
		expect.Equal(t, len(nextDue(c.all, now)), c.want, name)
	}
}
