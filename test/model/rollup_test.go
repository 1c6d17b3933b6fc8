package model

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file checks the invariants U1 to U4 of package node/rollup. Two streams summarize d.m by day. The
// model computes their results with its own arithmetic. Several steps run between two checks, so that
// they race with the passes.

const (
	dayMillis    = 24 * 60 * 60 * 1000
	rollupTables = 6
)

// A windowKey identifies one row of a target.
type windowKey struct {
	table  string
	isMean bool
	start  int64
}

// A rollupRun is the model of one run.
type rollupRun struct {
	*cluster
	random *rand.Rand
	grace  bool
	first  int64 // the start of the first of 20 days with rows

	rows       map[string]map[int64][2]int // the visible and hidden values of v and w; zero is a written NULL
	sites      map[string]int
	edge       int64 // KEEP hides the rows before it; zero while KEEP is long
	hasExpired bool  // the present database has had rows before edge

	removals map[string][]rowLoss   // by table, oldest first
	possible map[windowKey][]result // what the targets may have, depending on when the passes have run
}

// unwritten is a value that no write has set.
const unwritten = -1

// A rowLoss has taken rows, or only the values of v, from a time range.
type rowLoss struct {
	from, to     int64
	isCorrection bool // a DELETE with a start time
	onlyV        bool
	rows         map[int64][2]int // those that a correction has removed
}

// A result is a row of a target. The zero value is no row.
type result struct {
	rows, values int
	value        float64 // the sum or the mean
	previous     int64   // the time of the previous value of a mean
}

func (a result) equals(b result) bool {
	isClose := math.Abs(a.value-b.value) < 0.002
	a.value = b.value
	return isClose && a == b
}

func TestRollups(t *testing.T) {
	for name, grace := range map[string]bool{"grace": true, "nograce": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runRollups(t, grace)
		})
	}
}

func runRollups(t *testing.T, grace bool) {
	var config []string
	if !grace {
		config = []string{"dropGrace 0"}
	}
	r := &rollupRun{
		cluster: startCluster("pair", programs.NewCluster(t, 2, config...)), random: rand.New(rand.NewPCG(seeds.For(t), 0)), grace: grace,
		first: (time.Now().UnixMilli()/dayMillis - 30) * dayMillis,
		rows:  map[string]map[int64][2]int{}, sites: map[string]int{},
		removals: map[string][]rowLoss{}, possible: map[windowKey][]result{},
	}
	r.exec("CREATE DATABASE d REPLICA 2 VGROUPS 2 KEEP 100d")
	r.exec("CREATE DATABASE h REPLICA 2 VGROUPS 2")
	r.exec("CREATE STABLE d.m (ts TIMESTAMP, v INT, w INT) TAGS (site INT)")
	for range 6 {
		r.insert()
	}
	r.refuses("double quotes", `CREATE STREAM q INTO h.q AS SELECT _wstart, COUNT("v") AS n FROM d.m PARTITION BY tbname INTERVAL(1d)`)
	r.createStreams()
	r.check()
	steps := []func(){r.deleteRows, r.deleteRows, r.undelete, r.undrop, r.replaceColumn, r.freeSpace, r.convert, r.setTag, r.changeKeep, r.changeKeep, r.killHost, r.freezeHost, r.split, r.restore, r.recreate}
	r.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	for i := range cmp.Or(*stepCount, len(steps)) {
		r.insert()
		steps[i%len(steps)]()
		r.noteRaces()
		r.insert()
		if r.random.IntN(2) == 0 {
			r.check()
		}
	}
	if r.edge == 0 { // every run ends with the combination in which only the counts record the expiry
		r.changeKeep()
	}
	r.restore()
	r.changeKeep()
	r.recreate()
	r.check()
}

func (r *rollupRun) createStreams() {
	const create = "CREATE STREAM %s TIMEZONE 'UTC' INTO h.%s AS SELECT _wstart, %s FROM d.%s PARTITION BY tbname INTERVAL(1d)"
	r.exec(create, "sums", "*", "SUM(*)", "*")
	r.exec(create, "means", "means", "TWA(v) AS mean", "m")
}

// recreate drops the streams, and creates them again after further rows.
func (r *rollupRun) recreate() {
	r.exec("DROP STREAM sums")
	r.exec("DROP STREAM means")
	r.insert()
	r.createStreams()
}

// computed returns the result of the query for a window.
func (r *rollupRun) computed(key windowKey) (x result) {
	rows := r.rows[key.table]
	var curve []int64 // the times of the values of v
	for _, ts := range slices.Sorted(maps.Keys(rows)) {
		v := max(rows[ts][0], 0)
		if ts >= r.edge && v != 0 {
			curve = append(curve, ts)
		}
		if ts-ts%dayMillis == key.start {
			x.rows++
			x.values += min(v, 1)
			x.value += float64(v)
		}
	}
	if key.isMean {
		x.value, x.previous = timeWeightedMean(rows, curve, key.start), previousTime(curve, key.start)
	}
	return x
}

// previousTime returns the last point of curve before a day. It returns zero if the day has no point.
func previousTime(curve []int64, start int64) int64 {
	first, _ := slices.BinarySearch(curve, start)
	if first == 0 || first == len(curve) || curve[first] >= start+dayMillis {
		return 0
	}
	return curve[first-1]
}

// afterPass returns what a pass makes of a stored result.
func (r *rollupRun) afterPass(key windowKey, stored result) result {
	if key.start < r.edge || r.rows[key.table] == nil {
		return stored
	}
	x, end := r.computed(key), key.start+dayMillis
	if x.rows < stored.rows && !r.wasCorrected(key.table, key.start, end, false, stored.rows) {
		return stored
	}
	if x.values > 0 && x.previous < stored.previous && r.hasLost(key.table, stored.previous, stored.previous+1, 1) {
		x.value, x.previous = stored.value, stored.previous
	}
	if r.hasLost(key.table, key.start, end, stored.values) {
		if x.rows == 0 {
			return stored
		}
		x.value, x.values, x.previous = stored.value, stored.values, stored.previous
	}
	return x
}

// hasLost reports whether [from, to) has fewer than n values of v, including written NULLs, without a correction.
func (r *rollupRun) hasLost(table string, from, to int64, n int) bool {
	if from < r.edge {
		return true
	}
	return !r.wasCorrected(table, from, to, true, n)
}

// wasCorrected reports whether [from, to) would have n rows, or written values of v, if the corrections since its
// last loss were undone.
func (r *rollupRun) wasCorrected(table string, from, to int64, ofV bool, n int) bool {
	found := map[int64]bool{}
	add := func(rows map[int64][2]int) {
		for ts, row := range rows {
			if from <= ts && ts < to && (!ofV || row[0] != unwritten) {
				found[ts] = true
			}
		}
	}

	add(r.rows[table])
	for _, x := range slices.Backward(r.removals[table]) {
		applies := (ofV || !x.onlyV) && x.from < to && from < x.to
		if applies && !x.isCorrection {
			break
		}
		add(x.rows)
	}
	return len(found) >= n
}

func (r *rollupRun) noteRemoval(x rowLoss) {
	for name := range r.rows {
		r.removals[name] = append(r.removals[name], x)
	}
}

// timeWeightedMean returns the mean height of the line through the points of curve within one day. It
// returns zero if the day has no point.
func timeWeightedMean(rows map[int64][2]int, curve []int64, start int64) float64 {
	first, _ := slices.BinarySearch(curve, start)
	if first == len(curve) || curve[first] >= start+dayMillis {
		return 0
	}
	var area, length float64
	for i := range len(curve) - 1 {
		t0, t1 := curve[i], curve[i+1]
		from, to := max(t0, start), min(t1, start+dayMillis-1)
		if from < to {
			v0, v1 := float64(rows[t0][0]), float64(rows[t1][0])
			middle := (float64(from-t0) + float64(to-t0)) / 2
			area += (v0 + (v1-v0)*middle/float64(t1-t0)) * float64(to-from)
			length += float64(to - from)
		}
	}
	if length == 0 {
		return float64(rows[curve[first]][0])
	}
	return area / length
}

// noteRaces records the results that a pass may write now.
func (r *rollupRun) noteRaces() {
	for name, rows := range r.rows {
		for ts := range rows {
			for _, isMean := range []bool{false, true} {
				if key := (windowKey{name, isMean, ts - ts%dayMillis}); r.possible[key] == nil {
					r.possible[key] = []result{{}}
				}
			}
		}
	}
	for key, list := range r.possible {
		for _, stored := range list {
			if x := r.afterPass(key, stored); !slices.ContainsFunc(r.possible[key], x.equals) {
				r.possible[key] = append(r.possible[key], x)
			}
		}
	}
}

// number returns zero for NULL.
func number(text string) float64 {
	x, _ := strconv.ParseFloat(text, 64)
	return x
}

// check waits until the streams are ready, and compares the targets with the model.
func (r *rollupRun) check() {
	r.T.Helper()
	programs.AwaitSeen(r.T, "both streams are ready", func() (bool, string) {
		rows := programs.Query(r.T, r.Client, "SHOW STREAMS")
		return slices.Equal(programs.Column(r.T, rows, "status"), []string{"ready", "ready"}), fmt.Sprint(rows.Data)
	})
	got := map[windowKey]result{}
	for _, from := range []string{"v__sum, 0 FROM h.m", "mean, CAST(mean_prev_ts AS BIGINT) FROM h.means"} {
		rows := programs.Query(r.T, r.Client, "SELECT tbname, CAST(ts AS BIGINT), _n, _n_v, "+from)
		for i := range rows.Data {
			cell := func(j int) float64 { return number(rows.Text(i, j)) }
			table, isMean := strings.CutPrefix(rows.Text(i, 0), "means_")
			got[windowKey{table, isMean, int64(cell(1))}] = result{int(cell(2)), int(cell(3)), cell(4), int64(cell(5))}
		}
	}
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(got)), maps.Keys(r.possible)) {
		var want []result
		for _, stored := range r.possible[key] {
			want = append(want, r.afterPass(key, stored))
		}
		if !slices.ContainsFunc(want, got[key].equals) {
			r.T.Fatalf("%+v is %+v, want one of %+v; it was one of %+v", key, got[key], want, r.possible[key])
		}
		r.possible[key] = []result{got[key]}
	}
	programs.AwaitSeen(r.T, "the target has the tags of the source", func() (bool, string) {
		rows := programs.Query(r.T, r.Client, "SELECT TAGS tbname, site FROM h.m")
		for i := range rows.Data {
			name := rows.Text(i, 0)
			if r.rows[name] != nil && rows.Text(i, 1) != fmt.Sprint(r.sites[name]) {
				return false, fmt.Sprint(rows.Data, r.sites)
			}
		}
		return true, ""
	})
}

// anyTime returns a time within KEEP, in the night. The edge of KEEP starts at noon and stays clear of it.
func (r *rollupRun) anyTime() int64 {
	for {
		minutes := []int64{0, 90, 400, 1410, 1439}[r.random.IntN(5)]
		if ts := r.first + r.random.Int64N(20)*dayMillis + minutes*60_000; ts >= r.edge {
			return ts
		}
	}
}

func (r *rollupRun) anyTable() string {
	return slices.Sorted(maps.Keys(r.rows))[r.random.IntN(len(r.rows))]
}

// write writes random values into a table at some times.
func (r *rollupRun) write(name string, times ...int64) {
	if r.rows[name] == nil {
		r.rows[name] = map[int64][2]int{}
	}
	values := ""
	for _, ts := range times {
		row := [2]int{r.random.IntN(6), r.random.IntN(6)}
		r.rows[name][ts] = row
		values += strings.ReplaceAll(fmt.Sprintf("(%d, %d, %d)", ts, row[0], row[1]), " 0", " NULL")
	}
	r.exec("INSERT INTO d.%s USING d.m (site) TAGS (%d) (ts, v, w) VALUES %s", name, r.sites[name], values)
	r.noteRaces()
}

func (r *rollupRun) insert() {
	r.write(fmt.Sprint("t", r.random.IntN(rollupTables)), r.anyTime(), r.anyTime(), r.anyTime(), r.anyTime())
}

// deleteFrom deletes three days of a table, and returns their rows. They may have lost rows before.
func (r *rollupRun) deleteFrom(name string) map[int64][2]int {
	from, deleted := r.anyTime(), map[int64][2]int{}
	r.exec("DELETE FROM d.%s WHERE ts >= %d AND ts < %d", name, from, from+3*dayMillis)
	r.removals[name] = append(r.removals[name], rowLoss{from: from, to: from + 3*dayMillis, isCorrection: true, rows: deleted})
	for ts, row := range r.rows[name] {
		if from <= ts && ts < from+3*dayMillis {
			deleted[ts] = row
			delete(r.rows[name], ts)
		}
	}
	return deleted
}

func (r *rollupRun) deleteRows() {
	r.check() // so that only the DELETE marks its windows
	for _, name := range slices.Sorted(maps.Keys(r.rows)) {
		r.deleteFrom(name)
	}
	r.noteRaces()
	r.check()
}

func (r *rollupRun) undelete() {
	if name := r.anyTable(); r.grace {
		deleted := r.deleteFrom(name)
		r.noteRaces()
		r.check()
		ids := programs.Column(r.T, programs.Query(r.T, r.Client, "SHOW d.DELETES"), "id")
		r.exec("UNDELETE FROM d.%s ID %s", name, ids[len(ids)-1])
		maps.Copy(r.rows[name], deleted)
	}
}

// undrop drops a table whose last rows are not summarized yet. Without a trash, its series just ends.
func (r *rollupRun) undrop() {
	name := r.anyTable()
	r.check()
	ts := r.anyTime()
	r.exec("INSERT INTO d.%s (ts, v, w) VALUES (%d, 7, 7)", name, ts)
	r.rows[name][ts] = [2]int{7, 7}
	r.noteRaces()
	r.exec("DROP TABLE d.%s", name)
	rows := r.rows[name]
	delete(r.rows, name)
	r.check()
	if r.grace {
		r.exec("UNDROP TABLE d.%s", name)
		r.rows[name] = rows
	} else {
		r.sites[name]++
		delete(r.removals, name)
		r.write(name, r.first+19*dayMillis)
	}
}

// replaceColumn drops v, and adds it again as a collector would.
func (r *rollupRun) replaceColumn() {
	r.check()
	r.exec("ALTER STABLE d.m RENAME COLUMN v gone") // a column that the stream names cannot be dropped
	r.exec("ALTER STABLE d.m DROP COLUMN gone")
	r.exec("ALTER STABLE d.m ADD COLUMN v DOUBLE")
	r.noteRemoval(rowLoss{to: math.MaxInt64, onlyV: true})
	r.forgetValues(math.MaxInt)
}

// forgetValues makes the values of v up to limit absent.
func (r *rollupRun) forgetValues(limit int) {
	for _, rows := range r.rows {
		for ts, row := range rows {
			if row[0] <= limit {
				rows[ts] = [2]int{unwritten, row[1]}
			}
		}
	}
}

// freeSpace deletes the rows before the noon of a day.
func (r *rollupRun) freeSpace() {
	r.check()
	to := r.first + r.random.Int64N(10)*dayMillis + dayMillis/2
	r.exec("DELETE FROM d.m WHERE ts < %d", to)
	r.noteRemoval(rowLoss{to: to})
	r.loseRows(to)
}

// convert makes v DOUBLE, and so also its sum in the target.
func (r *rollupRun) convert() { r.exec("ALTER STABLE d.m MODIFY COLUMN v DOUBLE") }

func (r *rollupRun) setTag() {
	r.check() // so that only the tag causes a pass
	name := r.anyTable()
	r.sites[name]++
	r.exec("ALTER STABLE d.m ADD TAG extra%d INT", r.random.Uint32())
	r.exec("ALTER TABLE d.%s SET TAG site = %d", name, r.sites[name])
	r.check()
}

// changeKeep moves the edge of KEEP to the noon of a day with rows, or makes KEEP long again.
func (r *rollupRun) changeKeep() {
	if r.edge != 0 {
		r.exec("ALTER DATABASE d KEEP 100d")
		if !r.grace && r.hasExpired {
			r.noteRemoval(rowLoss{to: r.edge})
		}
		r.edge = 0
		r.noteRaces()
		return
	}
	day := r.first + (2+r.random.Int64N(6))*dayMillis
	for i := range rollupTables { // so that rows expire in every vgroup that can get any
		times := []int64{day, day + dayMillis - 60_000}
		r.write(fmt.Sprint("t", i), times[:1+i%2]...) // in half of them, a previous value expires
	}
	r.check()
	r.edge, r.hasExpired = day+dayMillis/2, true
	r.exec("ALTER DATABASE d KEEP %dm", (time.Now().UnixMilli()-r.edge)/60_000)
	if !r.grace {
		r.loseRows(r.edge)
	}
	r.write(r.anyTable(), day+1410*60_000) // into the frozen window
}

func (r *rollupRun) loseRows(before int64) {
	for _, rows := range r.rows {
		maps.DeleteFunc(rows, func(ts int64, _ [2]int) bool { return ts < before })
	}
}

func (r *rollupRun) killHost() {
	r.kill(r.Hosts[r.Master("d")])
	r.insert()
	r.check()
	r.restart()
}

// freezeHost stops a leader, which continues its pass after the other host has run later ones.
func (r *rollupRun) freezeHost() {
	master := r.Master("d")
	r.Hosts[master].Freeze()
	r.connect(r.Hosts[1-master])
	r.insert()
	r.check()
	r.Hosts[master].Thaw()
	r.AwaitHealthy()
}

// split splits the source or the target. A second split would have to wait a minute for the first.
func (r *rollupRun) split() {
	if !r.grace && !r.wasSplit && r.random.IntN(2) == 0 {
		r.wasSplit = true
		r.exec("ALTER DATABASE h VGROUPS 4")
	}
	r.splitWhile(r.insert)
}

// restore replaces the source, and with it the streams, by a backup.
func (r *rollupRun) restore() {
	r.check()
	dir := filepath.Join(r.T.TempDir(), "backup")
	r.tool("backup", "--database", "d", dir)
	r.exec("DROP DATABASE d")
	r.tool("restore", dir)
	r.loseRows(r.edge)
	r.forgetValues(0) // a restore writes no NULL
	clear(r.removals)
	r.hasExpired = false
}
