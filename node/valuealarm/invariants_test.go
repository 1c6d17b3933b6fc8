package valuealarm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file checks the invariants of doc.go with random levels of one series, for WHEN level > 90 UNTIL level < 85.
// The first row is at the time 1, and the last before lastTime. Each replay ends at endTime.

const (
	lastTime instant = 200
	endTime  instant = 300
)

// levels has the rows of the series by time.
type levels map[instant]int64

// A trial has a random FOR, and random rows.
type trial struct {
	*testing.T
	random *rand.Rand
	delay  time.Duration
	rows   levels
}

func runTrials(t *testing.T, check func(trial)) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	for i := 0; i < 500 && !t.Failed(); i++ {
		c := trial{T: t, random: random, delay: time.Duration(random.IntN(4) * 5), rows: levels{1: 40}}
		for range random.IntN(30) {
			c.rows[2+instant(random.IntN(int(lastTime-2)))] = []int64{40, 88, 97, 97}[random.IntN(4)]
		}
		check(c)
	}
}

// someRows returns the first row, and about half of the others.
func (c trial) someRows() levels {
	some := maps.Clone(c.rows)
	for _, at := range slices.Sorted(maps.Keys(some))[1:] {
		if c.random.IntN(2) == 0 {
			delete(some, at)
		}
	}
	return some
}

// newTrack returns a track that replays the time after floor. history is in time order.
func (c trial) newTrack(start position, floor instant, history []state) *track {
	u := &rule{timing: timing{delay: c.delay}, reader: &reader{}}
	u.reader.table.schema.Columns = []col.Column{{Name: "ts"}, {Name: "level"}}

	t := &track{rule: u, machine: newMachine(&u.timing, start, floor)}
	for _, recorded := range history {
		if t.machine.recall(recorded) {
			t.recorded = append(t.recorded, change{state: recorded})
		}
	}
	return t
}

// feed gives a track the last row up to its floor, and all later ones.
func feed(t *track, rows levels) {
	times := slices.Sorted(maps.Keys(rows))
	for i, at := range times {
		if i+1 == len(times) || times[i+1] > t.machine.floor {
			t.machine.observe(sampleOf(at, rows[at], false))
		}
	}
	t.machine.finish(endTime, endTime)
}

// corrected returns the history with the corrections of a track, and without the withdrawn events.
func corrected(history []state, t *track) (result []state) {
	phases := map[instant]phase{}
	for _, recorded := range history {
		phases[recorded.since] = recorded.phase
	}
	for _, c := range t.corrections("child") {
		phases[c.since] = c.phase
	}

	for _, at := range slices.Sorted(maps.Keys(phases)) {
		if phases[at] != withdrawn {
			result = append(result, state{phases[at], at})
		}
	}
	return result
}

var calm = position{state: state{phase: normal}}

// replayAll returns the history after a replay of all times.
func (c trial) replayAll(rows levels, history []state) []state {
	t := c.newTrack(calm, 0, history)
	feed(t, rows)
	return corrected(history, t)
}

func (c trial) expectHistory(got, want []state) {
	c.Helper()
	expect.Equal(c.T, fmt.Sprint(got), fmt.Sprint(want), c.delay, c.rows)
}

// A1: the history does not depend on the order in which the rows have arrived.
func TestLateRowsGiveTheSameHistory(t *testing.T) {
	runTrials(t, func(c trial) {
		incomplete := c.replayAll(c.someRows(), nil)
		c.expectHistory(c.replayAll(c.rows, incomplete), c.replayAll(c.rows, nil))
	})
}

// A2: a DELETE changes no event before it.
func TestDeleteKeepsThePast(t *testing.T) {
	runTrials(t, func(c trial) {
		const deletedAt = endTime - 1
		history := c.replayAll(c.rows, nil)

		after := c.newTrack(calm, 0, history)
		after.machine.frozenBefore, after.machine.removedAt = deletedAt, deletedAt
		feed(after, c.someRows())
		past := slices.DeleteFunc(corrected(history, after), func(s state) bool { return s.since >= deletedAt })
		c.expectHistory(past, history)
	})
}

// A3: a pass that continues from the settled position finds the history right, as one that replays all rows does.
func TestSettledPositionIsOnlyACache(t *testing.T) {
	runTrials(t, func(c trial) {
		windowStart := 2 + instant(c.random.IntN(int(lastTime)))
		first := c.newTrack(calm, 0, nil)
		first.rule.timing.nextWindowStart = windowStart
		feed(first, c.rows)
		history := corrected(nil, first)

		inWindow := slices.DeleteFunc(slices.Clone(history), func(s state) bool { return s.since < windowStart })
		for _, next := range []*track{c.newTrack(first.machine.settled, windowStart-1, inWindow), c.newTrack(calm, 0, history)} {
			feed(next, c.rows)
			expect.Equal(t, len(next.corrections("child")), 0, c.delay, c.rows, windowStart)
			expect.Equal(t, len(next.news("child", endTime)), 0, c.delay, c.rows, windowStart)
		}
	})
}

// outboxOf is an Outbox that gives each of its targets one row.
type outboxOf []string

func (o outboxOf) Recipients(string) []string { return o }

func (o outboxOf) Rows([]Event, bool) (rows []ingest.TableRows) {
	for _, target := range o {
		rows = append(rows, OutboxRow(target, nil, nil))
	}
	return rows
}

// A4: each target's alert is written before the event. TestCombinedAlertBeginsWithActiveSeries shows that it stays.
func TestAlertsPrecedeEvents(t *testing.T) {
	s := &Service{Config: Config{Now: time.Now, Zone: time.UTC}, Outbox: outboxOf{"a", "b"}}
	tripped := trial{}.newTrack(calm, 0, nil)
	tripped.machine.observe(sampleOf(100, 97, false))

	w := &watcher{tracks: map[string]map[string]*track{"child": {"full": tripped}}, buckets: map[string]*buckets{"full": {}}}
	r := &reader{series: map[string]*series{"child": {lastRowAt: 100}}}
	p := &pass{service: s, watcher: w, deliveries: &deliveries{}, reader: r, now: endTime}

	var tables []string
	for _, row := range p.conclude() {
		tables = append(tables, row.SuperTable)
	}
	expect.Equal(t, fmt.Sprint(tables), "[outbox outbox history]")
}
