package valuealarm

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// TestMachine replays levels for WHEN level > 90 UNTIL level < 85, or for SILENT, from the time 100 to 200.
func TestMachine(t *testing.T) {
	silent, delayed := timing{delay: 30, silent: true}, timing{delay: 20}
	withOutage := timing{delay: 30, silent: true, outages: []period{{10, 20}, {120, 150}}}
	trip := []state{{raised, 140}, {normal, 150}}
	for name, c := range map[string]struct {
		timing
		from     state
		levels   string // pairs of a time and a level; -1 is NULL
		recorded []state
		revised  instant
		arrived  []period
		lateness time.Duration
		want     string
	}{
		"one row trips":            {levels: "110 97 111 40", want: "raised 110, cleared 111"},
		"FOR passes without a row": {timing: delayed, levels: "110 97", want: "raised 130"},
		"a dip restarts FOR":       {timing: delayed, levels: "110 97 120 88 121 97", want: "raised 141"},
		"FOR ends with the trip":   {timing: delayed, levels: "110 97 130 40"},
		"deadband":                 {levels: "110 97 120 88 130 97 140 84", want: "raised 110, cleared 140"},
		"FOR began earlier":        {timing: timing{delay: 90}, levels: "50 97", want: "raised 140"},
		"an old row ends it":       {from: state{raised, 10}, levels: "50 40", want: "cleared 99"},
		"a fault of days ago":      {timing: timing{oldestDue: 60, presentAt: 99}, levels: "50 97", want: "raised 99"},
		"the series has ended":     {from: state{retired, 60}, levels: "50 97"},
		"unknown clears nothing":   {from: state{raised, 10}, levels: "110 -1"},
		"CLEAR lasts until a row":  {levels: "110 97 150 97", recorded: []state{{retired, 120}}, want: "raised 110, retired 120, raised 150"},

		"UNDELETE in the deadband": {
			levels: "110 97 120 88 170 88", recorded: []state{{raised, 110}, {gone, 160}}, want: "raised 110, gone 160, raised 161",
		},
		"UNDELETE of old rows":    {timing: delayed, from: state{gone, 60}, levels: "50 88", want: "raised 61"},
		"a new row is no return":  {from: state{gone, 60}, levels: "110 88"},
		"a good row is no return": {from: state{gone, 60}, levels: "50 40"},

		"silence":                 {timing: silent, levels: "90 1 110 1 180 1", want: "raised 140, cleared 180"},
		"CLEAR before it is due":  {timing: silent, levels: "110 1", recorded: []state{{retired, 120}}, want: "retired 120"},
		"silence continues":       {timing: silent, from: state{raised, 50}, levels: "20 1"},
		"a longer FOR is no row":  {timing: timing{delay: 500, silent: true}, from: state{raised, 50}, levels: "20 1"},
		"an outage is no silence": {timing: withOutage, levels: "110 1", want: "raised 170"},

		"FOR waits for the sender":  {timing: delayed, levels: "110 97", lateness: 80},
		"a later row confirms FOR":  {timing: delayed, levels: "110 97 131 97", lateness: 80, want: "raised 130"},
		"waiting withdraws nothing": {timing: delayed, levels: "120 97", lateness: 80, recorded: trip[:1], want: "raised 140"},
		"a row disproves a trip":    {timing: delayed, levels: "120 97 139 40", recorded: trip},

		"rows before the alarm": {timing: timing{appliesFrom: 160}, levels: "110 97 120 40 130 97", want: "raised 160"},
		"a new limit":           {timing: timing{appliesFrom: 160}, levels: "140 80", recorded: trip[:1], want: "cleared 160"},
		"a second trip before the alarm": {
			timing: timing{appliesFrom: 160}, levels: "110 97", recorded: []state{{raised, 160}, {normal, 161}}, want: "raised 162",
		},

		"rows before the upgrade":   {timing: timing{frozenBefore: 160}, levels: "110 97 120 40 170 97", want: "raised 170"},
		"a trip has expired":        {levels: "150 40", recorded: trip, want: "raised 140, cleared 150"},
		"a trip was deleted":        {levels: "110 40", recorded: trip, revised: 160, want: "raised 140, cleared 150"},
		"its end was deleted":       {levels: "140 97", recorded: trip, revised: 160, want: "raised 140, cleared 150, raised 160"},
		"a new tag raises from now": {levels: "110 97 120 40 130 97", revised: 160, want: "raised 160"},
		"a backlog before a DELETE": {
			levels: "110 97 120 40", recorded: trip, revised: 160, arrived: []period{{110, 110}},
			want: "raised 110, cleared 120, raised 140, cleared 150",
		},
	} {
		c.nextWindowStart = 150
		m := newMachine(&c.timing, position{state: cmp.Or(c.from, state{phase: normal})}, 99)
		m.frozenBefore, m.arrived = c.revised, c.arrived
		for _, recorded := range c.recorded {
			m.recall(recorded)
		}
		for levels := strings.NewReader(c.levels); levels.Len() > 0; {
			var at instant
			var level int64
			if _, err := fmt.Fscan(levels, &at, &level); err != nil {
				t.Fatal(err)
			}
			m.observe(sampleOf(at, level, c.silent))
		}
		m.finish(200, instant(200).add(-c.lateness))

		var got []string
		for _, e := range m.events {
			got = append(got, fmt.Sprint(e.phase, " ", e.since))
		}
		expect.Equal(t, strings.Join(got, ", "), c.want, name)
	}
}

func sampleOf(at instant, level int64, silent bool) sample {
	truths := map[bool]truth{false: fails, true: holds}
	if level < 0 {
		return sample{at: at}
	}
	return sample{at: at, when: truths[silent || level > 90], until: truths[silent || level < 85]}
}

func TestShiftedTripIsNoNews(t *testing.T) {
	var shifted track
	for _, s := range []state{{raised, 10}, {normal, 20}, {raised, 35}, {normal, 50}, {raised, 60}, {normal, 70}, {raised, 80}} {
		shifted.machine.events = append(shifted.machine.events, event{state: s})
	}
	shifted.recorded = []change{{state: state{raised, 40}}} // it was still active
	expect.Equal(t, fmt.Sprint(shifted.newTrips()), "[0 4 6]")
}

func TestGroupByAge(t *testing.T) {
	const now = instant(48 * time.Hour)
	starts := map[string]instant{"slow": now - instant(2*time.Minute), "slower": now - instant(3*time.Minute)}
	for i := range 30 {
		starts[fmt.Sprint(i)] = now - instant(24*time.Hour)
	}

	var sizes []int
	for _, g := range groupByAge(starts, now) {
		sizes = append(sizes, len(g.names))
	}
	expect.Equal(t, fmt.Sprint(sizes), "[2 11 11 8]")
}

// In each pass, 200 meters send their total of the day again. That is more than a pass can replay.
func TestResentRowsStarveNoBacklog(t *testing.T) {
	const midnight, evening = instant(9 * time.Hour), instant(2 * time.Hour)
	const meters, groupsPerPass, backlogPass = 200, 3, 5
	all := debts{}

	for pass := range backlogPass + 6 { // the meters make 12 groups, so their turn takes four passes
		now := instant(24*time.Hour + time.Duration(pass)*minRest)
		for meter := range meters {
			all.add(fmt.Sprint(meter), midnight, now)
		}
		if pass == backlogPass {
			all.add("backlog", evening, now)
		}

		starts := map[string]instant{}
		for child, d := range all {
			starts[child] = d.replayFrom
		}
		for _, group := range all.inTurn(starts, now)[:groupsPerPass] {
			for _, child := range group.names {
				delete(all, child)
			}
		}
	}
	expect.Equal(t, all["backlog"] == nil, true, "the backlog has been replayed")
}

func TestScopeAndLimits(t *testing.T) {
	schema := route.Schema{Columns: []col.Column{{Name: "ts"}, {Name: "level"}}}
	parse := func(condition string) sql.Expr {
		q, err := meta.Alarm{Text: meta.SQL("CREATE ALARM a ON d.t WHEN " + condition)}.Statement()
		if err != nil {
			t.Fatal(err)
		}
		return q.When
	}

	perTank := parse("tank = 'a' AND level > 90 OR tank = 'b' AND level > 80")
	expect.Equal(t, scopeOf(perTank, schema).String(), "tank = 'a' OR tank = 'b'")
	expect.Equal(t, scopeOf(parse("tank = 'a' OR level > 90"), schema), nil)

	values, terms := describeLimits(perTank)
	expect.Equal(t, values, `{"level":[90,80]}`)
	expect.Equal(t, terms, `{"level":[[{"sql":"tank = 'a'","reads":["tank"]}],[{"sql":"tank = 'b'","reads":["tank"]}]]}`)
}
