package hosttest

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A summarizedDay has a stream s that has added the values 1, 2 and 4, from the hours 0, 12 and 23 of a day.
type summarizedDay struct {
	t      *testing.T
	c      *testhost.Cluster
	start  time.Time
	backup string
}

const (
	createSource = "CREATE STABLE d.m (ts TIMESTAMP, v INT, w INT) TAGS (k INT);"
	createBoth   = "CREATE DATABASE d VGROUPS 1; CREATE DATABASE h VGROUPS 1;" + createSource
	createDaily  = "CREATE STREAM s TIMEZONE 'UTC' INTO h.r AS SELECT _wstart, SUM(v) total FROM d.m PARTITION BY tbname INTERVAL(1d);"
)

func newSummarizedDay(t *testing.T) *summarizedDay { return summarizeDay(t, testhost.Start(t)) }

func summarizeDay(t *testing.T, c *testhost.Cluster) *summarizedDay {
	d := &summarizedDay{t: t, c: c, start: time.Now().Truncate(24 * time.Hour).Add(-5 * 24 * time.Hour), backup: filepath.Join(t.TempDir(), "backup")}
	d.run(createBoth + "put 0 1; put 12 2; put 23 4;" + createDaily + "wait")
	return d
}

// expand replaces DAY in text with the start of the day.
func (d *summarizedDay) expand(text string) string {
	return strings.ReplaceAll(text, "DAY", fmt.Sprint(d.start.UnixMilli()))
}

// run runs steps that are separated by semicolons.
func (d *summarizedDay) run(steps string) {
	d.t.Helper()
	for step := range strings.SplitSeq(strings.Trim(d.expand(steps), "; "), ";") {
		words := strings.Fields(step)
		switch words[0] {
		case "put": // an hour and a value
			d.run(fmt.Sprintf("INSERT INTO d.a USING d.m TAGS (1) (ts, v) VALUES (DAY + %sh, %s)", words[1], words[2]))
		case "expire": // the morning
			d.run(fmt.Sprintf("ALTER DATABASE d KEEP %dh", time.Since(d.start)/time.Hour-6))
		case "wait":
			programs.AwaitSeen(d.t, "the stream is ready", func() (bool, string) {
				rows := d.c.Query("SHOW STREAMS")
				own := slices.Index(programs.Column(d.t, rows, "stream_name"), "s")
				return own >= 0 && programs.Column(d.t, rows, "status")[own] == "ready", fmt.Sprint(rows.Data)
			})
		case "backup": // of these databases
			vtest.Must(d.t, backupTool(d.c).Save(d.t.Context(), words[1:], d.backup))
		case "restore":
			selection := backups.Selection{Merge: slices.Contains(words, "--merge")}
			if slices.Contains(words, "ONE_AM") {
				selection.From = d.start.Add(time.Hour)
			}
			vtest.Must(d.t, backupTool(d.c).Restore(d.t.Context(), d.backup, selection))
		case "purge": // all deleted rows
			for _, id := range programs.Column(d.t, d.c.Query(d.expand("SHOW d.DELETES")), "id") {
				d.run("PURGE DELETE FROM d.m ID " + id)
			}
		case "undo": // the last DELETE
			ids := programs.Column(d.t, d.c.Query(d.expand("SHOW d.DELETES")), "id")
			d.run("UNDELETE FROM d.m ID " + ids[len(ids)-1])
		case "advised":
			d.run(adviceOf(d.t, d.c.Client, strings.Join(words[1:], " "), "CREATE STREAM .*;"))
		case "refused":
			adviceOf(d.t, d.c.Client, strings.Join(words[1:], " "), "choose another target")
		default:
			d.c.Exec(step)
		}
	}
}

// TestFewerValuesNeverReplaceMore checks U2 of package node/rollup. Each case ends with an 8 on the third
// day after, which shows that the stream still runs.
func TestFewerValuesNeverReplaceMore(t *testing.T) {
	t.Parallel()
	changed := func(old, text string) string { return strings.Replace(createDaily, old, text, 1) }
	const (
		drop      = "DROP STREAM IF EXISTS s;"
		long      = "ALTER DATABASE d KEEP 100d;"
		again     = long + drop + createDaily
		lose      = "backup d; DROP DATABASE d;"
		reinstall = "DROP DATABASE d; DROP DATABASE h;" + createBoth + createDaily
		newColumn = "ALTER STABLE d.m RENAME COLUMN v gone; ALTER STABLE d.m DROP COLUMN gone; ALTER STABLE d.m ADD COLUMN v INT;"
		newSource = "DROP STABLE d.m;" + createSource
		spike     = "DELETE FROM d.a WHERE ts = DAY + 12h; wait;"
		wholeDay  = "DELETE FROM d.m WHERE ts >= DAY AND ts < DAY + 24h; wait;"
		forSpace  = "DELETE FROM d.m WHERE ts < DAY + 6h;"
		freeDay   = "DELETE FROM d.m WHERE ts < DAY + 24h;"
		purge     = "purge;"
		stall     = "ALTER DATABASE h READONLY 1;"
		resume    = "ALTER DATABASE h READONLY 0; wait;"
		morning   = "DELETE FROM d.m WHERE ts >= DAY - 24h AND ts < DAY + 13h;"
		pipe      = "CREATE PIPE p WITH SOURCE ('source.databases'='d') WITH SINK ('sink.node-urls'='127.0.0.1:1');"
	)
	means := drop + "DROP STABLE h.r;" + newSource + "put 0 1; put 50 51;" + changed("SUM(v)", "ROUND(TWA(v))") + "put 72 8; wait;"
	filtered := drop + changed("d.m", "d.m WHERE v < 50") + "wait;"
	for _, c := range []struct{ name, steps, want string }{
		{"expiry, longer KEEP", "expire;" + again, "7 8"},
		{"late row among expired ones", "expire;" + long + "put 23 16", "7 8"},
		{"restore after expiry", "expire;" + lose + "restore;" + again, "7 8"},
		{"backup without the stream", drop + "expire;" + lose + "restore;" + again, "7 8"},
		{"merge", "expire;" + lose + "CREATE DATABASE d VGROUPS 1; restore --merge;" + again, "7 8"},
		{"partial restore", lose + "restore --from ONE_AM;" + again, "7 8"},
		{"backup older than late rows", "backup d; put 13 16; wait; DROP DATABASE d; restore", "23 8"},
		{"restored NULL, late row", "put 1 NULL; wait;" + lose + "restore; put 12 20", "25 8"},
		{"new super table", newSource + "put 23 4", "7 8"},
		{"new table", "DROP TABLE d.a; put 23 4", "7 8"},
		{"new column", newColumn + "put 23 4", "7 8"},
		{"new column after a DELETE", spike + newColumn + "put 23 4", "5 8"},
		{"late row after a dropped column", drop + changed("total", "total, MAX(w) w") +
			"wait; ALTER STABLE d.m RENAME COLUMN w gone; ALTER STABLE d.m DROP COLUMN gone;" + again + "put 13 16", "23 8"},
		{"merging UNDROP", "expire; DROP DATABASE d; CREATE DATABASE d VGROUPS 1; advised UNDROP DATABASE d", "7 8"},
		{"changed query", drop + changed("SUM(v)", "SUM(CAST(2 * v AS INT))"), "14 16"},
		{"hidden results", "ALTER DATABASE h KEEP 3d;" + drop + newColumn + "put 23 4;" + createDaily + "wait; ALTER DATABASE h KEEP 100d", "7 8"},
		{"restored target", "backup h; put 48 16; wait; DROP DATABASE h; restore", "7 16 8"},
		{"dropped target", "DROP STABLE h.r", "7 8"},
		{"restore under an installation script", "expire; backup d h;" + reinstall + "restore --merge", "7 8"},
		{"UNDROP target, then source", "expire;" + reinstall + "UNDROP DATABASE h; UNDROP DATABASE d", "7 8"},
		{"UNDELETE in the target", drop + newSource + "DELETE FROM h.r;" + createDaily + "UNDELETE FROM h.r; put 23 4", "7 8"},
		{"stream in the trash", drop + newSource + "DROP TABLE h.r_a;" + createDaily + "DROP DATABASE d; UNDROP TABLE h.r_a; UNDROP DATABASE d; put 23 4", "7 8"},
		{"TWA, expired previous value", means + "expire;" + lose + "restore;" + long, "13 31 8"},
		{"TWA, deleted previous value", means + "DELETE FROM d.a WHERE ts = DAY", "30 8"},
		{"other windows or names", drop + "refused " + changed("1d", "1h") + "refused " + changed("UTC", "Asia/Tokyo") +
			"refused " + changed("h.r", "h.r SUBTABLE(tbname)") + changed("1d", "24h"), "7 8"},
		{"correction", "put 12 20", "25 8"},
		{"correction to NULL", "put 12 NULL", "5 8"},
		{"correction under WHERE", filtered + "put 12 99", "5 8"},
		{"no row passes WHERE", filtered + "put 0 99; put 12 99; put 23 99", "8"},
		{"DELETE of a spike", spike, "5 8"},
		{"DELETE of a window", wholeDay, "8"},
		{"DELETE without a stream", drop + "DELETE FROM d.m WHERE ts >= DAY;" + createDaily + "wait;" + purge, "8"},
		{"UNDELETE of a window", wholeDay + "UNDELETE FROM d.m", "7 8"},
		{"DELETE for space", forSpace + again, "7 8"},
		{"late row after a DELETE that allows UNDELETE", "DELETE FROM d.m WHERE ts < DAY + 13h; put 1 16; wait; UNDELETE FROM d.m", "23 8"},
		{"DELETE of everything", "DELETE FROM d.m;" + again, "7 8"},
		{"DELETE for space after that of a spike", spike + forSpace + again, "5 8"},
		{"DELETE for space with a pipe", pipe + "put 48 16; wait;" + forSpace + again, "7 16 8"},

		// A DELETE changes only the summaries that UNDELETE can bring back.
		{"DELETE of freed rows", freeDay + wholeDay + again, "7 8"},
		{"DELETE of freed rows, purged later", freeDay + wholeDay + purge + "wait;" + again, "7 8"},
		{"DELETE of freed rows, with a pipe", pipe + "put 48 16; wait;" + freeDay + wholeDay + purge + again, "7 16 8"},
		{"DELETE of purged rows", freeDay + purge + wholeDay + purge + again, "7 8"},
		{"DELETE of freed rows, purged at once", stall + freeDay + purge + morning + purge + resume, "7 8"},
		{"DELETE of expired rows", "expire;" + long + wholeDay + again, "7 8"},
		{"DELETE of the rest of a window", forSpace + wholeDay + "undo", "7 8"},
		{"DELETE of nothing after a spike and a loss", spike + forSpace + morning + again, "5 8"},
		{"DELETE in a new table", "DROP TABLE d.a; put 23 4;" + wholeDay, "7 8"},
		{"DELETE in an older backup", "backup d; put 24 16; wait; DROP DATABASE d; restore; wait;" +
			"DELETE FROM d.m WHERE ts >= DAY + 24h; wait;" + purge + again, "7 16 8"},
		{"DELETE after a backfill", freeDay + "put 1 1; put 2 2; put 3 16; wait; DELETE FROM d.a WHERE ts = DAY + 3h", "3 8"},
		{"DELETE twice", stall + "DELETE FROM d.m WHERE ts = DAY + 12h;" + morning + resume, "4 8"},
		{"DELETE of a spike, purged at once", stall + "DELETE FROM d.m WHERE ts = DAY + 12h;" + purge + resume, "5 8"},

		// The reference lists these losses.
		{"as many other rows", "expire;" + long + "put 22 16", "22 8"},
		{"UNDROP source, then target", "expire;" + reinstall + "UNDROP DATABASE d; wait; UNDROP DATABASE h", "6 8"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				var config []string
				if !regexp.MustCompile("UNDROP|UNDELETE|undo|h KEEP|" + purge).MatchString(c.steps) {
					config = []string{"dropGrace 0"}
				}
				d := summarizeDay(t, testhost.Start(t, config...))
				d.run(c.steps)
				d.run("put 72 8; wait")
				d.c.AwaitCells(d.expand("SELECT total FROM h.r"), c.want)
			})
		})
	}
}

// A pipe gives a DELETE a start time. That must not make it a correction at the sink, nor after a split.
func TestDeleteForSpaceReachesSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		sink := newSummarizedDay(t)
		source := &summarizedDay{t: t, c: testhost.Start(t), start: sink.start}
		source.run(createBoth + "put 1 16; CREATE PIPE p WITH SOURCE ('source.databases'='d') WITH SINK ('sink.node-urls'='" + sink.c.Hosts[0].HTTP + "', 'sink.merge'='true')")
		sink.c.AwaitCells("SELECT total FROM h.r", "23")
		source.run("DELETE FROM d.m WHERE ts < DAY + 6h")
		sink.c.AwaitCells("SELECT SUM(v) FROM d.m", "6")
		sink.run("ALTER DATABASE d VGROUPS 2")
		programs.Await(t, "a successor has kept the result", func() bool { return !programs.ColumnHasOnly(t, sink.c.Client, "SHOW STREAMS", "kept_results", "0") })
		sink.c.CheckCells("SELECT total FROM h.r", "23")
	})
}

func TestChainFollowsDelete(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		const hours = "CREATE STREAM hours INTO h.hours AS SELECT _wstart, SUM(v) v FROM d.m PARTITION BY tbname INTERVAL(1h)"
		const days = "CREATE STREAM days TIMEZONE 'UTC' INTO h.days AS SELECT _wstart, SUM(v) v FROM h.hours PARTITION BY tbname INTERVAL(1d)"
		d.run(hours)
		adviceOf(t, d.c.Client, strings.Replace(days, "UTC", "Asia/Kolkata", 1), "cross the bounds")
		d.run(days)
		d.c.AwaitCells("SELECT v FROM h.days", "7")
		d.run("DELETE FROM d.m WHERE ts >= DAY + 11h AND ts < DAY + 13h")
		d.c.AwaitCells("SELECT v FROM h.days", "5")
		d.run("DELETE FROM d.m WHERE ts = DAY")
		d.c.AwaitCells("SELECT v FROM h.days", "4")
		d.run("DROP STREAM hours")
		adviceOf(t, d.c.Client, strings.Replace(hours, "1h", "7h", 1), "cross the bounds")
	})
}

// Only values that have no summary raise the alarm, and its advice brings them back.
func TestKeepShortenedTooEarly(t *testing.T) {
	t.Parallel()
	with := func(item string) string { return strings.Replace(createDaily, "total", "total, "+item, 1) }
	for _, c := range []struct{ name, steps, column, want string }{
		{"new target", "DROP STABLE h.r;" + createDaily, "total", "7"},
		{"further function", with("MAX(v) peak"), "peak", "4"},
		{"further field", with("SUM(w) other"), "other", "5"},
		{"further function of all fields", with("MIN(*)"), "v__min", "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				host := testhost.Start(t)
				d := summarizeDay(t, host)
				d.run("INSERT INTO d.a VALUES (DAY, 1, 5); ALTER STABLE d.m ADD COLUMN unused INT; wait")
				d.run("DROP STREAM s; expire;" + with("SUM(unused) nothing") + "wait")
				d.run("DROP STREAM s;" + c.steps)
				reason := awaitStreamError(t, d.c.Client, "a shorter KEEP hid rows")
				if found := host.Services(0).Rollups.Findings(); len(found) != 1 || found[0].Code != alarm.RollupFailing {
					t.Errorf("got the findings %v, want ROLLUP_FAILING", found)
				}
				d.run(regexp.MustCompile("ALTER DATABASE [^,]*").FindString(reason) + "; wait")
				d.c.CheckCells("SELECT "+c.column+" FROM h.r", c.want)
			})
		})
	}
}

// The first KEEP freezes the day but hides no row, so a new stream cannot finish its mark. The results must
// still decide whether the second KEEP comes too early.
func TestKeepShortenedTwice(t *testing.T) {
	t.Parallel()
	for name, isSummarized := range map[string]bool{"same target": true, "new target": false} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				d := &summarizedDay{t: t, c: testhost.Start(t), start: time.Now().Truncate(24 * time.Hour).Add(-5 * 24 * time.Hour)}
				d.run(createBoth + "put 12 2;" + createDaily + "wait; expire; DROP STREAM s")
				if !isSummarized {
					d.run("DROP STABLE h.r")
				}
				d.run(createDaily + "wait; ALTER DATABASE d KEEP 4d; put 72 8")

				if !isSummarized {
					awaitStreamError(t, d.c.Client, "a shorter KEEP hid rows")
					return
				}
				d.c.AwaitCells("SELECT SUM(total) FROM h.r", "10")
				d.run("put 73 16; wait") // the round after the one that has looked for hidden rows
			})
		})
	}
}

// A result for the same window, of another table or of fewer rows, must not hide the loss.
func TestRemovalOfUnsummarizedRows(t *testing.T) {
	t.Parallel()
	const (
		stall  = "ALTER DATABASE h READONLY 1;"
		resume = "; ALTER DATABASE h READONLY 0"
	)
	for name, steps := range map[string]string{
		"KEEP, late row":      stall + "put 1 8; expire" + resume,
		"KEEP, other table":   stall + "INSERT INTO d.b USING d.m TAGS (2) VALUES (DAY, 8, 0); expire" + resume,
		"DELETE, late row":    stall + "put 1 8; DELETE FROM d.m WHERE ts < DAY + 6h" + resume,
		"DELETE, new stream":  "DROP STREAM s; put 1 8;" + createDaily + stall + "put 1 8; DELETE FROM d.a WHERE ts < DAY + 6h" + resume,
		"DELETE, open window": "put 1 8; wait; INSERT INTO d.a (ts, v) VALUES (NOW, 0); DELETE FROM d.a WHERE ts < NOW + 1m",
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				d := newSummarizedDay(t)
				d.run(steps)
				reason := awaitStreamError(t, d.c.Client, "before the stream had summarized")
				d.run(regexp.MustCompile("(ALTER DATABASE|UNDELETE) [^,]*").FindString(reason) + "; wait")
				d.c.CheckCells("SELECT SUM(total) FROM h.r", "15")
			})
		})
	}
}

// The creator of a database may read it, and would receive the rows of the source.
func TestTargetCannotBeTakenOver(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("CREATE USER eve PASS 'something' CREATEDB 1")
		eve := d.c.As("eve", "something")
		for _, drop := range []string{"DROP DATABASE h", "DROP DATABASE d"} {
			d.run(drop)
			adviceOf(t, eve, "CREATE DATABASE h", "a stream of another account")
		}
	})
}

func TestStreamOutlivesAdministrator(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("DROP STREAM s; CREATE USER anna PASS 'something' SUPER 1")
		programs.Query(t, d.c.As("anna", "something"), createDaily)
		d.run("DROP USER anna; put 24 8")
		d.c.AwaitCells("SELECT total FROM h.r", "7 8")
	})
}

func TestStreamErrorHidesTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("DROP STREAM s; CREATE USER eve PASS 'something'; GRANT READ ON d.* TO eve; GRANT ALL ON h.* TO eve")
		eve := d.c.As("eve", "something")
		programs.Query(t, eve, "CREATE STREAM s INTO h.* AS SELECT _wstart, AVG(*) FROM d.* PARTITION BY tbname INTERVAL(1d)")
		d.run("REVOKE READ ON d.* FROM eve; put 1 1")
		awaitStreamError(t, d.c.Client, "d.m")
		awaitStreamError(t, eve, "may no longer read d.*")
	})
}

// The DELETE empties the second day. The first day has only its summary, whose last value is then held.
func TestHeldValueSurvivesDeleteOfFreedRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("put 24 16; put 48 32; CREATE STREAM held TIMEZONE 'UTC' INTO h.held AS " +
			"SELECT _wstart, HELD_AVG(*, 3d) FROM d.m PARTITION BY tbname INTERVAL(1d)")
		const means = "SELECT ROUND(v) FROM h.held LIMIT 4"
		d.c.AwaitCells(means, "2 16 32 32")
		d.run("DELETE FROM d.m WHERE ts < DAY + 24h; DELETE FROM d.m WHERE ts >= DAY - 24h AND ts < DAY + 72h")
		d.c.AwaitCells(means, "2 4 4 4")
		d.run("undo")
		d.c.AwaitCells(means, "2 16 32 32")
	})
}
