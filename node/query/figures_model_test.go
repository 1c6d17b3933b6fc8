package query

import (
	"cmp"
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

// This file compares the held functions, INCREASE, held keys and states, and the aggregates across tables with a naive
// model. The model visits every tick, so it has no partial states, edges, pieces or gaps. NaN stands for NULL.

const (
	modelTick = 10 * time.Minute
	// modelTicks is the length of the time in which a model has rows. Now is modelNow ticks after its start, and at midnight.
	modelTicks, modelNow    = 240, 192
	modelDay, modelRollover = 144, 1000
)

var null = math.NaN()

// modelRow has the columns run, kw, quality and total, the tag rated, and the hour of the day. quality is 1 for 'good'.
type modelRow map[string]float64

type modelTable struct {
	name        string
	hall, rated int
	rows        map[int]modelRow // by tick; a missing column is NULL
}

// modelExpr is an expression. of is called only if all columns have values.
type modelExpr struct {
	sql     string
	columns string
	of      func(modelRow) float64
}

func choose(condition bool, x, y float64) float64 {
	if condition {
		return x
	}
	return y
}

func valueOf(column string) func(modelRow) float64 {
	return func(r modelRow) float64 { return r[column] }
}

var (
	modelSignals = []modelExpr{
		{"run", "run", valueOf("run")},
		{"kw", "kw", valueOf("kw")},
		{"HELD(kw, 50m)", "kw", valueOf("kw")},
		{"kw > rated", "kw", func(r modelRow) float64 { return choose(r["kw"] > r["rated"], 1, 0) }},
		{"NULLIF(kw, 1)", "kw", func(r modelRow) float64 { return choose(r["kw"] == 1, null, r["kw"]) }},
		{"quality = 'good'", "quality", valueOf("quality")},
		{"run OR kw > rated", "run kw", func(r modelRow) float64 { return choose(r["kw"] > r["rated"], 1, r["run"]) }},
		{"HELD(run, 600m) AND kw > 0", "run kw", func(r modelRow) float64 { return choose(r["kw"] > 0, r["run"], 0) }},
		{"IF(quality = 'good', kw * run, NULL)", "quality kw run",
			func(r modelRow) float64 { return choose(r["quality"] == 1, r["kw"]*r["run"], null) }},
		{"run AND " + evenHour, "run", func(r modelRow) float64 { return r["run"] * isEvenHour(r) }},
		{"IF(" + hourOfDay + " % 3 > rated, kw, NULL)", "kw",
			func(r modelRow) float64 { return choose(math.Mod(r["hour"], 3) > r["rated"], r["kw"], null) }},
		{evenHour, "", isEvenHour},
	}
	modelCounters = []modelExpr{
		{"total", "total", valueOf("total")},
		{"total / 2", "total", func(r modelRow) float64 { return r["total"] / 2 }},
		{"NULLIF(total, 0)", "total", func(r modelRow) float64 { return choose(r["total"] == 0, null, r["total"]) }},
	}
	modelHeldCounters = []modelExpr{
		{"HELD(total, 10m)", "total", valueOf("total")},
		{"HELD(total, 40m) / 2", "total", func(r modelRow) float64 { return r["total"] / 2 }},
		{"HELD(total, 600m)", "total", valueOf("total")},
	}
	modelStates = []modelExpr{
		{"HELD(run, 30m)", "run", valueOf("run")},
		{"HELD(kw, 900m)", "kw", valueOf("kw")},
		{"HELD(quality, 100m) = 'good' AND HELD(kw, 40m) > rated", "quality kw",
			func(r modelRow) float64 { return choose(r["kw"] > r["rated"], r["quality"], 0) }},
		{"IF(" + evenHour + ", NULLIF(HELD(kw, 200m), 1), 7)", "kw",
			func(r modelRow) float64 { return choose(isEvenHour(r) == 0, 7, choose(r["kw"] == 1, null, r["kw"])) }},
	}
	modelKeys = append([]modelExpr{{evenHour, "", isEvenHour}}, modelStates...)
)

const hourOfDay, evenHour = "CAST(TO_CHAR(ts, 'hh24') AS INT)", hourOfDay + " % 2 = 0"

func isEvenHour(r modelRow) float64 { return 1 - math.Mod(r["hour"], 2) }

// eval returns x for the values of a row at a tick.
func (x modelExpr) eval(t *modelTable, row modelRow, tick int) float64 {
	values := modelRow{"rated": float64(t.rated), "hour": float64((tick + 2*modelDay - modelNow) % modelDay / 6)}
	for c := range strings.FieldsSeq(x.columns) {
		v, ok := row[c]
		if !ok {
			return null
		}
		values[c] = v
	}
	return x.of(values)
}

var heldColumn = regexp.MustCompile(`HELD\((\w+), (\d+)0m\)`)

// limits returns the limits that HELD gives to columns, in ticks.
func (x modelExpr) limits() map[string]int {
	limits := map[string]int{}
	for _, m := range heldColumn.FindAllStringSubmatch(x.sql, -1) {
		limits[m[1]], _ = strconv.Atoi(m[2])
	}
	return limits
}

// modelCurve has the value of each tick at which it is known.
type modelCurve map[int]float64

func (c modelCurve) at(tick int) float64 {
	v, known := c[tick]
	return choose(known, v, null)
}

// held returns the curve of x. limit is that of the columns without HELD, and zero for a key or a state.
func (x modelExpr) held(t *modelTable, limit int) modelCurve {
	curve, held, since, limits := modelCurve{}, modelRow{}, map[string]int{"row": -modelTicks}, x.limits()
	columns := strings.Fields(x.columns)
	if len(columns) == 0 && limit > 0 {
		columns = []string{"row"}
	}
	for tick := range modelTicks {
		if row := t.rows[tick]; row != nil {
			since["row"] = tick
			for column, v := range row {
				held[column], since[column] = v, tick
			}
		}
		hasLapsed := slices.ContainsFunc(columns, func(column string) bool { return tick >= since[column]+cmp.Or(limits[column], limit) })
		if v := x.eval(t, held, tick); !hasLapsed && !math.IsNaN(v) {
			curve[tick] = v
		}
	}
	return curve
}

type modelCall struct {
	name   string
	x      modelExpr
	option int    // the limit, or the rollover; -1 for none
	gate   string // what INCREASE gains in odd hours: NULL, 0, or as usual if it is empty
	outer  string // the aggregate across tables, if any
}

func (c modelCall) String() string {
	x := c.x.sql
	if c.gate != "" {
		x = fmt.Sprintf("IF(%s, %s, %s)", evenHour, x, c.gate)
	}
	switch {
	case c.name == "COUNT", c.name == "INCREASE" && c.option < 0:
	case c.name == "INCREASE":
		x += fmt.Sprint(", ", c.option)
	case c.name == "HELD_TOTAL" || c.name == "HELD_LONGEST":
		x += fmt.Sprintf(", %d0m, 20m", c.option)
	default:
		x += fmt.Sprintf(", %d0m", c.option)
	}
	return fmt.Sprintf("%s(%s(%s))", c.outer, c.name, x)
}

// curve returns the values of c. For INCREASE, that is the gain in each tick. For COUNT, it is the rows.
func (c modelCall) curve(t *modelTable) (curve modelCurve) {
	switch c.name {
	case "COUNT":
		curve = modelCurve{}
		for tick := range t.rows {
			curve[tick] = 1
		}
		return curve
	case "INCREASE":
		curve = c.gains(t)
	default:
		curve = c.x.held(t, c.option)
	}
	for tick := range curve {
		isClosed := c.gate != "" && (modelExpr{of: isEvenHour}).eval(t, nil, tick) == 0
		if tick >= modelNow || isClosed && c.gate == "NULL" {
			delete(curve, tick)
		} else if isClosed {
			curve[tick] = 0
		}
	}
	return curve
}

func (c modelCall) gains(t *modelTable) modelCurve {
	gains, limit := modelCurve{}, c.x.limits()["total"]
	if limit > 0 {
		for tick := range c.x.held(t, 0) {
			gains[tick] = 0
		}
	}

	var readings []modelReading
	for tick := range modelTicks {
		v := c.x.eval(t, t.rows[tick], tick)
		if !math.IsNaN(v) {
			readings = append(readings, modelReading{tick: tick, value: v})
		}
	}
	for i, step := range modelSteps(readings, float64(c.option)) {
		since, tick := readings[i].tick, readings[i+1].tick
		first := min(since+limit, tick-1)
		for at := first; at < tick && !math.IsNaN(step); at++ {
			gains[at] = step / float64(tick-first)
		}
	}
	return gains
}

type modelReading struct {
	tick      int
	value     float64
	isBridged bool // a glitch has been removed just before it
}

func isModelJump(a, b modelReading) bool { return 10*math.Abs(b.value-a.value) > max(a.value, b.value) }

// modelStep returns the step between two true readings.
func modelStep(a, b modelReading, rollover float64) float64 {
	if b.value > a.value || !isModelJump(a, b) {
		return b.value - a.value
	}
	wrapped := rollover - a.value + b.value
	return choose(rollover == 0, b.value, choose(wrapped >= 0 && wrapped <= rollover/10, wrapped, null))
}

// modelSteps returns the step after each reading but the last.
func modelSteps(readings []modelReading, rollover float64) (steps []float64) {
	kept := slices.Clone(readings)
	for _, withRollovers := range []bool{false, true} {
		for rollover != 0 {
			glitches := modelGlitches(kept, rollover, withRollovers)
			if len(glitches) == 0 {
				break
			}
			kept = withoutShortest(kept, glitches)
		}
	}

	for i := 1; i < len(kept); i++ {
		rest := modelStep(kept[i-1], kept[i], rollover)
		for at := len(steps); readings[at+1].tick != kept[i].tick; at++ {
			if isModelJump(readings[at], readings[at+1]) {
				steps = append(steps, null)
			} else {
				steps = append(steps, readings[at+1].value-readings[at].value)
				rest -= steps[at]
			}
		}
		steps = append(steps, rest)
	}
	return steps
}

// modelGlitch lies between two ticks.
type modelGlitch struct{ from, to, cost int }

// withoutShortest removes the glitches whose cost has as many bits as the first, unless they overlap a better one.
func withoutShortest(kept []modelReading, glitches []modelGlitch) []modelReading {
	var removed []modelGlitch
	for _, g := range glitches {
		overlaps := slices.ContainsFunc(removed, func(other modelGlitch) bool { return g.from < other.to && other.from < g.to })
		if !overlaps && math.Logb(float64(g.cost)) == math.Logb(float64(glitches[0].cost)) {
			removed = append(removed, g)
			kept = slices.DeleteFunc(kept, func(r modelReading) bool { return g.from < r.tick && r.tick < g.to })
			kept[slices.IndexFunc(kept, func(r modelReading) bool { return r.tick == g.to })].isBridged = true
		}
	}
	return kept
}

// modelGlitches tries all pairs of readings around each drop. It returns the best glitch of each, the best first.
func modelGlitches(r []modelReading, rollover float64, withRollovers bool) (glitches []modelGlitch) {
	for drop := range len(r) - 1 {
		if !withRollovers && !math.IsNaN(modelStep(r[drop], r[drop+1], rollover)) {
			continue
		}
		best := modelGlitch{cost: math.MaxInt}
		for a := drop; a >= 0; a-- {
			for b := drop + 1; b < len(r); b++ {
				cost := int(modelTick.Milliseconds()) * (r[b].tick - r[a].tick)
				if a < drop {
					cost += cost / 4
				}
				if cost < best.cost && isModelGlitch(r[a:b+1], drop-a, rollover) {
					best = modelGlitch{r[a].tick, r[b].tick, cost}
				}
			}
		}
		if best.cost < math.MaxInt {
			glitches = append(glitches, best)
		}
	}
	slices.SortStableFunc(glitches, func(x, y modelGlitch) int { return x.cost - y.cost })
	return glitches
}

// isModelGlitch reports whether the inner readings of r explain a drop after r[drop].
func isModelGlitch(r []modelReading, drop int, rollover float64) bool {
	last := len(r) - 1
	a, b, depth := r[0], r[last], r[drop].value-r[drop+1].value
	hasJumps := isModelJump(a, r[1]) && isModelJump(r[drop], r[drop+1]) && isModelJump(r[last-1], b)
	if depth <= 0 || !hasJumps || a.value == 0 || b.tick-a.tick > modelDay {
		return false
	}

	// The counter must not count half of the drop, up to any jump on the way from the drop to a, and then to b.
	var outwards []int
	for i := range last {
		if i < drop {
			outwards = slices.Insert(outwards, 0, i)
		} else if i > drop {
			outwards = append(outwards, i)
		}
	}
	counted := 0.0
	for _, i := range outwards {
		step, isJump := r[i+1].value-r[i].value, isModelJump(r[i], r[i+1])
		isSmall := !isJump || step > 0 && step <= depth/8
		counted += choose(isSmall && !r[i+1].isBridged, step, 0)
		if isJump && counted > depth/2 {
			return false
		}
	}

	switch {
	case !isModelJump(a, b):
		return true
	case b.value > a.value:
		return drop == 0 || drop == last-1 || b.value-a.value <= depth/8
	}
	whole, part := modelStep(a, b, rollover), modelStep(r[drop], r[drop+1], rollover)
	return !math.IsNaN(whole) && (math.IsNaN(part) || part > whole)
}

// figure returns the result of c for some ticks of a curve, which are in ascending order.
func (c modelCall) figure(curve modelCurve, ticks []int) float64 {
	var values []float64
	var starts, longest float64
	runs := map[int]float64{}
	for _, tick := range ticks {
		v, known := curve[tick]
		if known {
			values = append(values, v)
		}
		if v != 0 && curve.at(tick-1) == 0 {
			starts++
		}
		runs[tick] = choose(v != 0, runs[tick-1]+1, 0)
		longest = max(longest, runs[tick])
	}
	switch {
	case c.name == "COUNT":
		return float64(len(values))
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
	calls      []modelCall
	from, to   int
	width      int // of the windows of INTERVAL; zero for none
	key, state *modelExpr
	trueFor    int
}

func randomModelQuery(random *rand.Rand) modelQuery {
	oneOf := func(choices string) string { return pickOne(random, strings.Fields(choices)) }
	q := modelQuery{from: random.IntN(modelTicks+20) - 20, width: pickOne(random, []int{0, 1, 4, 12, 48})}
	q.to = q.from + 1 + random.IntN(modelTicks)
	if random.IntN(4) == 0 {
		q.key = new(pickOne(random, modelKeys))
	}
	if random.IntN(4) == 0 {
		q.state, q.width, q.trueFor = new(pickOne(random, modelStates)), 0, pickOne(random, []int{0, 3})
	}

	across := q.state == nil && random.IntN(3) == 0
	for range 1 + random.IntN(3) {
		c := modelCall{name: oneOf("HELD_AVG HELD_MIN HELD_MAX HELD_TOTAL HELD_STARTS HELD_LONGEST INCREASE INCREASE INCREASE")}
		c.x, c.option = pickOne(random, modelSignals), pickOne(random, []int{1, 3, 10, 50})
		if c.name == "INCREASE" {
			c.x, c.option = pickOne(random, modelCounters), pickOne(random, []int{-1, -1, 0, modelRollover})
			c.gate = pickOne(random, []string{"", "", "", "", "0", "NULL"})
			if q.state != nil || q.key != nil && q.key.columns != "" || random.IntN(3) == 0 {
				c.x = pickOne(random, modelHeldCounters)
			}
		}
		if across {
			c.outer = oneOf("SUM AVG MIN MAX COUNT")
		}
		q.calls = append(q.calls, c)
	}
	if !across && random.IntN(3) == 0 {
		q.calls = append(q.calls, modelCall{name: "COUNT", x: modelExpr{sql: "*"}})
	}
	return q
}

func pickOne[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

// modelGroup identifies a row of the result: its table or hall, and its other labels as numbers.
type modelGroup struct{ name, labels string }

func groupOf(name string, labels ...float64) modelGroup { return modelGroup{name, fmt.Sprint(labels)} }

// statement returns the query for a model that starts at base. It selects the name and the labels before the calls.
func (q modelQuery) statement(base int64) string {
	tickOf := func(column string) string {
		return fmt.Sprintf("(CAST(%s AS BIGINT) - %d) / %d", column, base, modelTick.Milliseconds())
	}
	labelOf := func(x *modelExpr) string { return "CAST(" + heldColumn.ReplaceAllString(x.sql, "$1") + " AS DOUBLE)" }
	keys, window, where := "tbname", "", "TRUE"
	if q.calls[0].outer != "" {
		keys = "hall"
	}
	items := []string{keys}
	if q.key != nil {
		keys, items = keys+", "+q.key.sql, append(items, labelOf(q.key))
	}
	if q.width > 0 {
		items, window = append(items, tickOf("_wstart")), fmt.Sprintf("INTERVAL(%d0m)", q.width)
	}
	if q.state != nil {
		items = append(items, labelOf(q.state), tickOf("_wstart"), tickOf("_wend"), "CAST(_wpartial AS INT)")
		window = fmt.Sprintf("STATE_WINDOW(%s) TRUE_FOR(%dm)", q.state.sql, 10*q.trueFor)
	}

	if q.from >= 0 {
		where += fmt.Sprint(" AND ts >= ", base+int64(q.from)*modelTick.Milliseconds())
	}
	if q.to < modelTicks {
		where += fmt.Sprint(" AND ts < ", base+int64(q.to)*modelTick.Milliseconds())
	}
	for _, c := range q.calls {
		items = append(items, c.String())
	}
	return fmt.Sprintf("SELECT %s FROM pumps WHERE %s PARTITION BY %s %s", strings.Join(items, ", "), where, keys, window)
}

// groupsOf returns the ticks of each group of a table. With a state, it also returns the curve of that.
func (q modelQuery) groupsOf(t *modelTable) (groups map[modelGroup][]int, state modelCurve) {
	name, key := "'"+t.name+"'", modelCurve{}
	if q.calls[0].outer != "" {
		name = strconv.Itoa(t.hall)
	}
	if q.key != nil {
		key = q.key.held(t, 0)
	}
	labelsAt := func(tick int) (labels []float64) {
		if q.key != nil {
			labels = append(labels, key.at(tick))
		}
		if q.state != nil {
			labels = append(labels, state.at(tick))
		}
		if q.width > 0 {
			labels = append(labels, float64(tick-tick%q.width))
		}
		return labels
	}

	groups = map[modelGroup][]int{}
	from, to := max(q.from, 0), min(q.to, modelTicks)
	if q.state == nil {
		for tick := from; tick < to; tick++ {
			g := groupOf(name, labelsAt(tick)...)
			groups[g] = append(groups[g], tick)
		}
		return groups, nil
	}

	state, to = q.state.held(t, 0), min(to, modelNow)
	for q.from < 0 && from < to && t.rows[from] == nil {
		from++
	}
	for start, end := from, from; start < to; start = end {
		var ticks []int
		for ; end < to && groupOf(name, labelsAt(end)...) == groupOf(name, labelsAt(start)...); end++ {
			ticks = append(ticks, end)
		}
		isPartial := start == from || end == to || math.IsNaN(state.at(start-1)+state.at(start)+state.at(end))
		if isPartial || len(ticks) >= q.trueFor {
			groups[groupOf(name, append(labelsAt(start), float64(start), float64(end), choose(isPartial, 1, 0))...)] = ticks
		}
	}
	return groups, state
}

// answer returns, for each group, the results of each call in all tables.
func (q modelQuery) answer(tables []*modelTable) map[modelGroup][][]float64 {
	answer := map[modelGroup][][]float64{}
	for _, t := range tables {
		groups, state := q.groupsOf(t)
		var curves []modelCurve
		for _, c := range q.calls {
			curves = append(curves, c.curve(t))
		}
		hasAnything := func(tick int) bool {
			isKnown := func(c modelCurve) bool { return !math.IsNaN(c.at(tick)) }
			return t.rows[tick] != nil || isKnown(state) || slices.ContainsFunc(curves, isKnown)
		}

		// As in TDengine, COUNT without windows returns each table.
		hasAllGroups := q.calls[len(q.calls)-1].name == "COUNT" && q.width == 0 && q.key == nil && q.state == nil
		if hasAllGroups && len(groups) == 0 {
			groups[groupOf("'"+t.name+"'")] = nil
		}
		for tick := max(q.from, 0); q.state != nil && tick < min(q.to, modelNow); tick++ {
			hasAllGroups = hasAllGroups || hasAnything(tick)
		}

		for g, ticks := range groups {
			if !hasAllGroups && !slices.ContainsFunc(ticks, hasAnything) {
				continue
			}
			if answer[g] == nil {
				answer[g] = make([][]float64, len(q.calls))
			}
			for i, c := range q.calls {
				answer[g][i] = append(answer[g][i], c.figure(curves[i], ticks))
			}
		}
	}
	return answer
}

// insertRandomRows adds a burst of rows. Their counter rises, flickers, dips, sends false zeros, rolls over, and drops.
func (m *modelTable) insertRandomRows(t *testing.T, e *Engine, random *rand.Rand, base int64) {
	statement := fmt.Sprintf("INSERT INTO %s USING pumps TAGS (%d, %d) VALUES", m.name, m.hall, m.rated)
	tick, total := random.IntN(modelTicks), random.IntN(modelRollover)
	for n := random.IntN(20); n >= 0 && tick < modelTicks; n-- {
		total = (total + pickOne(random, []int{0, 5, 30, 80, 100, 101, 600, modelRollover - 3})) % modelRollover
		reading := pickOne(random, []int{total, total, total, total, total / 2, 0})
		row, cells := modelRow{}, fmt.Sprint(base+int64(tick)*modelTick.Milliseconds())
		for i, v := range []int{random.IntN(2), random.IntN(5) - 1, min(random.IntN(4), 1), reading} {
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
		tick += pickOne(random, []int{1, 1, 1, 2, 2, 3, 10, 10, 150})
	}
	run(t, e, statement)
}

func TestFiguresMatchModel(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		host, e := newHostPair(t, 0, 0)
		start, largePages := time.Now().Add(-modelNow*modelTick), e.config.PageBytes
		run(t, e, "CREATE STABLE pumps (ts TIMESTAMP, run BOOL, kw FLOAT, quality NCHAR(4), total INT UNSIGNED) TAGS (hall INT, rated INT)")
		var tables []*modelTable
		for i := range 6 {
			tables = append(tables, &modelTable{name: fmt.Sprint("p", i), hall: i % 2, rated: i % 3, rows: map[int]modelRow{}})
		}

		for round := range 8 {
			for _, table := range tables {
				table.insertRandomRows(t, e, random, start.UnixMilli())
			}
			from := random.IntN(modelTicks)
			run(t, e, fmt.Sprintf("DELETE FROM pumps WHERE ts >= '%s' AND ts < '%[1]s' + 300m",
				start.Add(time.Duration(from)*modelTick).Format(time.RFC3339)))
			for _, table := range tables {
				maps.DeleteFunc(table.rows, func(tick int, _ modelRow) bool { return from <= tick && tick < from+30 })
			}
			if round%2 == 1 { // otherwise the new rows stay in memory
				flushReplicas(t, host)
			}

			for range 60 / shrink() {
				e.config.PageBytes = pickOne(random, []int{1, largePages})
				checkModelQuery(t, e, randomModelQuery(random), tables, start.UnixMilli())
			}
		}
	})
}

func checkModelQuery(t *testing.T, e *Engine, q modelQuery, tables []*modelTable, base int64) {
	statement, groups := q.statement(base), q.answer(tables)
	for _, line := range run(t, e, statement) {
		cells := strings.Fields(line)
		var numbers []float64
		for _, cell := range cells[1:] {
			n, err := strconv.ParseFloat(cell, 64)
			numbers = append(numbers, choose(err == nil, n, null))
		}
		labels := len(numbers) - len(q.calls)
		g := groupOf(cells[0], numbers[:labels]...)
		results, exists := groups[g]
		if !exists {
			t.Fatalf("%s: unexpected row %s", statement, line)
		}
		for i, c := range q.calls {
			got, want := numbers[labels+i], combine(c.outer, results[i])
			if math.IsNaN(got) != math.IsNaN(want) || math.Abs(got-want) > 1e-9 {
				t.Fatalf("%s: row %s: %s must be %v", statement, line, c, want)
			}
		}
		delete(groups, g)
	}
	if len(groups) > 0 {
		t.Fatalf("%s: missing rows %v", statement, groups)
	}
}
