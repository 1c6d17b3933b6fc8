package model

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file checks the invariants U1 to U4, U6 and U7 of package node/rollup. Two streams summarize d.m by day. The
// model computes their results with its own arithmetic. Several steps run between two checks, so that
// they race with the passes.

const (
	dayMillis    = 24 * 60 * 60 * 1000
	rollupTables = 6
)

// A windowKey identifies one row of a target.
type windowKey struct {
	child string
	start int64
}

// A rollupRun is the model of one run.
type rollupRun struct {
	*cluster
	random *rand.Rand
	grace  bool
	first  int64 // the start of the first of 20 days with rows

	rows  map[string]map[int64][2]int // the visible and hidden values of v and w; zero is NULL
	sites map[string]int
	edge  int64 // KEEP hides the rows before it; zero while KEEP is long
	lost  int64 // the rows before it were deleted by KEEP, or are not in the restored backup

	settled map[windowKey]string   // the targets at the last check
	raced   map[windowKey]bool     // the windows that may have been written since
	means   map[windowKey][]string // the means that a pass may have written since
}

func TestRollups(t *testing.T) {
	for name, grace := range map[string]bool{"grace": true, "nograce": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for end, again := time.Now().Add(*duration), true; again; {
				again = t.Run("run", func(t *testing.T) { runRollups(t, grace) }) && time.Now().Before(end)
			}
		})
	}
}

func runRollups(t *testing.T, grace bool) {
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("replay: go test ./test/model -run '%s' -seed %d -steps %d", t.Name(), seed, *stepCount)
	var config []string
	if !grace {
		config = []string{"dropGrace 0"}
	}
	r := &rollupRun{
		cluster: startCluster("pair", programs.NewCluster(t, 2, config...)), random: rand.New(rand.NewPCG(seed, 0)), grace: grace,
		first: (time.Now().UnixMilli()/dayMillis - 30) * dayMillis,
		rows:  map[string]map[int64][2]int{}, sites: map[string]int{}, raced: map[windowKey]bool{},
		means: map[windowKey][]string{},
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
	steps := []func(){r.deleteRows, r.undelete, r.undrop, r.swapColumns, r.convert, r.setTag, r.changeKeep, r.changeKeep, r.killHost, r.freezeHost, r.split, r.restore, r.recreate}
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
	if r.edge == 0 { // every run ends with the combination in which only FROZEN BEFORE records the expiry
		r.changeKeep()
	}
	r.restore()
	r.changeKeep()
	r.recreate()
	r.check()
}

// createStreams runs the original statements. If rows are lost, it follows the advice of a refusal.
func (r *rollupRun) createStreams() {
	const create = "CREATE STREAM %[1]s %s TIMEZONE 'UTC' INTO h.%[1]s AS SELECT _wstart, %[3]s FROM d.m PARTITION BY tbname INTERVAL(1d)"
	for _, s := range []struct{ name, items string }{{"sums", "COUNT(*) AS n, SUM(v) AS total"}, {"means", "TWA(v) AS mean"}} {
		_, err := r.Client.Exec(r.T.Context(), fmt.Sprintf(create, s.name, "", s.items))
		if err == nil {
			continue
		}
		advice := regexp.MustCompile("FROZEN BEFORE '.*?'").FindString(err.Error())
		if advice == "" || r.lost == 0 {
			r.T.Fatalf("create stream %s: %v", s.name, err)
		}
		r.exec(create, s.name, advice, s.items)
	}
}

// recreate drops the streams, and creates them again after further rows.
func (r *rollupRun) recreate() {
	r.exec("DROP STREAM sums")
	r.exec("DROP STREAM means")
	r.insert()
	r.createStreams()
}

// results returns the results of the windows that have rows and are not frozen. A mean is followed by the
// time of its previous value.
func (r *rollupRun) results() map[windowKey]string {
	all := map[windowKey]string{}
	frozenTo := max(r.edge, r.lost)
	for name, rows := range r.rows {
		var curve []int64 // the times of the values of v
		counts, totals := map[int64]int{}, map[int64]int{}
		for _, ts := range slices.Sorted(maps.Keys(rows)) {
			if ts >= r.edge {
				counts[ts-ts%dayMillis]++
				totals[ts-ts%dayMillis] += rows[ts][0]
				if rows[ts][0] != 0 {
					curve = append(curve, ts)
				}
			}
		}
		for start, n := range counts {
			if start < frozenTo {
				continue
			}
			all[windowKey{"sums_" + name, start}] = fmt.Sprintf("%d.000 %d.000", n, totals[start])
			all[windowKey{"means_" + name, start}] = fmt.Sprintf("%.3f %d", timeWeightedMean(rows, curve, start), previousTime(curve, start))
		}
	}
	return all
}

// previousTime returns the last point of curve before a day. It returns zero if the day has no point.
func previousTime(curve []int64, start int64) int64 {
	first, _ := slices.BinarySearch(curve, start)
	if first == 0 || first == len(curve) || curve[first] >= start+dayMillis {
		return 0
	}
	return curve[first-1]
}

// accepted returns the values that a window may have if the visible rows give want. There are several only
// if a mean has raced with the loss of its previous value.
func (r *rollupRun) accepted(key windowKey, want string) (list []string) {
	if !strings.HasPrefix(key.child, "means_") {
		return []string{want}
	}
	previous := func(mean string) int64 { return int64(number(strings.Fields(mean)[1])) }
	for _, mean := range append(r.means[key], cmp.Or(r.settled[key], want)) {
		isFrozen := previous(want) < previous(mean) && previous(mean) < max(r.edge, r.lost)
		if !isFrozen {
			mean = want
		}
		list = append(list, mean)
	}
	return list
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

// noteRaces records the windows that a pass may write now.
func (r *rollupRun) noteRaces() {
	for key, want := range r.results() {
		r.raced[key] = r.raced[key] || !sameResult(r.settled[key], want)
		if strings.HasPrefix(key.child, "means_") {
			r.means[key] = slices.Compact(slices.Sorted(slices.Values(append(r.means[key], r.accepted(key, want)...))))
		}
	}
}

// sameResult compares two lists of numbers, up to their rounding.
func sameResult(a, b string) bool {
	return slices.EqualFunc(strings.Fields(a), strings.Fields(b), func(x, y string) bool { return math.Abs(number(x)-number(y)) < 0.002 })
}

// number returns zero for NULL.
func number(text string) float64 {
	x, _ := strconv.ParseFloat(text, 64)
	return x
}

func (r *rollupRun) check() {
	r.T.Helper()
	r.checkWhen("ready")
}

// checkWhen waits until the streams report a status, and compares the targets with the model.
func (r *rollupRun) checkWhen(status string) {
	r.T.Helper()
	programs.AwaitSeen(r.T, "both streams are "+status, func() (bool, string) {
		rows := programs.Query(r.T, r.Client, "SHOW STREAMS")
		return slices.Equal(programs.Column(r.T, rows, "status"), []string{status, status}), fmt.Sprint(rows.Data)
	})
	got, want := map[windowKey]string{}, r.results()
	for _, from := range []string{"n, total FROM h.sums", "mean, CAST(mean_prev_ts AS BIGINT) FROM h.means"} {
		rows := programs.Query(r.T, r.Client, "SELECT tbname, CAST(ts AS BIGINT), "+from)
		for i := range rows.Data {
			key := windowKey{rows.Text(i, 0), int64(number(rows.Text(i, 1)))}
			for j := 2; j < len(rows.Columns); j++ {
				got[key] += fmt.Sprintf("%.3f ", number(rows.Text(i, j)))
			}
		}
	}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(r.settled))) {
		isStored := func(result string) bool { return sameResult(got[key], result) }
		switch day := (key.start - r.first) / dayMillis; {
		case want[key] != "" && !slices.ContainsFunc(r.accepted(key, want[key]), isStored):
			r.T.Fatalf("U1, U2, U4: %s has %q on day %d, want one of %q", key.child, got[key], day, r.accepted(key, want[key]))
		case got[key] == "" && r.settled[key] != "":
			r.T.Fatalf("U3: %s has lost day %d", key.child, day)
		case want[key] == "" && !r.raced[key] && got[key] != r.settled[key]:
			r.T.Fatalf("U2, U3: %s has changed from %q to %q on day %d, which is frozen or empty", key.child, r.settled[key], got[key], day)
		}
	}
	programs.AwaitSeen(r.T, "the target has the tags of the source", func() (bool, string) {
		rows := programs.Query(r.T, r.Client, "SELECT TAGS tbname, site FROM h.sums")
		for i := range rows.Data {
			name := strings.TrimPrefix(rows.Text(i, 0), "sums_")
			if r.rows[name] != nil && rows.Text(i, 1) != fmt.Sprint(r.sites[name]) {
				return false, fmt.Sprint(rows.Data, r.sites)
			}
		}
		return true, ""
	})
	r.settled = got
	clear(r.raced)
	clear(r.means)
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

// deleteFrom deletes three days of a table, and returns their rows.
func (r *rollupRun) deleteFrom(name string) map[int64][2]int {
	from, deleted := r.anyTime(), map[int64][2]int{}
	r.exec("DELETE FROM d.%s WHERE ts >= %d AND ts < %d", name, from, from+3*dayMillis)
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
		r.exec("UNDELETE FROM d.%s", name)
		maps.Copy(r.rows[name], deleted)
	}
}

// undrop drops a table whose last rows are not summarized yet. Without a trash, its series just ends.
func (r *rollupRun) undrop() {
	name := r.anyTable()
	r.write(name, r.anyTime(), r.anyTime())
	r.exec("DROP TABLE d.%s", name)
	rows := r.rows[name]
	delete(r.rows, name)
	r.check()
	if r.grace {
		r.exec("UNDROP TABLE d.%s", name)
		r.rows[name] = rows
	} else {
		r.sites[name]++
		r.write(name, r.first+19*dayMillis)
	}
}

// swapColumns exchanges v and w, and later exchanges them again. The results must not change in between.
func (r *rollupRun) swapColumns() {
	swap := func() {
		for _, names := range []string{"v x", "w v", "x w"} {
			r.exec("ALTER STABLE d.m RENAME COLUMN %s", names)
		}
	}
	r.check()
	swap()
	r.checkWhen("failing")
	swap()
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
		r.edge = 0
		return
	}
	day := r.first + (2+r.random.Int64N(6))*dayMillis
	for i := range rollupTables { // so that rows expire in every vgroup that can get any
		times := []int64{day, day + dayMillis - 60_000}
		r.write(fmt.Sprint("t", i), times[:1+i%2]...) // in half of them, a previous value expires
	}
	r.check()
	r.edge = day + dayMillis/2
	r.exec("ALTER DATABASE d KEEP %dm", (time.Now().UnixMilli()-r.edge)/60_000)
	if !r.grace {
		r.loseHiddenRows()
	}
	r.write(r.anyTable(), day+1410*60_000) // into the frozen window
}

func (r *rollupRun) loseHiddenRows() {
	r.lost = max(r.lost, r.edge)
	for _, rows := range r.rows {
		maps.DeleteFunc(rows, func(ts int64, _ [2]int) bool { return ts < r.edge })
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
	r.loseHiddenRows()
}
