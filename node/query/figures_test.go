package query

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file compares the held functions, INCREASE and the aggregates across tables with a naive model. The model visits
// every millisecond, so it has no partial states, edges or gaps. NaN stands for NULL.

// modelTicks is the length of the time in which a model has rows. Now is modelNow ticks after its start.
const modelTicks, modelNow, modelRollover = 240, 200, 1000

var null = math.NaN()

// modelRow has the columns run, kw, quality and total, and the tag rated. quality is 1 for 'good'.
type modelRow map[string]float64

type modelTable struct {
	name        string
	hall, rated int
	rows        map[int]modelRow // by tick; a missing column is NULL
}

// modelExpr is an argument x. of is called only if all columns have values.
type modelExpr struct {
	sql     string
	columns []string
	of      func(modelRow) float64
}

func choose(condition bool, x, y float64) float64 {
	if condition {
		return x
	}
	return y
}

var modelSignals = []modelExpr{
	{"run", []string{"run"}, func(r modelRow) float64 { return r["run"] }},
	{"kw", []string{"kw"}, func(r modelRow) float64 { return r["kw"] }},
	{"kw > rated", []string{"kw"}, func(r modelRow) float64 { return choose(r["kw"] > r["rated"], 1, 0) }},
	{"NULLIF(kw, 1)", []string{"kw"}, func(r modelRow) float64 { return choose(r["kw"] == 1, null, r["kw"]) }},
	{"quality = 'good'", []string{"quality"}, func(r modelRow) float64 { return r["quality"] }},
	{"run OR kw > rated", []string{"run", "kw"}, func(r modelRow) float64 { return choose(r["kw"] > r["rated"], 1, r["run"]) }},
	{"IF(quality = 'good', kw * run, NULL)", []string{"quality", "kw", "run"},
		func(r modelRow) float64 { return choose(r["quality"] == 1, r["kw"]*r["run"], null) }},
}

var modelCounters = []modelExpr{
	{"total", []string{"total"}, func(r modelRow) float64 { return r["total"] }},
	{"total / 2", []string{"total"}, func(r modelRow) float64 { return r["total"] / 2 }},
	{"IF(quality = 'good', total, NULL)", []string{"quality", "total"},
		func(r modelRow) float64 { return choose(r["quality"] == 1, r["total"], null) }},
}

// eval returns x for the values of a row.
func (x modelExpr) eval(t *modelTable, row modelRow) float64 {
	values := modelRow{"rated": float64(t.rated)}
	for _, c := range x.columns {
		v, ok := row[c]
		if !ok {
			return null
		}
		values[c] = v
	}
	return x.of(values)
}

type modelCall struct {
	name   string
	x      modelExpr
	option int    // the limit, or the rollover; -1 for none
	outer  string // the aggregate across tables, if any
}

func (c modelCall) String() string {
	text := fmt.Sprintf("%s(%s, %da", c.name, c.x.sql, c.option)
	switch {
	case c.name == "INCREASE" && c.option < 0:
		text = "INCREASE(" + c.x.sql
	case c.name == "INCREASE":
		text = strings.TrimSuffix(text, "a")
	case c.name == "HELD_TOTAL" || c.name == "HELD_LONGEST":
		text += ", 2a"
	}
	return c.outer + "(" + text + "))"
}

// skipsNull reports whether c holds results in place of columns.
func (c modelCall) skipsNull() bool { return c.name == "HELD_AVG" && len(c.x.columns) == 1 }

// curve returns the value of each tick before now at which it is known. For INCREASE, that is the gain in the tick.
func (c modelCall) curve(t *modelTable) map[int]float64 {
	if c.name == "INCREASE" {
		return c.gains(t)
	}
	curve, held, since := map[int]float64{}, modelRow{}, map[string]int{}
	for tick := range modelNow {
		if row := t.rows[tick]; row != nil && (!c.skipsNull() || !math.IsNaN(c.x.eval(t, row))) {
			for column, v := range row {
				held[column], since[column] = v, tick
			}
		}
		hasLapsed := slices.ContainsFunc(c.x.columns, func(column string) bool { return tick >= since[column]+c.option })
		if v := c.x.eval(t, held); !hasLapsed && !math.IsNaN(v) {
			curve[tick] = v
		}
	}
	return curve
}

func (c modelCall) gains(t *modelTable) map[int]float64 {
	gains, since, a, rollover := map[int]float64{}, 0, null, float64(c.option)
	for tick := range modelTicks {
		b := c.x.eval(t, t.rows[tick])
		if math.IsNaN(b) {
			continue
		}
		step := choose(b >= a, b-a, null)
		if b < a && rollover == 0 {
			step = b
		} else if wrapped := rollover - a + b; b < a && wrapped >= 0 && wrapped <= rollover/10 {
			step = wrapped
		}
		for at := since; at < min(tick, modelNow) && !math.IsNaN(step); at++ {
			gains[at] = step / float64(tick-since)
		}
		since, a = tick, b
	}
	return gains
}

// figure returns the result of c for the ticks [from, to) of a curve.
func (c modelCall) figure(curve map[int]float64, from, to int) float64 {
	var values []float64
	var starts, run, longest float64
	for tick := from; tick < to; tick++ {
		v, known := curve[tick]
		if known {
			values = append(values, v)
		}
		if before, wasKnown := curve[tick-1]; v != 0 && wasKnown && before == 0 {
			starts++
		}
		run = choose(v != 0, run+1, 0)
		longest = max(longest, run)
	}
	switch {
	case len(values) == 0:
		return null
	case c.name == "HELD_STARTS":
		return starts
	case c.name == "HELD_LONGEST":
		return longest / 2
	case c.name == "HELD_TOTAL":
		return combine("SUM", values) / 2
	case c.name == "INCREASE":
		return combine("SUM", values)
	}
	return combine(strings.TrimPrefix(c.name, "HELD_"), values)
}

// combine applies an aggregate to values. Without a name, it returns the only value.
func combine(name string, values []float64) float64 {
	values = slices.DeleteFunc(slices.Clone(values), math.IsNaN)
	sum, count := 0.0, float64(len(values))
	for _, v := range values {
		sum += v
	}
	switch {
	case name == "COUNT":
		return count
	case count == 0:
		return null
	case name == "AVG":
		return sum / count
	case name == "MIN":
		return slices.Min(values)
	case name == "MAX":
		return slices.Max(values)
	}
	return sum
}

// modelQuery has a time range of ticks, which may be open at either end.
type modelQuery struct {
	calls    []modelCall
	from, to int
	width    int // of the windows; zero for none
}

func randomModelQuery(random *rand.Rand) modelQuery {
	oneOf := func(choices string) string { return pickOne(random, strings.Fields(choices)) }
	q := modelQuery{from: random.IntN(modelTicks+20) - 20, width: pickOne(random, []int{0, 1, 4, 10, 40})}
	q.to = q.from + 1 + random.IntN(modelTicks)
	across := random.IntN(3) == 0
	for range 1 + random.IntN(3) {
		c := modelCall{name: oneOf("HELD_AVG HELD_MIN HELD_MAX HELD_TOTAL HELD_STARTS HELD_LONGEST INCREASE INCREASE")}
		c.x, c.option = pickOne(random, modelSignals), pickOne(random, []int{1, 3, 10, 50})
		if c.name == "INCREASE" {
			c.x, c.option = pickOne(random, modelCounters), pickOne(random, []int{-1, 0, modelRollover})
		}
		if across {
			c.outer = oneOf("SUM AVG MIN MAX COUNT")
		}
		if c.skipsNull() { // it also counts the rows after now
			q.from, q.to = min(q.from, modelNow-1), min(q.to, modelNow)
		}
		q.calls = append(q.calls, c)
	}
	return q
}

func pickOne[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

// statement returns the query for a model that starts at base, which is a multiple of each width.
func (q modelQuery) statement(base int64) string {
	key, start, window, where := "tbname", "0", "", "TRUE"
	if q.calls[0].outer != "" {
		key = "hall"
	}
	if q.width > 0 {
		start, window = fmt.Sprint("CAST(_wstart AS BIGINT) - ", base), fmt.Sprintf("INTERVAL(%da)", q.width)
	}
	if q.from >= 0 {
		where += fmt.Sprint(" AND ts >= ", base+int64(q.from))
	}
	if q.to < modelTicks {
		where += fmt.Sprint(" AND ts < ", base+int64(q.to))
	}
	items := fmt.Sprintf("CONCAT(CAST(%s AS VARCHAR(8)), '@', CAST(CAST(%s AS INT) AS VARCHAR(8)))", key, start)
	for _, c := range q.calls {
		items += ", " + c.String()
	}
	return fmt.Sprintf("SELECT %s FROM pumps WHERE %s PARTITION BY %s %s", items, where, key, window)
}

// answer returns, for each partition and window, the results of each call in all tables.
func (q modelQuery) answer(tables []*modelTable) map[string][][]float64 {
	groups, width := map[string][][]float64{}, q.width
	if width == 0 {
		width = modelTicks
	}
	for _, t := range tables {
		var curves []map[int]float64
		for _, c := range q.calls {
			curves = append(curves, c.curve(t))
		}
		for start := 0; start < modelTicks; start += width {
			from, to := max(start, q.from), min(start+width, q.to)
			exists := false
			for tick := from; tick < to; tick++ {
				exists = exists || t.rows[tick] != nil
			}
			var results []float64
			for i, c := range q.calls {
				results = append(results, c.figure(curves[i], from, to))
				exists = exists || !math.IsNaN(results[i])
			}
			if !exists {
				continue
			}

			key := fmt.Sprintf("'%s@%d'", t.name, start)
			if q.calls[0].outer != "" {
				key = fmt.Sprintf("'%d@%d'", t.hall, start)
			}
			if groups[key] == nil {
				groups[key] = make([][]float64, len(q.calls))
			}
			for i, result := range results {
				groups[key][i] = append(groups[key][i], result)
			}
		}
	}
	return groups
}

// insertRandomRows adds a burst of rows. Their counter rises, rolls over, and sometimes drops.
func (m *modelTable) insertRandomRows(t *testing.T, e *Engine, random *rand.Rand, base int64) {
	statement := fmt.Sprintf("INSERT INTO %s USING pumps TAGS (%d, %d) VALUES", m.name, m.hall, m.rated)
	tick, total := random.IntN(modelTicks), random.IntN(modelRollover)
	for n := random.IntN(20); n >= 0 && tick < modelTicks; n-- {
		total = (total + pickOne(random, []int{0, 30, 80, 100, 101, 600})) % modelRollover
		row, cells := modelRow{}, fmt.Sprint(base+int64(tick))
		for i, v := range []int{random.IntN(2), random.IntN(5) - 1, min(random.IntN(4), 1), total} {
			column, cell := []string{"run", "kw", "quality", "total"}[i], strconv.Itoa(v)
			if column == "quality" {
				cell = []string{"'bad'", "'good'"}[v]
			}
			row[column] = float64(v)
			if random.IntN(3) == 0 {
				delete(row, column)
				cell = "NULL"
			}
			cells += ", " + cell
		}
		m.rows[tick] = row
		statement += " (" + cells + ")"
		tick += pickOne(random, []int{1, 1, 2, 3, 10})
	}
	run(t, e, statement)
}

func TestFiguresMatchModel(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		host, e := newHostPair(t, 0, 0)
		base, largePages := time.Now().UnixMilli()-modelNow, e.config.PageBytes
		run(t, e, "CREATE STABLE pumps (ts TIMESTAMP, run BOOL, kw FLOAT, quality NCHAR(4), total INT UNSIGNED) TAGS (hall INT, rated INT)")
		var tables []*modelTable
		for i := range 6 {
			tables = append(tables, &modelTable{name: fmt.Sprint("p", i), hall: i % 2, rated: i % 3, rows: map[int]modelRow{}})
		}

		for round := range 8 {
			for _, table := range tables {
				table.insertRandomRows(t, e, random, base)
			}
			from := random.IntN(modelTicks)
			run(t, e, fmt.Sprintf("DELETE FROM pumps WHERE ts >= '%s' AND ts < '%[1]s' + 30a", time.UnixMilli(base+int64(from)).Format(time.RFC3339Nano)))
			for _, table := range tables {
				maps.DeleteFunc(table.rows, func(tick int, _ modelRow) bool { return from <= tick && tick < from+30 })
			}
			if round%2 == 1 { // otherwise the new rows stay in memory
				flushReplicas(t, host)
			}

			for range 60 / shrink() {
				e.config.PageBytes = pickOne(random, []int{1, largePages})
				checkModelQuery(t, e, randomModelQuery(random), tables, base)
			}
		}
	})
}

func flushReplicas(t testing.TB, host *pairHost) {
	for _, v := range host.replicas {
		if err := v.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func checkModelQuery(t *testing.T, e *Engine, q modelQuery, tables []*modelTable, base int64) {
	statement, groups := q.statement(base), q.answer(tables)
	for _, line := range run(t, e, statement) {
		cells := strings.Fields(line)
		results, exists := groups[cells[0]]
		if !exists {
			t.Fatalf("%s: unexpected row %s", statement, line)
		}
		for i, c := range q.calls {
			want := combine(c.outer, results[i])
			got, err := strconv.ParseFloat(cells[1+i], 64)
			if (err != nil) != math.IsNaN(want) || math.Abs(got-want) > 1e-9 {
				t.Fatalf("%s: row %s: %s must be %v", statement, line, c, want)
			}
		}
		delete(groups, cells[0])
	}
	if len(groups) > 0 {
		t.Fatalf("%s: missing rows %v", statement, groups)
	}
}

// The memory of a query follows its result, and not its tables times its windows.
func TestFiguresKeepMemoryBudget(t *testing.T) {
	t.Parallel()
	const meters, windows = 400, 3000
	_, e := newHostPair(t, 32<<20, 0)
	for m := range meters {
		var rows strings.Builder
		for w := 0; w <= windows; w += 3 {
			fmt.Fprintf(&rows, "(%d, %d, 'a')", start+int64(w), w)
		}
		run(t, e, fmt.Sprintf("INSERT INTO m%d USING st TAGS (9) VALUES %s", m, &rows))
	}
	for _, call := range []string{"INCREASE(v)", "HELD_MAX(v >= 0 AND s = 'a', 1d)"} {
		lines, _, err := queryAll(t, e, fmt.Sprintf("SELECT SUM(%s) FROM st WHERE ts >= %d AND ts < %d INTERVAL(1a)", call, start, start+windows))
		if err != nil || len(lines) != windows || slices.ContainsFunc(lines, func(s string) bool { return s != "4e+02" }) {
			t.Errorf("%s: got %d rows that begin with %q, %v", call, len(lines), lines[:min(3, len(lines))], err)
		}
	}

	_, _, err := queryAll(t, e, "SELECT tbname, HELD_MAX(v, 1d) AS top FROM st PARTITION BY tbname INTERVAL(1a) ORDER BY top")
	if err == nil || !strings.Contains(err.Error(), "statementMemory") {
		t.Errorf("got %v for a result that does not fit, want an error about memory", err)
	}
}

// A LIMIT reaches the windows of a subquery, which is how a view is planned.
func TestLimitReachesWindows(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 16<<20, 0)
	for m := range 3 {
		run(t, e, fmt.Sprintf("INSERT INTO m%d USING st TAGS (9) VALUES (%d, 10, 'a')", m, start))
	}
	const windows = "SELECT _wstart AS ts, SUM(HELD_AVG(v, 2d)) AS kw FROM st INTERVAL(1a)"
	for _, from := range []string{"(" + windows + ")", "(" + windows + ") ORDER BY ts", "(SELECT * FROM (" + windows + "))"} {
		lines, _, err := queryAll(t, e, "SELECT kw FROM "+from+" LIMIT 100 OFFSET 7")
		if err != nil || !slices.Equal(lines, slices.Repeat([]string{"3e+01"}, 100)) {
			t.Errorf("%s: got %q, %v", from, lines, err)
		}
	}
}

// The rows that a window of a subquery reads do not depend on the length of the history, even in a table without readings.
func TestFiguresReadOnlyTheirWindows(t *testing.T) {
	t.Parallel()
	const rows = 100_000
	host, e := newHostPair(t, 0, rows)
	run(t, e, "ALTER STABLE st ADD COLUMN absent INT")
	flushReplicas(t, host)
	for _, call := range []string{"HELD_TOTAL(v, 1a)", "HELD_MAX(IF(s > '', v, NULL), 1s)", "INCREASE(v)", "INCREASE(NULLIF(absent, 0))"} {
		plan := run(t, e, fmt.Sprintf("EXPLAIN ANALYZE SELECT x FROM (SELECT _wstart AS w, SUM(%s) AS x FROM st INTERVAL(1s))"+
			" WHERE w >= %d AND w < %d", call, start+rows/2, start+rows/2+1000))
		read := 0
		for _, match := range regexp.MustCompile(`rows_read=(\d+)`).FindAllStringSubmatch(strings.Join(plan, ""), -1) {
			n, _ := strconv.Atoi(match[1])
			read += n
		}
		if read == 0 || read > rows/2 {
			t.Errorf("%s read %d rows:\n%s", call, read, strings.Join(plan, "\n"))
		}
	}
}
