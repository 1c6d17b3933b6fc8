package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// These tests create a stream whose target has results already.

const (
	daily        = " TIMEZONE 'UTC' INTO h.r AS SELECT _wstart, SUM(v) total FROM d.m PARTITION BY tbname INTERVAL(1d)"
	frozenOption = "FROZEN BEFORE '.*?'"
)

// adviceOf runs a statement that must fail, and returns the part of its error that matches pattern.
func adviceOf(t *testing.T, c *client.Client, statement, pattern string) string {
	t.Helper()
	_, err := c.Exec(t.Context(), statement)
	advice := regexp.MustCompile(pattern).FindString(fmt.Sprint(err))
	if advice == "" {
		t.Fatalf("%s: got %v, want an error with %s", statement, err, pattern)
	}
	return advice
}

// A summarizedDay is a host whose stream s has added a 1 in the morning and a 2 in the evening.
type summarizedDay struct {
	t     *testing.T
	host  *process
	c     *client.Client
	start time.Time
}

func newSummarizedDay(t *testing.T, config ...string) *summarizedDay {
	d := &summarizedDay{t: t, start: time.Now().Truncate(24 * time.Hour).Add(-5 * 24 * time.Hour)}
	d.host, d.c = startSingle(t, config...)
	d.run("CREATE DATABASE d VGROUPS 2", "CREATE DATABASE h VGROUPS 1", "CREATE STABLE d.m (ts TIMESTAMP, v INT, w INT) TAGS (site INT)")
	d.insert(0, 1)
	d.insert(23, 2)
	d.run("CREATE STREAM s" + daily)
	d.checkTotals("3")
	return d
}

func (d *summarizedDay) run(statements ...string) {
	d.t.Helper()
	for _, statement := range statements {
		query(d.t, d.c, statement)
	}
}

func (d *summarizedDay) insert(hour, v int) {
	d.run(fmt.Sprintf("INSERT INTO d.a USING d.m TAGS (1) (ts, v) VALUES (%d + %dh, %d)", d.start.UnixMilli(), hour, v))
}

func (d *summarizedDay) expireMorning() {
	d.run(fmt.Sprintf("ALTER DATABASE d KEEP %dh", time.Since(d.start)/time.Hour-12))
	awaitCell(d.t, d.c, "SELECT SUM(v) n FROM d.m", "n", "2")
}

// restoreAfter saves the source, runs statements, and restores the source.
func (d *summarizedDay) restoreAfter(statements []string, flags ...string) {
	dir := filepath.Join(d.t.TempDir(), "backup")
	mustRunTnode(d.t, "backup", "-h", d.host.HTTP, "--database", "d", dir)
	d.run(statements...)
	restore := append([]string{"restore", "-h", d.host.HTTP}, flags...)
	mustRunTnode(d.t, append(restore, dir)...)
}

func (d *summarizedDay) checkTotals(want string) {
	d.t.Helper()
	await(d.t, "the streams are ready", func() bool { return columnHasOnly(d.t, d.c, "SHOW STREAMS", "status", "ready") })
	checkCells(d.t, d.c, "SELECT total FROM h.r", want)
}

// However the source has lost the morning, a new stream does not replace the result of the whole day.
func TestNewStreamKeepsResultsOfLostRows(t *testing.T) {
	t.Parallel()
	drop := []string{"DROP DATABASE d"}
	for name, lose := range map[string]func(*summarizedDay){
		"expiry": (*summarizedDay).expireMorning,
		"restore": func(d *summarizedDay) {
			d.expireMorning()
			d.restoreAfter(drop)
		},
		"backup without the stream": func(d *summarizedDay) {
			d.run("DROP STREAM s")
			d.expireMorning()
			d.restoreAfter(drop)
		},
		"merge": func(d *summarizedDay) {
			d.expireMorning()
			d.restoreAfter([]string{"DROP DATABASE d", "CREATE DATABASE d VGROUPS 1"}, "--merge")
		},
		"partial restore": func(d *summarizedDay) {
			d.restoreAfter(drop, "--from", d.start.Add(time.Hour).Format(time.RFC3339))
		},
		"new super table": func(d *summarizedDay) {
			d.run("DROP STABLE d.m", "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
			d.insert(23, 2)
		},
		"new column that the last stream did not read": func(d *summarizedDay) {
			d.run("DROP STREAM s", "CREATE STREAM s"+strings.Replace(daily, "SUM(v) total", "COUNT(*) n", 1), "DROP STREAM s")
			d.run("ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT")
			d.insert(23, 2)
		},
		"new column": func(d *summarizedDay) {
			d.run("ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT")
			d.insert(23, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newSummarizedDay(t, "dropGrace 0")
			lose(d)
			d.run("ALTER DATABASE d KEEP 100d")
			d.insert(24, 4)
			for range 2 { // the second stream passes the edge on
				d.run("DROP STREAM IF EXISTS s")
				adviceOf(t, d.c, "CREATE STREAM s FROZEN BEFORE '2020-01-01T00:00:00Z'"+daily, frozenOption)
				d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
				d.checkTotals("3 4")
			}
			d.run("CREATE STREAM other" + strings.Replace(daily, "h.r", "h.other", 1))
			awaitTotal(t, d.c, "h.other", 6)
		})
	}
}

// The statement that a merging UNDROP prints is safe under a KEEP that is lengthened later.
func TestMergedStreamKeepsResultsOfLostRows(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.expireMorning()
	d.run("DROP DATABASE d", fmt.Sprintf("CREATE DATABASE d VGROUPS 1 KEEP %dh", time.Since(d.start)/time.Hour-12))
	d.run(adviceOf(t, d.c, "UNDROP DATABASE d", "CREATE STREAM .*;"), "ALTER DATABASE d KEEP 100d")
	d.insert(24, 4)
	d.checkTotals("3 4")
}

// That statement is refused if the stream was failing because of a dropped column.
func TestMergedStreamOfReplacedColumn(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT", "DROP DATABASE d", "CREATE DATABASE d VGROUPS 1")
	adviceOf(t, d.c, adviceOf(t, d.c, "UNDROP DATABASE d", "CREATE STREAM .*;"), frozenOption)
}

// A changed query needs no option. Another source needs RECOMPUTE, which is not stored.
func TestNewStreamReplacesResults(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("DROP STREAM s", "CREATE STREAM doubled"+strings.Replace(daily, "SUM(v)", "SUM(CAST(2 * v AS INT))", 1))
	d.checkTotals("6")

	d.restoreAfter([]string{"DROP STREAM doubled"}, "--as", "copy")
	fromCopy := strings.Replace(daily, "d.m", "copy.m", 1)
	d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+fromCopy, "RECOMPUTE") + fromCopy)
	d.checkTotals("3")
	if text := column(t, query(t, d.c, "SHOW STREAMS"), "sql")[0]; strings.Contains(text, "RECOMPUTE") {
		t.Errorf("the stored statement is %s", text)
	}

	d.run("DROP STREAM s")
	adviceOf(t, d.c, "CREATE STREAM s"+daily, "RECOMPUTE") // the results are now those of the copy
}

// A stream with a FROZEN BEFORE in the future would be ready, and write nothing.
func TestStreamFrozenInFuture(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("DROP STREAM s")
	create := fmt.Sprintf("CREATE STREAM s FROZEN BEFORE '%s'", time.Now().AddDate(0, 0, 3).Format(time.RFC3339)) + daily
	adviceOf(t, d.c, create, "is in the future")

	bootWithClock(t, d.host, 4*24*time.Hour)
	d.c = dial(t, d.host)
	d.run(create)
	bootWithClock(t, d.host, 0)
	d.c = dial(t, d.host)
	awaitStreamError(t, d.c, "is in the future")
	d.run("DROP STREAM s")
	d.insert(24, 4)
	d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily) // not that time again
	d.checkTotals("3 4")
}

// openWindowQuery returns the rest of a CREATE STREAM whose open window began half an hour ago.
func openWindowQuery() string {
	offset := (time.Now().Unix()/60 + 90) % 120
	return " INTO h.r" + strings.Replace(perSecond, "1s", fmt.Sprintf("2h, %dm", offset), 1)
}

// The result of the open window may also be all that is left of its values. The operator chooses between
// those and the further rows.
func TestNewStreamKeepsOpenResult(t *testing.T) {
	t.Parallel()
	h, c := startWithSource(t)
	const create = "CREATE STREAM s TRIGGER MAX_DELAY 1s "
	rest := openWindowQuery()
	run := func(statements ...string) {
		for _, statement := range statements {
			query(t, c, statement)
		}
	}
	run("CREATE DATABASE h VGROUPS 1", "ALTER STABLE d.m ADD COLUMN w INT", create+rest)
	dir := filepath.Join(t.TempDir(), "backup")
	run("INSERT INTO d.a (ts, v) VALUES (NOW - 2m, 2)")
	mustRunTnode(t, "backup", "-h", h.HTTP, "--database", "d", dir)
	run("INSERT INTO d.a (ts, v) VALUES (NOW - 1m, 4)")
	awaitTotal(t, c, "h.r", 7)
	run("DROP DATABASE d")
	checkTnodeFails(t, "write FROZEN BEFORE", "restore", "-h", h.HTTP, dir)

	run("ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT", "INSERT INTO d.a (ts, v) VALUES (NOW, 8)")
	recompute := adviceOf(t, c, create+rest, "FROZEN BEFORE '[^']*' RECOMPUTE")
	run(create+adviceOf(t, c, create+rest, frozenOption)+rest, "DROP STREAM s")
	awaitTotal(t, c, "h.r", 7)
	adviceOf(t, c, create+recompute+rest, "were frozen")
	run("DROP STABLE d.m", "CREATE STABLE d.n (ts TIMESTAMP, v INT) TAGS (site INT)", "INSERT INTO d.a USING d.n TAGS (1) VALUES (NOW, 8)")
	run(create + recompute + strings.Replace(rest, "d.m", "d.n", 1))
	awaitTotal(t, c, "h.r", 9)
}

// Results that a shorter KEEP of the target hides return with a longer one.
func TestNewStreamKeepsHiddenResults(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("ALTER DATABASE h KEEP 3d", "DROP STREAM s", "ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT")
	d.insert(23, 2)
	d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
	d.run("CREATE STREAM other" + strings.Replace(daily, "h.r", "h.other", 1)) // a new target hides nothing
	d.run("ALTER DATABASE h KEEP 100d")
	awaitTotal(t, d.c, "h.other", 2)
	d.checkTotals("3")
}

// A stream that was created while the clock was ahead still notices the rows that expire later.
func TestStreamCreatedWithClockAhead(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t, "dropGrace 0")
	bootWithClock(t, d.host, 2*time.Hour)
	d.c = dial(t, d.host)
	d.run("DROP STREAM s", "CREATE STREAM s"+daily)
	bootWithClock(t, d.host, 0)
	d.c = dial(t, d.host)
	d.expireMorning()
	d.run("ALTER DATABASE d KEEP 100d")
	d.insert(22, 8)
	d.checkTotals("3")
}

// A restore does not replace the results of values that were written after the backup.
func TestRestoredStreamKeepsNewerResults(t *testing.T) {
	t.Parallel()
	h, c := startWithSource(t)
	query(t, c, "ALTER STABLE d.m ADD COLUMN w INT")
	query(t, c, "CREATE STREAM s INTO d.r"+perSecond)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, dir)
	query(t, c, "INSERT INTO d.a (ts, v) VALUES (NOW + 1s, 2)")
	awaitTotal(t, c, "d.r", 3)
	query(t, c, "ALTER STABLE d.m DROP COLUMN v")
	query(t, c, "DROP STREAM s")
	checkTnodeFails(t, "write FROZEN BEFORE", "restore", "-h", h.HTTP, "--merge", dir)
}

// A stream fails if its target was replaced, because that may lack results. The restore prints the
// statements that fill it.
func TestRestoredTargetOfRunningStream(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", d.host.HTTP, "--database", "h", dir)
	d.insert(24, 4)
	d.checkTotals("3 4")
	code, out := runTnode(t, "restore", "-h", d.host.HTTP, "--overwrite", dir)
	if code != 0 || !strings.Contains(out, "DROP STREAM") {
		t.Errorf("got exit code %d and %s, want a warning", code, out)
	}

	d.run("DROP DATABASE h")
	code, out = runTnode(t, "restore", "-h", d.host.HTTP, dir)
	advice := regexp.MustCompile("(DROP STREAM .*?); (.*);").FindStringSubmatch(out)
	if code == 0 || advice == nil {
		t.Fatalf("the restore hides that the target lacks a window: exit code %d: %s", code, out)
	}
	d.insert(48, 8)
	awaitStreamError(t, d.c, "the target h.r was replaced")
	d.run(advice[1:]...)
	d.checkTotals("3 4 8")

	mustRunTnode(t, "backup", "-h", d.host.HTTP, "--database", "h", dir+"2")
	d.run("DROP STABLE h.r")
	checkTnodeFails(t, advice[0], "restore", "-h", d.host.HTTP, "--merge", dir+"2")
}

// Results that return after CREATE STREAM are as safe as those that it has checked. No stream in the backup or
// in the trash says that the morning is missing.
func TestResultsReturnUnderNewStream(t *testing.T) {
	t.Parallel()
	restore := func(d *summarizedDay, dir string) error {
		if code, out := runTnode(d.t, "restore", "-h", d.host.HTTP, "--merge", dir); code != 0 {
			return errors.New(out)
		}
		return nil
	}
	undrop := func(d *summarizedDay, _ string) error {
		_, err := d.c.Exec(d.t.Context(), "UNDROP DATABASE h")
		return err
	}
	for name, bringBack := range map[string]func(*summarizedDay, string) error{"restore": restore, "UNDROP": undrop} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newSummarizedDay(t)
			d.run("DROP STREAM s")
			d.expireMorning()
			dir := filepath.Join(t.TempDir(), "backup")
			mustRunTnode(t, "backup", "-h", d.host.HTTP, dir)
			d.setUpAgain()
			checkContains(t, fmt.Sprint(bringBack(d, dir)), "DROP STREAM s")
			checkCells(t, d.c, "SELECT COUNT(*) FROM d.m", "0")
			d.run("DROP STREAM s")
			if err := bringBack(d, dir); err != nil {
				t.Fatal(err)
			}
			d.insert(23, 2)
			d.insert(24, 4)
			d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
			d.checkTotals("3 4")
		})
	}
}

// Results that were removed before CREATE STREAM have not passed its check either.
func TestUndoInTargetOfNewStream(t *testing.T) {
	t.Parallel()
	for remove, undo := range map[string]string{"DELETE FROM h.r": "UNDELETE FROM h.r", "DELETE FROM h.r_a": "UNDELETE FROM h.r_a", "DROP TABLE h.r_a": "UNDROP TABLE h.r_a"} {
		t.Run(undo, func(t *testing.T) {
			t.Parallel()
			d := newSummarizedDay(t)
			d.run(remove, undo) // the stream has written them
			d.run("DROP STREAM s", "DROP STABLE d.m", "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)", remove, "CREATE STREAM s"+daily)
			d.run(adviceOf(t, d.c, undo, "DROP STREAM s"), undo)
			d.insert(23, 2)
			d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
			d.checkTotals("3")
		})
	}
}

// The saved stream does not vouch for one that has its source and target: the restore may skip or reject
// rows, and the windows may differ.
func TestRestoreUnderStreamOfInstallationScript(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", d.host.HTTP, dir)
	restore := []string{"restore", "-h", d.host.HTTP, "--merge", dir}
	d.setUpAgain()
	checkTnodeFails(t, "DROP STREAM s", restore...)
	d.run("DROP STREAM s")
	mustRunTnode(t, restore...)
	d.checkTotals("3")

	// A merge that adds no result is harmless under any stream.
	mustRunTnode(t, restore...)
	mustRunTnode(t, "restore", "-h", d.host.HTTP, "--merge", "--database", "h", dir)
	checkTnodeFails(t, "DROP STREAM s", "restore", "-h", d.host.HTTP, "--overwrite", dir)
}

// A stream in the trash cannot refuse results, so it fails when it returns.
func TestResultsArriveWhileStreamIsInTrash(t *testing.T) {
	t.Parallel()
	const newSource = "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)"
	for name, meanwhile := range map[string]func(*summarizedDay){
		"UNDROP TABLE": func(d *summarizedDay) { d.run("UNDROP TABLE h.r_a") },
		"another stream": func(d *summarizedDay) {
			d.run("CREATE DATABASE e VGROUPS 1", strings.Replace(newSource, "d.m", "e.m", 1))
			d.run(fmt.Sprintf("INSERT INTO e.a USING e.m TAGS (1) VALUES (%d, 3)", d.start.UnixMilli()))
			d.run("CREATE STREAM other" + strings.Replace(daily, "d.m", "e.m", 1))
			d.checkTotals("3")
			d.run("DROP STREAM other")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newSummarizedDay(t)
			d.run("DROP STREAM s", "DROP STABLE d.m", newSource, "DROP TABLE h.r_a", "CREATE STREAM s"+daily, "DROP DATABASE d")
			meanwhile(d)
			d.run("UNDROP DATABASE d")
			d.insert(23, 2)
			awaitStreamError(t, d.c, "has received other results")
			d.run("DROP STREAM s")
			d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
			d.checkTotals("3")
		})
	}
}

// A stream's own results return without a refusal, also after its query was changed.
func TestOwnResultsReturn(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", d.host.HTTP, dir)
	d.run("DROP TABLE h.r_a")
	d.insert(24, 4)
	d.checkTotals("4") // in a new table of that name
	d.run("UNDROP TABLE h.r_a")
	d.checkTotals("3 4")

	d.run("DROP STREAM s", "CREATE STREAM s"+strings.Replace(daily, "total", "total, MAX(v) peak", 1))
	d.checkTotals("3 4")
	d.run("DELETE FROM h.r WHERE ts = " + fmt.Sprint(d.start.UnixMilli()))
	mustRunTnode(t, "restore", "-h", d.host.HTTP, "--merge", dir)
	d.checkTotals("3 4")
}

// The windows of restored results are those of the saved stream, whichever was dropped last.
func TestRestoredResultsOfOtherWindows(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.insert(24, 4) // the newest result also starts a day
	d.run("DROP STREAM s", "DROP STABLE h.r", "CREATE STREAM s"+strings.Replace(daily, "1d", "1h", 1))
	d.checkTotals("1 2 4")
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", d.host.HTTP, dir)
	d.setUpAgain()
	d.run("DROP STREAM s")
	checkContains(t, mustRunTnode(t, "restore", "-h", d.host.HTTP, "--merge", dir), "INTERVAL(1h)")
	d.checkTotals("1 2 4")

	d.restoreAfter([]string{"DROP STREAM s"}, "--as", "copy")
	adviceOf(t, d.c, "CREATE STREAM s RECOMPUTE"+strings.Replace(daily, "d.m", "copy.m", 1), "choose another target")
}

// An older target can also return without a merge.
func TestTargetReturnsUnderNewStream(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.setUpAgain()
	d.run("DROP DATABASE h")
	trash := query(t, d.c, "SHOW DROPPED DATABASES")
	ids := column(t, trash, "id")
	for i, name := range column(t, trash, "name") {
		if name != "h" {
			ids[i] = "x" // sorts last
		}
	}
	d.run("UNDROP DATABASE h ID " + slices.Min(ids))
	d.insert(23, 2)
	awaitStreamError(t, d.c, "the target h.r was replaced")
	d.run("DROP STREAM s")
	d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+daily, frozenOption) + daily)
	d.checkTotals("3")
}

// A restored source lacks the previous value of a mean, and has no record of its expiry.
func TestRestoredStreamKeepsInterpolatedResult(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("DROP STREAM s", "DROP STABLE h.r", "DELETE FROM d.m WHERE ts > "+fmt.Sprint(d.start.UnixMilli()))
	d.insert(50, 51)
	d.run("CREATE STREAM s" + strings.Replace(daily, "SUM(v)", "ROUND(TWA(v))", 1))
	d.checkTotals("13 50")
	d.run(fmt.Sprintf("ALTER DATABASE d KEEP %dh", time.Since(d.start)/time.Hour-12))
	d.restoreAfter([]string{"DROP DATABASE d"})
	d.run("ALTER DATABASE d KEEP 100d")
	d.insert(50, 51)
	d.checkTotals("13 50")
}

// A mean is frozen although no window with a result is: only its previous value has expired.
func TestNewStreamKeepsInterpolatedResult(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t, "dropGrace 0")
	means := strings.Replace(daily, "SUM(v)", "ROUND(TWA(v))", 1)
	d.run("DROP STREAM s", "DROP STABLE h.r", "ALTER DATABASE h KEEP 4d", "DELETE FROM d.m WHERE ts > "+fmt.Sprint(d.start.UnixMilli()))
	d.insert(50, 51)
	d.run("CREATE STREAM s" + means)
	d.checkTotals("50")
	d.run(fmt.Sprintf("ALTER DATABASE d KEEP %dh", time.Since(d.start)/time.Hour-12))
	awaitRowCount(t, d.c, "d.m", 1)
	d.run("ALTER DATABASE d KEEP 100d", "DROP STREAM s")
	d.run("CREATE STREAM s " + adviceOf(t, d.c, "CREATE STREAM s"+means, frozenOption) + means)
	d.checkTotals("50")
}

// An expiry that preceded the first stream has frozen none of its results.
func TestNewStreamAfterIgnoredExpiry(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t, "dropGrace 0")
	d.expireMorning()
	d.run("DROP STREAM s", "DROP STABLE h.r", "ALTER DATABASE d KEEP 100d", "CREATE STREAM s"+daily)
	d.checkTotals("2")
	d.run("DROP STREAM s", "CREATE STREAM s"+daily)
	d.insert(1, 4)
	d.checkTotals("6")
}

// Results for other windows or in other tables would stay beside the new ones, and count twice.
func TestNewStreamWithOtherWindows(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	changed := func(old, text string) string {
		return "CREATE STREAM s RECOMPUTE" + strings.Replace(daily, old, text, 1)
	}
	d.run("DROP STREAM s")
	for _, statement := range []string{
		changed("1d", "1h"),
		changed("1d", "1d, 6h"),
		changed("UTC", "Europe/London"),
		changed("h.r", "h.r SUBTABLE(CONCAT('x', tbname))"),
	} {
		adviceOf(t, d.c, statement, "choose another target")
	}
	d.run(changed("1d", "24h"), "DROP STREAM s")
	d.run(changed("h.r", "h.r SUBTABLE(CONCAT('r_', tbname))"), "DROP STREAM s")

	d.restoreAfter([]string{"DROP DATABASE d"}) // without the record of the dropped stream
	adviceOf(t, d.c, changed("UTC", "Asia/Tokyo"), "choose another target")
	d.run("DROP STABLE h.r", changed("1d", "1h"))
	d.checkTotals("1 2")
}

// A clock that is behind does not hide the results from the check.
func TestStreamCreatedWithClockBehind(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("DROP STREAM s", "ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT")
	bootWithClock(t, d.host, -10*24*time.Hour)
	adviceOf(t, dial(t, d.host), "CREATE STREAM s"+daily, "correct the clock")
}

// The window of the backup may have received further rows, which only its result still has.
func TestRestoredStreamKeepsWindowOfBackup(t *testing.T) {
	t.Parallel()
	h, c := startWithSource(t)
	query(t, c, "CREATE DATABASE h VGROUPS 1")
	query(t, c, "CREATE STREAM s"+openWindowQuery())
	query(t, c, "INSERT INTO d.a VALUES (NOW, 2)")
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, "--database", "d", dir)
	query(t, c, "INSERT INTO d.a VALUES (NOW, 4)")
	bootWithClock(t, h, 3*time.Hour)
	c = dial(t, h)
	awaitTotal(t, c, "h.r", 7)
	query(t, c, "DROP DATABASE d")
	checkTnodeFails(t, "write FROZEN BEFORE", "restore", "-h", h.HTTP, dir)
}

// setUpAgain replaces both databases and the stream with empty ones, as an installation script would.
func (d *summarizedDay) setUpAgain() {
	d.run("DROP DATABASE d", "DROP DATABASE h", "CREATE DATABASE d VGROUPS 1", "CREATE DATABASE h VGROUPS 1")
	d.run("CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)", "CREATE STREAM s"+daily)
}

// A stream that is created before the old rows return does not know which of them had expired.
func TestRestoreUnderNewStream(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.expireMorning()
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", d.host.HTTP, dir)
	restore := []string{"restore", "-h", d.host.HTTP, "--merge", dir}
	mustRunTnode(t, restore...) // the saved stream knows
	d.setUpAgain()
	code, out := runTnode(t, restore...)
	advice := regexp.MustCompile("(DROP STREAM .*?); (.*);").FindStringSubmatch(out)
	if code == 0 || advice == nil {
		t.Fatalf("got exit code %d and %s, want a refusal", code, out)
	}
	d.run(advice[1]) // the target lacks its results too
	mustRunTnode(t, restore...)
	d.insert(24, 4)
	d.checkTotals("3 4")
}

func TestUndropUnderNewStream(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.expireMorning()
	d.setUpAgain()
	d.run(adviceOf(t, d.c, "UNDROP DATABASE d", "DROP STREAM s"))
	d.run("UNDROP DATABASE h")
	d.run(adviceOf(t, d.c, "UNDROP DATABASE d", "CREATE STREAM .*;"))
	d.insert(24, 4)
	d.checkTotals("3 4")
}

func TestIdleStreamWithoutTarget(t *testing.T) {
	t.Parallel()
	d := newSummarizedDay(t)
	d.run("DROP DATABASE h")
	awaitStreamError(t, d.c, "database h")
	d.run("UNDROP DATABASE h")
	d.checkTotals("3")
	d.run("DROP STABLE h.r", "CREATE STABLE h.r (ts TIMESTAMP, total BIGINT) TAGS (site INT)")
	awaitStreamError(t, d.c, "the target h.r was replaced")
}

// tnode recover says that it changes summaries before the operator confirms the loss of their rows.
func TestRecoverNamesStreams(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
	query(t, c, "CREATE STREAM hourly INTO d.r"+perSecond)
	awaitInSync(t, c)
	awaitIdle(t, c)
	b.StopWith(syscall.SIGKILL)
	query(t, dial(t, a), "INSERT INTO d.a USING d.m TAGS (1) VALUES (NOW - 1h, 1)")
	a.StopWith(syscall.SIGKILL)
	checkTnodeFails(t, "from the rows that are kept: hourly", "recover", "-c", b.Conf)
}
