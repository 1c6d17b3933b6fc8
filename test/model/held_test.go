package model

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file checks HELD_AVG against a direct calculation, minute by minute. The model forgets no value that
// expires or is deleted to free space, because those must not change a summary.

const (
	heldDays     = 28
	minuteMillis = 60_000
)

// A heldRun is the model of one run. Its times are minutes since first.
type heldRun struct {
	*cluster
	random *rand.Rand
	first  int64

	values map[string]map[int]int // by table and time
	floor  int                    // the first day that has lost no rows, and is not frozen
}

func TestHeldValues(t *testing.T) {
	t.Parallel()
	for name, grace := range map[string]string{"grace": "dropGrace 1h", "nograce": "dropGrace 0"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runHeldValues(t, grace)
		})
	}
}

func runHeldValues(t *testing.T, grace string) {
	r := &heldRun{
		cluster: startCluster("pair", programs.NewCluster(t, 2, grace)), random: rand.New(rand.NewPCG(seeds.For(t), 0)),
		first: (time.Now().UnixMilli()/dayMillis - heldDays - 1) * dayMillis, values: map[string]map[int]int{},
	}
	r.exec("CREATE DATABASE d REPLICA 2 VGROUPS 2 KEEP 100d")
	r.exec("CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
	for i := range rollupTables {
		r.write(fmt.Sprint("t", i), r.random.IntN(3*1440), 1+i)
	}
	r.recreate()
	r.checkQuery()
	steps := []func(){r.deleteRows, r.deleteRows, r.writeNull, r.expire, r.expire, r.freeSpace, r.killHost, r.killHost, r.recreate}
	r.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	for i := range cmp.Or(*stepCount, len(steps)) {
		r.insert()
		steps[i%len(steps)]()
		r.insert()
		if r.floor == 0 {
			r.checkQuery()
		}
	}
	r.checkStream()
}

func (r *heldRun) millis(minute int) int64 { return r.first + int64(minute)*minuteMillis }

func (r *heldRun) anyTable() string { return fmt.Sprint("t", r.random.IntN(rollupTables)) }

// anyTime returns a time that may still change. It is often the first or the last minute of a day.
func (r *heldRun) anyTime() int {
	day := r.floor + r.random.IntN(heldDays-r.floor)
	return 1440*day + []int{0, 1439, r.random.IntN(1440)}[r.random.IntN(3)]
}

// write writes a value, or NULL for a negative one.
func (r *heldRun) write(table string, minute, value int) {
	if r.values[table] == nil {
		r.values[table] = map[int]int{}
	}
	r.values[table][minute] = value
	r.exec("INSERT INTO d.%s USING d.m TAGS (1) VALUES (%d, %s)", table, r.millis(minute), map[bool]string{true: "NULL", false: fmt.Sprint(value)}[value < 0])
}

func (r *heldRun) insert() {
	for range 2 {
		r.write(r.anyTable(), r.anyTime(), r.random.IntN(6))
	}
}

// writeNull overwrites the newest value of each table.
func (r *heldRun) writeNull() {
	r.checkStream()
	for _, table := range slices.Sorted(maps.Keys(r.values)) {
		if times := slices.Sorted(maps.Keys(r.values[table])); len(times) > 0 && times[len(times)-1] >= 1440*r.floor {
			r.write(table, times[len(times)-1], -1)
		}
	}
}

func (r *heldRun) deleteRows() {
	from := r.anyTime()
	to := from + r.random.IntN(8*1440)
	r.exec("DELETE FROM d.m WHERE ts >= %d AND ts <= %d", r.millis(from), r.millis(to))
	for _, values := range r.values {
		maps.DeleteFunc(values, func(minute, _ int) bool { return from <= minute && minute <= to })
	}
}

// raiseFloor waits for the stream, and then gives up some days. It returns the noon of the last one.
func (r *heldRun) raiseFloor() int64 {
	r.checkStream()
	r.floor = min(r.floor+1+r.random.IntN(5), heldDays-3)
	return r.millis(1440*r.floor - 720)
}

func (r *heldRun) expire() {
	r.exec("ALTER DATABASE d KEEP %dm", (time.Now().UnixMilli()-r.raiseFloor())/minuteMillis)
}

func (r *heldRun) freeSpace() { r.exec("DELETE FROM d.m WHERE ts < %d", r.raiseFloor()) }

func (r *heldRun) killHost() {
	r.kill(r.Hosts[r.Master("d")])
	r.insert()
	r.checkStream()
	r.restart()
}

func (r *heldRun) recreate() {
	r.exec("DROP STREAM IF EXISTS held")
	r.exec("CREATE STREAM held INTO h.* AS SELECT _wstart, HELD_AVG(*, 366d), MIN(*), MAX(*) FROM d.*" +
		" PARTITION BY tbname INTERVAL(24h)")
}

func meanOf(minutes []float64) float64 {
	sum := 0.0
	for _, v := range minutes {
		sum += v
	}
	return sum / float64(len(minutes))
}

// summaries applies summarize to the values of the minutes of each table and day, from firstDay on.
func (r *heldRun) summaries(firstDay int, summarize func([]float64) float64) map[windowKey]float64 {
	results := map[windowKey]float64{}
	for table, values := range r.values {
		held := -1
		for day := range heldDays {
			var minutes []float64
			for minute := 1440 * day; minute < 1440*(day+1); minute++ {
				if v, ok := values[minute]; ok && v >= 0 {
					held = v
				}
				if held >= 0 {
					minutes = append(minutes, float64(held))
				}
			}
			if len(minutes) > 0 && day >= firstDay {
				results[windowKey{table: table, start: r.millis(1440 * day)}] = summarize(minutes)
			}
		}
	}
	return results
}

// compare checks a query of tbname, the start of a window and its summary. It adds the time range and clauses.
func (r *heldRun) compare(query string, firstDay int, clauses string, summarize func([]float64) float64) {
	r.T.Helper()
	rows := programs.Query(r.T, r.Client, fmt.Sprintf("%s WHERE ts >= %d AND ts < %d %s", query, r.millis(1440*firstDay), r.millis(1440*heldDays), clauses))
	want := r.summaries(firstDay, summarize)
	for i := range rows.Data {
		key := windowKey{table: rows.Text(i, 0), start: int64(number(rows.Text(i, 1)))}
		summary, exists := want[key]
		got := rows.Data[i][2]
		if exists != (got != nil) || math.Abs(number(rows.Text(i, 2))-summary) > 1e-9 {
			r.T.Fatalf("%s: %+v is %v, want %v (exists: %t); the values are %v", query, key, got, summary, exists, r.values[key.table])
		}
		delete(want, key)
	}
	if len(want) > 0 {
		r.T.Fatalf("%s lacks %v", query, want)
	}
}

func (r *heldRun) checkQuery() {
	r.T.Helper()
	r.compare("SELECT tbname, CAST(_wstart AS BIGINT), HELD_AVG(v, 366d) FROM d.m", r.random.IntN(heldDays),
		"PARTITION BY tbname INTERVAL(24h)", meanOf)
}

func (r *heldRun) checkStream() {
	r.T.Helper()
	programs.AwaitSeen(r.T, "the stream is ready", func() (bool, string) {
		rows := programs.Query(r.T, r.Client, "SHOW STREAMS")
		return slices.Equal(programs.Column(r.T, rows, "status"), []string{"ready"}), fmt.Sprint(rows.Data)
	})
	r.compare("SELECT tbname, CAST(ts AS BIGINT), v FROM h.m", 0, "", meanOf)
	r.compare("SELECT tbname, CAST(ts AS BIGINT), v__min FROM h.m", 0, "", slices.Min)
	r.compare("SELECT tbname, CAST(ts AS BIGINT), v__max FROM h.m", 0, "", slices.Max)
}
