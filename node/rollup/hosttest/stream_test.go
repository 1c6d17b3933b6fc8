package hosttest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// test/model checks the results of streams. These tests cover refusals, rights, failures and idleness.

const perSecond = " AS SELECT _wstart, SUM(v) AS total FROM d.m PARTITION BY tbname INTERVAL(1s)"

// TestMain runs more tests at a time than there are cores, because they mostly wait for jobs to rest.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "10"); err != nil {
		panic(err)
	}
	m.Run()
}

func startWithSource(t *testing.T) *testhost.Cluster {
	c := testhost.Start(t)
	c.Exec("CREATE DATABASE d VGROUPS 1", "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)", "INSERT INTO d.a USING d.m TAGS (1) VALUES (NOW - 1h, 1)")
	return c
}

func awaitTotal(c *testhost.Cluster, target string, want int) {
	c.T.Helper()
	c.AwaitCells("SELECT SUM(total) FROM "+target, fmt.Sprint(want))
}

// awaitReady waits until all streams are ready.
func awaitReady(c *testhost.Cluster) {
	c.T.Helper()
	programs.Await(c.T, "the streams are ready", func() bool { return programs.ColumnHasOnly(c.T, c.Client, "SHOW STREAMS", "status", "ready") })
}

// awaitStreamError waits until the first stream fails with an error that contains words, and returns that error.
func awaitStreamError(t *testing.T, c *client.Client, words string) (reason string) {
	t.Helper()
	programs.AwaitSeen(t, "the stream fails: "+words, func() (bool, string) {
		rows := programs.Query(t, c, "SHOW STREAMS")
		reason = programs.Column(t, rows, "error")[0]
		return strings.Contains(reason, words), fmt.Sprint(rows.Data)
	})
	return reason
}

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

// backupTool returns the tool of tnode backup and tnode restore. It discards its progress.
func backupTool(c *testhost.Cluster) *backups.Tool {
	out, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { out.Close() })
	return backups.New(c.Client, out)
}

func TestStreamRefusals(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE DATABASE fine PRECISION 'ns' VGROUPS 1")
		c.Exec("CREATE STREAM s INTO d.r" + perSecond)
		c.Exec("CREATE STREAM IF NOT EXISTS s INTO d.r" + perSecond)
		const valid = "CREATE STREAM x INTO d.x" + perSecond
		for _, x := range [][3]string{
			{"STREAM x", "STREAM s", "already exists"},
			{" INTO", " IGNORE EXPIRED 1 INTO", "always count"},
			{" INTO", " TRIGGER AT_ONCE INTO", "MAX_DELAY"},
			{" INTO", " TIMEZONE 'Mars' INTO", "time zone"},
			{"d.x", "d.x SUBTABLE('one')", "name of its own"},
			{"d.x", "d.r", "another stream"},
			{"d.x", "d.m", "its own results"},
			{"d.x AS SELECT _wstart, SUM(v) AS total FROM d.m", "d.m AS SELECT _wstart, SUM(total) FROM d.r", "its own results"},
			{"d.x", "fine.x", "creates with PRECISION 'ms'"},
			{"d.x AS SELECT _wstart, SUM(v) AS total FROM d.m PARTITION BY tbname INTERVAL(1s)", "fresh.x AS SELECT _wstart, SUM(v) FROM d.m PARTITION BY tbname INTERVAL(9y)", "KEEP"},
			{"d.m", "d.a", "not a super table"},
			{"d.m", "d.m WHERE site = 1", "the tag site"},
			{"d.m", "d.m WHERE ts > NOW - 1h", "NOW"},
			{"d.x", "d.*", "only one side"},
			{"SUM(v)", "AVG(*)", "without AS"},
			{"SUM(v)", "24 * HELD_AVG(v)", "by itself"},
			{"SUM(v)", "HELD_AVG(*), AVG(*), SUM(v)", "choose one"},
			{"SUM(v)", "HELD_AVG(*, 1n), SUM(v)", "fixed length"},
			{"SUM(v)", "HELD_AVG(v)", "needs a limit"},
			{"SUM(v) AS total FROM d.m", "HELD_AVG(v, 1h) FROM d.m WHERE ts > 0 AND v > 0", "condition on the column v"},
			{"SUM(v) AS total FROM d.m", "HELD_AVG(v, 1h) FROM d.m WHERE site = 1", "the tag site"},
			{"SUM(v)", "PREV_HELD(v, 1h)", "with MIN and MAX"},
			{"SUM(v)", "HELD_MAX(v, 1h)", "HELD_MAX"},
			{"SUM(v)", "HELD_AVG(HELD(v, 1d), 1h)", "HELD"},
			{"SUM(v)", "HELD_AVG(NULLIF(v, 0), 1h)", "two means"},
			{"SUM(v)", "HELD_TOTAL(CASE WHEN v > 5 THEN v END, 1h)", "Write 0"},
			{"SUM(v)", "HELD_MAX(*, 1h), SUM(v)", "HELD_MAX"},
			{"SUM(v)", "SUM(INCREASE(v))", "INCREASE"},
			{"SUM(v)", "HELD_AVG(IF(ts > 0, v, 0), 1h)", "several columns"},
			{"SUM(v)", "TOP(v, 2)", "one row"},
			{"SUM(v)", "SUM(nothing)", "nothing"},
			{"SUM(v)", "TWA(v) x, MAX(v) x_prev_ts, SUM(v)", "x_prev_ts"},
			{"_wstart, ", "", "_wstart first"},
			{"tbname", "site", "PARTITION BY tbname"},
			{"INTERVAL(1s)", "SESSION(ts, 1s)", "INTERVAL"},
			{"(1s)", "(2s) SLIDING(1s)", "SLIDING"},
			{"(1s)", "(1s) FILL(PREV)", "FILL"},
			{"(1s)", "(1s) HAVING SUM(v) > 1", "HAVING"},
			{"(1s)", "(9y)", "KEEP"},
		} {
			statement := strings.Replace(valid, x[0], x[1], 1)
			if _, err := c.Client.Exec(t.Context(), statement); err == nil || !strings.Contains(err.Error(), x[2]) {
				t.Errorf("%s: got %v, want an error with %q", statement, err, x[2])
			}
		}
		if slices.Contains(c.Column("SHOW DATABASES", "name"), "fresh") {
			t.Error("a refused statement has created its target database")
		}
		if got := c.Column("SHOW d.STABLES", "stable_name"); !slices.Equal(got, []string{"m", "r"}) {
			t.Errorf("the refused statements have left the super tables %v", got)
		}
	})
}

// Database browsers read the streams from information_schema. An account sees the same ones as in SHOW STREAMS.
func TestStreamsInInformationSchema(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE STREAM s INTO h.r"+perSecond, "CREATE USER visitor PASS 'something'")

		const list = "SELECT stream_name FROM information_schema.ins_streams WHERE source_db = 'd' AND target_db = 'h'"
		c.CheckCells(list, "s")
		if rows := programs.Query(t, c.As("visitor", "something"), list); len(rows.Data) != 0 {
			t.Errorf("an account without grants sees %v", rows.Data)
		}
	})
}

// A stream follows live rows, also through a second stream, and then writes no log entry.
func TestIdleStream(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE STREAM s INTO d.r SUBTABLE(CONCAT('r_', tbname))" + perSecond)
		c.Exec("CREATE STREAM chained TRIGGER MAX_DELAY 1s INTO d.y AS SELECT _wstart, SUM(total) total FROM d.r PARTITION BY tbname INTERVAL(1y)")
		c.Exec("INSERT INTO d.a VALUES (NOW, 2) (NOW + 2s, 4) (NOW + 30m, 8)")
		awaitTotal(c, "d.r_a", 7)
		awaitTotal(c, "d.y", 7)
		var last []string
		changed := time.Now()
		programs.Await(t, "three windows close without a pass", func() bool {
			if now := c.Column("SHOW STREAMS", "last_pass"); !slices.Equal(now, last) {
				last, changed = now, time.Now()
			}
			return time.Since(changed) > 3*time.Second
		})
	})
}

// The series of a collector gain tags, and reach a sink through a pipe.
func TestStreamOfPipedSeries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source := startWithSource(t)
		sink := testhost.Start(t)
		source.Exec("CREATE PIPE p WITH SINK ('sink.node-urls'='" + sink.Hosts[0].HTTP + "')")
		programs.Await(t, "the pipe delivers", func() bool {
			rows, err := sink.Client.Query(t.Context(), "SELECT * FROM d.m")
			return err == nil && len(rows.Data) == 1
		})
		if _, err := sink.Client.Exec(t.Context(), "CREATE STREAM s INTO d.r"+perSecond); err == nil || !strings.Contains(err.Error(), "REPLICATE 0") {
			t.Errorf("a target that a pipe writes: got %v", err)
		}
		sink.Exec("CREATE DATABASE h VGROUPS 1 REPLICATE 0")
		sink.Exec("CREATE STREAM s INTO h.r" + perSecond)
		awaitTotal(sink, "h.r", 1)
		source.Exec("ALTER STABLE d.m ADD TAG pod VARCHAR(8)")
		source.Exec("INSERT INTO d.b USING d.m TAGS (2, 'new') VALUES (NOW - 1m, 2)")
		awaitTotal(sink, "h.r", 3)
		source.Exec("ALTER TABLE d.a SET TAG pod = 'new'")
		awaitTotal(sink, "h.r WHERE pod = 'new'", 3)
	})
}

// A tag, column or super table that returns without its values damages no summary. The changes come from
// a pipe, so the stream's cluster runs no ALTER.
func TestStreamOfReplacedSource(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source := startWithSource(t)
		sink := testhost.Start(t)
		source.Exec("ALTER STABLE d.m ADD COLUMN w INT", "ALTER STABLE d.m ADD TAG pod INT", "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.Hosts[0].HTTP+"')")
		awaitSource := func(where string) {
			programs.Await(t, "the pipe delivers "+where, func() bool {
				rows, err := sink.Client.Query(t.Context(), "SELECT * FROM d.m WHERE "+where)
				return err == nil && len(rows.Data) == 1
			})
		}
		awaitSource("v = 1")
		sink.Exec("CREATE DATABASE h VGROUPS 1 REPLICATE 0")
		sink.Exec("CREATE STREAM s INTO h.r" + perSecond)
		awaitTotal(sink, "h.r", 1)

		source.Exec("ALTER STABLE d.m DROP TAG site", "ALTER STABLE d.m ADD TAG site INT", "ALTER TABLE d.a SET TAG pod = 5")
		awaitTotal(sink, "h.r WHERE pod = 5", 1)
		sink.CheckCells("SELECT site FROM h.r", "1")

		source.Exec("ALTER STABLE d.m DROP COLUMN v", "ALTER STABLE d.m ADD COLUMN v INT", "INSERT INTO d.a (ts, v) VALUES (NOW - 1m, 2)")
		awaitSource("v = 2")
		awaitTotal(sink, "h.r", 3)

		source.Exec("DROP STABLE d.m", "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)", "INSERT INTO d.a USING d.m TAGS (1) VALUES (NOW, 8)")
		awaitTotal(sink, "h.r", 11)
	})
}

// A restore that does not bring back a stream fails, and says so.
func TestStreamIsNotLostByRestore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE DATABASE h VGROUPS 1")
		c.Exec("CREATE STREAM s INTO h.r" + perSecond)
		dir := filepath.Join(t.TempDir(), "backup")
		vtest.Must(t, backupTool(c).Save(t.Context(), []string{"d"}, dir))
		restore := func() error { return backupTool(c).Restore(t.Context(), dir, backups.Selection{Merge: true}) }
		vtest.Must(t, restore()) // the stream exists
		c.Exec("DROP STREAM s")
		c.Exec("DROP DATABASE h")
		if err := restore(); !strings.Contains(fmt.Sprint(err), "stream s was not restored") {
			t.Errorf("got %v, want that the stream is reported", err)
		}
		c.Exec("CREATE DATABASE h VGROUPS 1", "CREATE STREAM s INTO d.other"+perSecond)
		if err := restore(); !strings.Contains(fmt.Sprint(err), "Stream already exists") {
			t.Errorf("got %v, want that the stream is reported", err)
		}
	})
}

// UNDROP DATABASE brings back a stream, or says why it cannot.
func TestStreamIsNotLostByUndrop(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE DATABASE h VGROUPS 1")
		c.Exec("CREATE STABLE h.m (ts TIMESTAMP, v INT) TAGS (site INT)")
		c.Exec("CREATE STREAM s INTO h.r" + perSecond)
		c.Exec("DROP DATABASE d")
		for name, target := range map[string]string{"s": "h.other", "other": "h.r"} {
			c.Exec("CREATE STREAM " + name + " INTO " + target + strings.Replace(perSecond, "d.m", "h.m", 1))
			testhost.CheckRejected(t, c.Client, "UNDROP DATABASE d", int(errcode.Invalid), "stream s of database d cannot be restored")
			c.Exec("DROP STREAM " + name)
		}
		c.Exec("UNDROP DATABASE d")
		c.Exec("INSERT INTO d.a VALUES (NOW - 2h, 2)")
		awaitTotal(c, "h.r", 3)

		c.Exec("DROP DATABASE d")
		c.Exec("CREATE DATABASE d VGROUPS 1")
		c.Exec(adviceOf(t, c.Client, "UNDROP DATABASE d", "CREATE STREAM .*;"))
		c.Exec("UNDROP DATABASE d")
		c.Exec("INSERT INTO d.a VALUES (NOW - 3h, 4)")
		awaitTotal(c, "h.r", 7)
	})
}

// A mean that was interpolated from an expired value survives the next pass over its window.
func TestStreamAfterExpiredValue(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		start := time.Now().Truncate(time.Hour).Add(-40 * time.Hour).UnixMilli()
		insert := func(table string, ts int64, v int) {
			c.Exec(fmt.Sprintf("INSERT INTO d.%s USING d.m TAGS (1) VALUES (%d, %d)", table, ts, v))
		}
		const halfHour = 30 * 60 * 1000
		insert("gap", start-39*halfHour, 0)
		insert("gap", start+halfHour, 400)
		insert("young", start, 10)
		c.Exec("CREATE DATABASE h VGROUPS 1")
		c.Exec("CREATE STREAM s INTO h.r AS SELECT _wstart, ROUND(TWA(v)) total FROM d.m PARTITION BY tbname INTERVAL(1h)")
		awaitTotal(c, "h.r_gap", 5+395)
		c.Exec("ALTER DATABASE d KEEP 2d")
		insert("young", start+halfHour, 30)
		awaitTotal(c, "h.r_young", 20)
		c.CheckCells("SELECT total FROM h.r_gap", "5 395")
	})
}

// That also holds if the expired value has no result of its own. The other columns still follow late rows.
func TestStreamAfterExpiredValueWithoutResult(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		start := time.Now().Truncate(time.Hour).Add(-40 * time.Hour).UnixMilli()
		c.Exec("ALTER STABLE d.m ADD COLUMN w INT")
		c.Exec(fmt.Sprintf("INSERT INTO d.gap USING d.m TAGS (1) VALUES (%d - 1170m, 0, NULL) (%[1]d + 30m, 400, 10)", start))
		c.Exec("CREATE DATABASE h VGROUPS 1 KEEP 2d")
		c.Exec("CREATE STREAM s INTO h.r AS SELECT _wstart, COUNT(*) total, ROUND(TWA(v)) v, ROUND(TWA(w)) w FROM d.m PARTITION BY tbname INTERVAL(1h)")
		awaitTotal(c, "h.r_gap", 1)
		c.CheckCells("SELECT v, w FROM h.r_gap", "395 10")
		c.Exec("ALTER DATABASE d KEEP 2d")
		c.Exec(fmt.Sprintf("INSERT INTO d.gap VALUES (%d + 40m, NULL, 30)", start))
		awaitTotal(c, "h.r_gap", 2)
		c.CheckCells("SELECT v, w FROM h.r_gap", "395 20")

		c.Exec(fmt.Sprintf("INSERT INTO d.gap VALUES (%d - 90m, 0, NULL)", start)) // the new previous value
		c.AwaitCells(fmt.Sprintf("SELECT v FROM h.r_gap WHERE ts = %d", start), "350")
	})
}

// After KEEP is lengthened, a late row among the expired ones changes a later mean only if it is the previous value.
func TestStreamAfterRowAmongExpiredOnes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "dropGrace 0")
		c.Exec("CREATE DATABASE d VGROUPS 1")
		c.Exec("CREATE DATABASE h VGROUPS 1")
		c.Exec("CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
		start := time.Now().Truncate(time.Hour).Add(-40 * time.Hour)
		insert := func(table string, halfHours time.Duration, v int) {
			ts := start.Add(halfHours * time.Hour / 2).UnixMilli()
			c.Exec(fmt.Sprintf("INSERT INTO d.%s USING d.m TAGS (1) VALUES (%d, %d)", table, ts, v))
		}
		insert("gap", -39, 0)
		insert("gap", 1, 400)
		insert("young", 1, 400)
		c.Exec("CREATE STREAM s INTO h.r AS SELECT _wstart, ROUND(TWA(v)) total FROM d.m PARTITION BY tbname INTERVAL(1h)")
		awaitTotal(c, "h.r", 5+395+400)
		c.Exec("ALTER DATABASE d KEEP 2d")
		c.AwaitCells("SELECT COUNT(*) FROM d.m", "2")
		c.Exec("ALTER DATABASE d KEEP 100d")
		awaitReady(c)

		insert("gap", -59, 400)
		insert("gap", 1, 400)
		awaitReady(c)
		c.CheckCells("SELECT total FROM h.r_gap", "400 5 395")
		insert("young", -39, 0)
		awaitTotal(c, "h.r_young", 5+395)
	})
}

// Windows that are too old for the target wait for a longer KEEP, or for a corrected clock. Meanwhile their
// late rows count as previous values.
func TestStreamWaitsForKeepOfTarget(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		start := time.Now().Truncate(time.Hour).Add(-40 * time.Hour).UnixMilli()
		c.Exec(fmt.Sprintf("INSERT INTO d.gap USING d.m TAGS (1) VALUES (%d - 1170m, 400) (%[1]d + 30m, 400)", start))
		c.Exec("CREATE DATABASE h VGROUPS 1 KEEP 2d")
		c.Exec("CREATE STREAM s INTO h.r AS SELECT _wstart, ROUND(TWA(v)) total FROM d.m PARTITION BY tbname INTERVAL(1h)")
		awaitTotal(c, "h.r_gap", 400)
		c.Exec(fmt.Sprintf("INSERT INTO d.gap VALUES (%d - 1170m, 0)", start))
		awaitTotal(c, "h.r_gap", 395)
		awaitReady(c)

		c.RestartHosts()
		c.AwaitHealthy()
		c.Exec("ALTER DATABASE h KEEP 100d")
		awaitTotal(c, "h.r_gap", 5+395)
	})
}

// A result that the target's KEEP hides gains a next value.
func TestStreamInterpolatesIntoHiddenWindow(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		start := time.Now().Truncate(time.Hour).Add(-40 * time.Hour).UnixMilli()
		c.Exec("CREATE DATABASE h VGROUPS 1")
		c.Exec(fmt.Sprintf("INSERT INTO d.gap USING d.m TAGS (1) VALUES (%d - 1170m, 0)", start))
		c.Exec("CREATE STREAM s INTO h.r AS SELECT _wstart, ROUND(TWA(v)) total FROM d.m PARTITION BY tbname INTERVAL(1h)")
		awaitReady(c)
		c.Exec("ALTER DATABASE h KEEP 2d")
		c.Exec(fmt.Sprintf("INSERT INTO d.gap VALUES (%d + 30m, 400)", start))
		awaitTotal(c, "h.r_gap", 395)
		awaitReady(c)
		c.Exec("ALTER DATABASE h KEEP 100d")
		awaitTotal(c, "h.r_gap", 5+395)
	})
}

// Streams that wait for an unavailable target do not block another one.
func TestStreamBesideUnavailableTarget(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t, "maxRetryWaitTime 600000")
		c.Client = programs.Dial(t, c.Hosts[0])
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1")
		c.AwaitHealthy()
		c.Exec("CREATE DATABASE h REPLICA 1 VGROUPS 2")
		c.Exec("CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
		for i := range 8 {
			c.Exec(fmt.Sprintf("CREATE STREAM s%d INTO h.r%[1]d", i) + perSecond)
		}
		c.Exec("CREATE STREAM s INTO d.r" + perSecond)
		c.Hosts[1].Stop()
		for i := 1; i <= 2; i++ {
			c.Exec(fmt.Sprintf("INSERT INTO d.a USING d.m TAGS (1) VALUES (NOW - %dh, 1)", i))
			awaitTotal(c, "d.r", i)
		}
	})
}
