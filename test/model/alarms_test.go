package model

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file compares the history of alarms on values with a direct calculation, millisecond by millisecond. Rows are
// written in real time, up to a minute late, while the master is killed again and again. -for sets the length of the run.

const (
	alarmSeries   = 8
	failoverEvery = 25 * time.Second
	// maxRowAge leaves the rest of the promised minute to a write that waits for a failover.
	maxRowAge = 50 * time.Second
)

// pumpState has the last value of each field.
type pumpState struct{ running, flow int }

// A modelAlarm is a CREATE ALARM with its conditions in Go.
type modelAlarm struct {
	clauses     string
	delayMillis int64
	when, until func(pumpState) bool
}

var modelAlarms = map[string]modelAlarm{
	"trip": {"flow > 7", 0, func(s pumpState) bool { return s.flow > 7 }, func(s pumpState) bool { return s.flow <= 7 }},
	"high": {
		"flow > 4 FOR 6s UNTIL flow < 2", 6000,
		func(s pumpState) bool { return s.flow > 4 }, func(s pumpState) bool { return s.flow < 2 },
	},
	"dry": {
		"running AND flow < 6 FOR 3s", 3000,
		func(s pumpState) bool { return s.running == 1 && s.flow < 6 }, func(s pumpState) bool { return s.running == 0 || s.flow >= 6 },
	},
	"slow": { // longer than a pass replays
		"flow > 0 FOR 90s", 90_000, func(s pumpState) bool { return s.flow > 0 }, func(s pumpState) bool { return s.flow == 0 },
	},
}

// events returns the starts and ends of a for one series, whose fields map times to values.
func (a modelAlarm) events(running, flow map[int64]int, from, to int64) (events []string) {
	var s pumpState
	var heldMillis int64
	raised := false
	for t := from; t <= to; t++ {
		if v, ok := running[t]; ok {
			s.running = v
		}
		if v, ok := flow[t]; ok {
			s.flow = v
		}

		heldMillis++
		if !a.when(s) {
			heldMillis = 0
		}
		if !raised && heldMillis > a.delayMillis {
			raised = true
			events = append(events, fmt.Sprint(t, " raised"))
		} else if raised && a.until(s) {
			raised = false
			events = append(events, fmt.Sprint(t, " cleared"))
		}
	}
	return events
}

var alarmRunLength = flag.Duration("for", 40*time.Second, "how long TestAlarmHistory writes rows")

func TestAlarmHistory(t *testing.T) {
	t.Parallel()
	length := *alarmRunLength
	random := rand.New(rand.NewPCG(seeds.For(t), 0))

	c := programs.NewCluster(t, 2).Start()
	exec := func(format string, args ...any) { programs.Query(t, c.Client, fmt.Sprintf(format, args...)) }
	exec("CREATE DATABASE d REPLICA 2 VGROUPS 2")
	exec("CREATE STABLE d.pumps (ts TIMESTAMP, running BOOL, flow INT) TAGS (n INT)")
	first := time.Now().Add(-time.Minute).UnixMilli()
	fields := map[string]map[int64]int{} // by series and field
	for n := range alarmSeries {
		exec("INSERT INTO d.p%d USING d.pumps TAGS (%[1]d) VALUES (%d, false, 0)", n, first)
		fields[fmt.Sprint(n, "running")], fields[fmt.Sprint(n, "flow")] = map[int64]int{}, map[int64]int{}
	}
	for name, a := range modelAlarms {
		exec("CREATE ALARM %s ON d.pumps WHEN %s", name, a.clauses)
	}

	// Each row has one field. Whole seconds make rows replace each other, and meet the end of a FOR exactly.
	var killed *programs.Process
	failovers, nextFault := 0, time.Now().Add(failoverEvery/2)
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		n, field, value := random.IntN(1+random.IntN(alarmSeries)), "flow", random.IntN(10)
		if random.IntN(3) == 0 {
			field, value = "running", random.IntN(2)
		}
		age := time.Duration(random.IntN(2)) * time.Duration(random.Int64N(int64(maxRowAge)))
		ts := time.Now().Add(-age).Truncate(time.Second).UnixMilli()
		exec("INSERT INTO d.p%d (ts, %s) VALUES (%d, %d)", n, field, ts, value)
		fields[fmt.Sprint(n, field)][ts] = value

		if time.Now().Before(nextFault) {
			continue
		}
		if killed == nil {
			c.AwaitHealthy()
			killed = c.Hosts[slices.Index(programs.Column(t, programs.Query(t, c.Client, "SHOW MNODES"), "role"), "master")]
			killed.StopWith(syscall.SIGKILL)
			failovers++
		} else {
			killed.Start()
			killed = nil
		}
		nextFault = time.Now().Add(failoverEvery / 2)
	}

	last := time.Now().UnixMilli()
	want := map[string]bool{}
	for name, a := range modelAlarms {
		for n := range alarmSeries {
			for _, e := range a.events(fields[fmt.Sprint(n, "running")], fields[fmt.Sprint(n, "flow")], first, last) {
				want[fmt.Sprintf("%s p%d %s", name, n, e)] = true
			}
		}
	}

	history := "SELECT alarm, child, CAST(ts AS BIGINT), state FROM alarm_log.history " +
		fmt.Sprint("WHERE state <> 'withdrawn' AND ts <= ", last*1e6)
	programs.AwaitAfter(t, 30*time.Second, "the history equals the calculation", func() (bool, string) {
		rows, missing := programs.Query(t, c.Client, history), maps.Clone(want)
		var extra []string
		for i := range rows.Data {
			ns, _ := rows.Int(i, 2)
			e := fmt.Sprint(rows.Text(i, 0), " ", rows.Text(i, 1), " ", ns/1e6, " ", rows.Text(i, 3))
			if !missing[e] {
				extra = append(extra, e)
			}
			delete(missing, e)
		}
		return len(missing)+len(extra) == 0, fmt.Sprintf("missing: %v\nextra: %s", slices.Sorted(maps.Keys(missing)), strings.Join(extra, ", "))
	})
	t.Logf("%d events agree after %d failovers", len(want), failovers)
}
