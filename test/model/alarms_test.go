package model

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file compares the history of alarms on values with a direct calculation, second by second. Each series has its
// own kind of delivery, and a backlog of some hours. Meanwhile the master is killed again and again, and sometimes both
// hosts are restarted. A full tank has all its rows deleted and restored. -for sets the length of the run.

const (
	failoverEvery = 25 * time.Second
	backlogAge    = 3 * time.Hour
	backlogRows   = 300
)

// A delivery is how the rows of a series arrive.
type delivery struct {
	offset  time.Duration // of its clock
	jitter  time.Duration // half of its rows are late by up to this time
	batches time.Duration // the interval at which it sends
	order   string        // of the parts of its backlog
}

var deliveries = []delivery{
	{order: "oldest first"},
	{order: "newest first"},
	{jitter: 50 * time.Second, order: "shuffled"},
	{jitter: 5 * time.Minute, order: "oldest first"},
	{batches: 15 * time.Second, order: "newest first"},
	{offset: -2 * time.Minute, order: "oldest first"},
	{offset: -2 * time.Minute, batches: 10 * time.Second, order: "shuffled"},
	{offset: maxClockLead, order: "shuffled"},
	{offset: time.Hour, order: "oldest first"}, // local time as UTC; only its backlog counts during the run
}

const maxClockLead = 5 * time.Second

// A pumpRow has one field. Whole seconds make rows replace each other, and meet the end of a FOR exactly.
type pumpRow struct {
	second int64
	field  string
	value  int
}

func randomPumpRow(random *rand.Rand, second int64) pumpRow {
	if random.IntN(3) == 0 {
		return pumpRow{second, "running", random.IntN(2)}
	}
	return pumpRow{second, "flow", random.IntN(10)}
}

// randomBacklog returns rows from first to last in parts. Some are seconds apart, and others minutes.
func randomBacklog(random *rand.Rand, first, last int64, order string) [][]pumpRow {
	var rows []pumpRow
	for len(rows) < backlogRows {
		second := first + random.Int64N(last-first-60)
		for range 1 + random.IntN(10) {
			second += random.Int64N(6)
			rows = append(rows, randomPumpRow(random, second))
		}
	}
	slices.SortStableFunc(rows, func(a, b pumpRow) int { return cmp.Compare(a.second, b.second) })

	parts := slices.Collect(slices.Chunk(rows, backlogRows/10))
	switch order {
	case "newest first":
		slices.Reverse(parts)
	case "shuffled":
		random.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
	}
	return parts
}

// pumpState has the last value of each field.
type pumpState struct{ running, flow int }

// A modelAlarm is a CREATE ALARM with its conditions in Go.
type modelAlarm struct {
	clauses     string
	delay       int64 // in seconds
	when, until func(pumpState) bool
}

var modelAlarms = map[string]modelAlarm{
	"trip": {"flow > 7", 0, func(s pumpState) bool { return s.flow > 7 }, func(s pumpState) bool { return s.flow <= 7 }},
	"high": {
		"flow > 4 FOR 6s UNTIL flow < 2", 6,
		func(s pumpState) bool { return s.flow > 4 }, func(s pumpState) bool { return s.flow < 2 },
	},
	"dry": {
		"running AND flow < 6 FOR 3s", 3,
		func(s pumpState) bool { return s.running == 1 && s.flow < 6 }, func(s pumpState) bool { return s.running == 0 || s.flow >= 6 },
	},
	"slow": { // longer than a pass replays
		"flow > 0 FOR 90s", 90, func(s pumpState) bool { return s.flow > 0 }, func(s pumpState) bool { return s.flow == 0 },
	},
}

// events returns the starts and ends of a for one series, whose fields map seconds to values.
func (a modelAlarm) events(running, flow map[int64]int, from, to int64) (events []string) {
	var s pumpState
	var held int64
	raised := false
	for t := from; t <= to; t++ {
		if v, ok := running[t]; ok {
			s.running = v
		}
		if v, ok := flow[t]; ok {
			s.flow = v
		}

		held++
		if !a.when(s) {
			held = 0
		}
		if !raised && held > a.delay {
			raised = true
			events = append(events, fmt.Sprint(t, " raised"))
		} else if raised && a.until(s) {
			raised = false
			events = append(events, fmt.Sprint(t, " cleared"))
		}
	}
	return events
}

// silenceLimit is the FOR of the alarm quiet, in seconds. Outages lengthen it, so only its events before the run are compared.
const silenceLimit = 200

// silences returns the starts and ends of the alarm quiet for one series.
func silences(flow map[int64]int, from, to int64) (events []string) {
	last := from
	for t := from; t <= to; t++ {
		if _, ok := flow[t]; ok {
			if t > last+silenceLimit {
				events = append(events, fmt.Sprint(t, " cleared"))
			}
			last = t
		} else if t == last+silenceLimit {
			events = append(events, fmt.Sprint(t, " raised"))
		}
	}
	return events
}

var alarmRunLength = flag.Duration("for", 50*time.Second, "how long TestAlarmHistory writes rows")

func TestAlarmHistory(t *testing.T) {
	t.Parallel()
	length := *alarmRunLength
	random := rand.New(rand.NewPCG(seeds.For(t), 0))

	c := programs.NewCluster(t, 2).Start()
	exec := func(format string, args ...any) { programs.Query(t, c.Client, fmt.Sprintf(format, args...)) }
	exec("CREATE DATABASE d REPLICA 2 VGROUPS 2")
	exec("CREATE STABLE d.pumps (ts TIMESTAMP, running BOOL, flow INT) TAGS (n INT)")

	fields := map[string]map[int64]int{} // by series and field
	send := func(n int, rows []pumpRow) {
		values := map[string]string{}
		for _, r := range rows {
			values[r.field] += fmt.Sprintf("(%d, %d)", r.second*1000, r.value)
			fields[fmt.Sprint(n, r.field)][r.second] = r.value
		}
		for _, field := range slices.Sorted(maps.Keys(values)) {
			exec("INSERT INTO d.p%d (ts, %s) VALUES %s", n, field, values[field])
		}
	}

	began := time.Now().Unix()
	first := began - int64(backlogAge.Seconds())
	backlogs, buffers := make([][][]pumpRow, len(deliveries)), make([][]pumpRow, len(deliveries))
	for n, d := range deliveries {
		exec("CREATE TABLE d.p%d USING d.pumps TAGS (%[1]d)", n)
		fields[fmt.Sprint(n, "running")], fields[fmt.Sprint(n, "flow")] = map[int64]int{}, map[int64]int{}
		send(n, []pumpRow{{first, "running", 0}, {first, "flow", 0}})
		backlogs[n] = randomBacklog(random, first+1, began+int64(min(d.offset, 0).Seconds()), d.order)
	}
	since := time.Unix(first-1, 0).Format(time.RFC3339)
	for name, a := range modelAlarms {
		exec("CREATE ALARM %s ON d.pumps WHEN %s SINCE '%s'", name, a.clauses, since)
	}
	exec("CREATE ALARM quiet ON d.pumps WHEN flow SILENT FOR %ds SINCE '%s'", silenceLimit, since)

	tank := startFullTank(t, c, since)

	var killed *programs.Process
	failovers, nextFault := 0, time.Now().Add(failoverEvery/2)
	sentAt := make([]time.Time, len(deliveries))
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		n := random.IntN(len(deliveries))
		d := deliveries[n]
		age := time.Duration(random.IntN(2)) * time.Duration(random.Int64N(int64(d.jitter)+1))
		buffers[n] = append(buffers[n], randomPumpRow(random, time.Now().Add(d.offset-age).Unix()))
		if time.Since(sentAt[n]) >= d.batches {
			send(n, buffers[n])
			buffers[n], sentAt[n] = nil, time.Now()
		}

		tank.step()

		// A part of a backlog directly precedes each fault.
		isFault := time.Now().After(nextFault)
		if isFault && killed == nil {
			c.AwaitHealthy()
		}
		if len(backlogs[n]) > 0 && (isFault || random.IntN(int(length/(8*time.Second))+1) == 0) {
			send(n, backlogs[n][0])
			backlogs[n] = backlogs[n][1:]
		}

		switch {
		case !isFault:
			continue
		case killed != nil:
			killed.Start()
			killed = nil
		case failovers%3 == 1: // a graceful stop flushes, so the notes of late rows are lost
			for _, h := range c.Hosts {
				h.Stop()
			}
			for _, h := range c.Hosts {
				h.Start()
			}
			c.AwaitHealthy()
			failovers++
		default:
			killed = c.Hosts[slices.Index(programs.Column(t, programs.Query(t, c.Client, "SHOW MNODES"), "role"), "master")]
			killed.StopWith(syscall.SIGKILL)
			failovers++
		}
		nextFault = time.Now().Add(failoverEvery / 2)
	}

	// A last row confirms each FOR, which might otherwise wait for its sender.
	last := time.Now().Add(maxClockLead).Unix()
	want := map[string]bool{}
	for n := range deliveries {
		send(n, slices.Concat(slices.Concat(backlogs[n]...), buffers[n], []pumpRow{{last + 1, "flow", 0}}))
		running, flow := fields[fmt.Sprint(n, "running")], fields[fmt.Sprint(n, "flow")]
		events := map[string][]string{"quiet": silences(flow, first, began)}
		for name, a := range modelAlarms {
			events[name] = a.events(running, flow, first, last)
		}
		for name, list := range events {
			for _, e := range list {
				want[fmt.Sprintf("%s p%d %s", name, n, e)] = true
			}
		}
	}

	history := "SELECT alarm, child, CAST(ts AS BIGINT), state FROM alarm_log.history WHERE source = 'd.pumps' " +
		fmt.Sprintf("AND state <> 'withdrawn' AND ts <= %d AND (alarm <> 'quiet' OR ts <= %d)", last*1e9, began*1e9)
	programs.AwaitAfter(t, 30*time.Second, "the history equals the calculation", func() (bool, string) {
		rows, missing := programs.Query(t, c.Client, history), maps.Clone(want)
		var extra []string
		for i := range rows.Data {
			ns, _ := rows.Int(i, 2)
			e := fmt.Sprint(rows.Text(i, 0), " ", rows.Text(i, 1), " ", strconv.FormatFloat(float64(ns/1e6)/1e3, 'f', -1, 64), " ", rows.Text(i, 3))
			if !missing[e] {
				extra = append(extra, e)
			}
			delete(missing, e)
		}
		return len(missing)+len(extra) == 0, fmt.Sprintf("missing: %v\nextra: %s", slices.Sorted(maps.Keys(missing)), strings.Join(extra, ", "))
	})
	t.Logf("%d events agree after %d failovers", len(want), failovers)

	tank.check()
	programs.AwaitSeen(t, "the clock that is an hour ahead, and no other, makes the rules of the pumps partial", func() (bool, string) {
		rules := programs.Query(t, c.Client, "SHOW ALARM RULES")
		reasons := programs.Column(t, rules, "error")
		named := fmt.Sprintf("in the future in 1 series (p%d, n=%[1]d)", len(deliveries)-1)
		return strings.Count(fmt.Sprint(reasons), named) == len(modelAlarms)+1, fmt.Sprint(reasons)
	})
}

// A fullTank has had the level 95 for an hour. Again and again it loses all rows to a DELETE, until an UNDELETE.
type fullTank struct {
	t *testing.T
	c *programs.Cluster

	isDeleted bool
	nextStep  time.Time
}

func startFullTank(t *testing.T, c *programs.Cluster, since string) *fullTank {
	f := &fullTank{t: t, c: c}
	f.query("CREATE TABLE d.tank (ts TIMESTAMP, level INT)")
	insert := "INSERT INTO d.tank VALUES"
	for age := 3600; age > 0; age -= 10 {
		insert += fmt.Sprintf(" (NOW - %ds, 95)", age)
	}
	f.query(insert)
	f.query("CREATE ALARM full ON d.tank WHEN level > 90 FOR 30m SINCE '" + since + "'")
	return f
}

func (f *fullTank) query(statement string) *client.Rows {
	return programs.Query(f.t, f.c.Client, statement)
}

// history returns the states of the tank's events, including the withdrawn ones.
func (f *fullTank) history() string {
	rows := f.query("SELECT state FROM alarm_log.history WHERE alarm = 'full' ORDER BY ts")
	return strings.Join(programs.Column(f.t, rows, "state"), " ")
}

// step deletes the rows if the alarm has been active for a while, and restores them once it has ended.
func (f *fullTank) step() {
	if time.Now().Before(f.nextStep) {
		return
	}
	f.nextStep = time.Now().Add(time.Second)

	switch history := f.history(); {
	case f.isDeleted && strings.HasSuffix(history, "gone"):
		f.restore()
		f.nextStep = time.Now().Add(failoverEvery)
	case !f.isDeleted && strings.HasSuffix(history, "raised"):
		f.query("DELETE FROM d.tank")
		f.isDeleted = true
	}
}

func (f *fullTank) restore() {
	f.query("UNDELETE FROM d.tank")
	f.query("INSERT INTO d.tank VALUES (NOW, 95)")
	f.isDeleted = false
}

// check expects that the alarm is active, and that only a DELETE has ever ended it.
func (f *fullTank) check() {
	if f.isDeleted {
		f.restore()
	}

	// The first pass after an UNDELETE replays the whole trip. The following ones must come to the same result.
	for range 2 {
		checked := fmt.Sprintf("SELECT ts FROM alarm_log.uptime WHERE source = 'd.tank' AND checked > %d", time.Now().UnixNano())
		programs.Await(f.t, "a pass has run", func() bool { return len(f.query(checked).Data) > 0 })
	}
	if history := f.history(); !regexp.MustCompile(`^raised( gone raised)+$`).MatchString(history) {
		f.t.Errorf("the tank has always been full, but its history is %q", history)
	}
}
