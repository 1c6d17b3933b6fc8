package hosttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// awaitStream waits until the only stream has these values in the named columns of SHOW STREAMS.
func awaitStream(c *testhost.Cluster, columns, want string) {
	c.T.Helper()
	programs.AwaitSeen(c.T, columns+" are "+want, func() (bool, string) {
		var cells []string
		rows := c.Query("SHOW STREAMS")
		for name := range strings.FieldsSeq(columns) {
			cells = append(cells, programs.Column(c.T, rows, name)...)
		}
		return strings.Join(cells, " ") == want, fmt.Sprint(rows.Data)
	})
}

func TestShowStreamsAddsUpVgroups(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE h REPLICA 2 VGROUPS 1")
		c.AwaitHealthy()
		c.Exec("CREATE DATABASE d REPLICA 1 VGROUPS 2", "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
		for i := range 6 {
			c.Exec(fmt.Sprintf("INSERT INTO d.t%d USING d.m TAGS (1) VALUES (NOW - 1h, 1)", i))
		}
		c.Exec("CREATE STREAM s INTO h.r" + perSecond)
		for _, h := range c.Hosts {
			c.Client = programs.Dial(t, h)
			awaitStream(c, "status lag_seconds pending_windows rows_written kept_results", "ready 0 0 6 0")
			if c.Column("SHOW STREAMS", "last_pass")[0] == "" {
				t.Error("the time of the last pass is missing")
			}
		}
		c.Client = programs.Dial(t, c.Hosts[0])
		c.Hosts[1].Stop()
		awaitStream(c, "status pending_windows", "waiting ")
	})
}

func TestFailingStreamShowsItsBacklog(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("ALTER DATABASE h READONLY 1; put 1 8; put 25 8")
		awaitStream(d.c, "status pending_windows", "failing 2")
		lag, _ := time.ParseDuration(d.c.Column("SHOW STREAMS", "lag_seconds")[0] + "s") // zero fails below
		if want := time.Since(d.start) - 24*time.Hour; lag > want || lag < want-time.Hour {
			t.Errorf("the lag is %v, want %v", lag, want)
		}
		d.c.Hosts[0].AwaitLog("stream failed; retrying")
	})
}

func TestAccountsSeeAndDropStreams(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE DATABASE h VGROUPS 1")
		accounts := map[string]*client.Client{}
		for user, grants := range map[string][]string{"joe": {"ALL ON d.*", "ALL ON h.*"}, "both": {"READ ON *.*"}, "raw": {"READ ON d.*"}, "sums": {"READ ON h.*"}} {
			c.Exec("CREATE USER " + user + " PASS 'something'")
			for _, grant := range grants {
				c.Exec("GRANT " + grant + " TO " + user)
			}
			accounts[user] = c.As(user, "something")
		}
		c.Exec("CREATE STREAM s OWNER joe INTO h.r" + perSecond)
		for user, isHidden := range map[string]bool{"both": false, "raw": true} {
			got := programs.Query(t, accounts[user], "SHOW SUMMARIES FROM d.m").Data
			if len(got) != 1 || slices.ContainsFunc(got[0], func(cell any) bool { return (cell == nil) != isHidden }) {
				t.Errorf("%s sees the summaries %v", user, got)
			}
		}
		c.Exec("REVOKE ALL ON h.* FROM joe")
		for user, want := range map[string]int{"joe": 1, "both": 1, "raw": 0, "sums": 0} {
			if got := programs.Query(t, accounts[user], "SHOW STREAMS").Data; len(got) != want {
				t.Errorf("%s sees the streams %v", user, got)
			}
		}
		testhost.CheckRejected(t, accounts["both"], "DROP STREAM s", int(errcode.Denied), "")
		testhost.CheckRejected(t, accounts["raw"], "DROP STREAM s", int(errcode.NoStream), "")
		programs.Query(t, accounts["joe"], "DROP STREAM s")
		testhost.CheckRejected(t, c.Client, "DROP STREAM s", int(errcode.NoStream), "")
		c.Exec("DROP STREAM IF EXISTS s")
	})
}

// SHOW SUMMARIES lists only the plain functions of one field, over all rows of the super table.
func TestShowSummaries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("ALTER STABLE d.m ADD COLUMN up BOOL", "CREATE STABLE d.other (ts TIMESTAMP, v INT) TAGS (site INT)",
			"CREATE STREAM s INTO d.r SUBTABLE(CONCAT('a_', tbname, '_z')) AS SELECT _wstart, SUM(v) total, COUNT(*) n, MAX(ABS(v)) peak, "+
				"PERCENTILE(v, 50) median, MAX(v) + 1 above, AVG(*) FROM d.m PARTITION BY tbname INTERVAL(1m)",
			"CREATE STREAM filtered INTO d.f"+strings.Replace(perSecond, "d.m", "d.m WHERE v > 0", 1))
		const rest = " 60 a_ _z s"
		c.CheckCells("SHOW SUMMARIES FROM d.m", "v sum d r total"+rest+" v avg d r v"+rest+" up avg d r up__avg"+rest)
		c.CheckCells("SHOW SUMMARIES FROM d.other", "")
		c.CheckCells("SHOW SUMMARIES FROM d.a", "")
	})
}

// A vgroup stops marking for a stream that was dropped, and for a super table that has left db.*.
func TestVgroupForgetsDroppedStreams(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE DATABASE h VGROUPS 1", "CREATE STABLE d.n (ts TIMESTAMP, v INT) TAGS (site INT)", "CREATE TABLE d.b USING d.n TAGS (1)",
			"CREATE STREAM s INTO h.* AS SELECT _wstart, SUM(*) FROM d.* PARTITION BY tbname INTERVAL(1h)")
		v, _ := c.Services(0).Cluster.Vnode(2)
		awaitMarked := func(want ...string) {
			programs.Await(t, fmt.Sprint("the vgroup marks ", want), func() bool {
				view, release, err := v.View()
				vtest.Must(t, err)
				defer release()
				var got []string
				for _, r := range view.Rollups() {
					got = append(got, r.Stable)
				}
				slices.Sort(got)
				return slices.Equal(got, want)
			})
		}
		awaitMarked("m", "n")
		c.Exec("CREATE STREAM x INTO h.n"+perSecond, "INSERT INTO d.b VALUES (NOW - 2h, 1)")
		awaitStreamError(t, c.Client, "another stream writes into h.n")
		c.Exec("DROP STREAM x")
		c.Exec("DROP STABLE d.n")
		awaitMarked("m")
		c.Exec("DROP STREAM s")
		awaitMarked()
	})
}

func TestStreamChecksExistingTarget(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		named := func(subtable string) string {
			return strings.Replace(createDaily, "h.r", "h.x SUBTABLE(CONCAT("+subtable+"))", 1)
		}
		d.run("DROP STREAM s; CREATE TABLE h.plain (ts TIMESTAMP, total BIGINT);" + named("'a_', tbname, '_z'") + "wait; DROP STREAM s")
		adviceOf(t, d.c.Client, strings.Replace(createDaily, "h.r", "h.plain", 1), "not a super table")
		d.run("refused " + named("'b_', tbname, '_z'") + "refused " + named("'a_', tbname, '_y'") + named("'a_', tbname, '_z'"))
		d.run("DROP STREAM s; DROP TABLE d.a;" + createDaily) // h.r_a has no source table now
	})
}

// The windows that another cluster has summarized must nest too.
func TestStreamChecksDeliveredWindows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source, sink := newSummarizedDay(t), testhost.Start(t)
		source.run("CREATE PIPE p WITH SOURCE ('source.databases'='h') WITH SINK ('sink.node-urls'='" + sink.Hosts[0].HTTP + "')")
		sink.AwaitCells("SELECT total FROM h.r", "7")
		const again = "CREATE STREAM s TIMEZONE 'UTC' INTO y.r AS SELECT _wstart, SUM(total) total FROM h.r PARTITION BY tbname INTERVAL(1d)"
		sink.Exec("CREATE DATABASE y VGROUPS 1 REPLICATE 0")
		adviceOf(t, sink.Client, strings.Replace(again, "UTC", "Asia/Tokyo", 1), "cross the bounds")
		sink.Exec(again)
		awaitTotal(sink, "y.r", 7)
	})
}

// After each change, the target equals the result of its query (U1). The windows have gaps, and take several passes.
func TestTargetEqualsQuery(t *testing.T) {
	t.Parallel()
	for _, item := range []string{"SUM(v)", "ROUND(TWA(v))"} {
		t.Run(item, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				d := newSummarizedDay(t)
				d.run("DROP STREAM s; ALTER CLUSTER SET maxFutureTime '30d'")
				for i, hour := range []int{1, 2, 3, 4, 5, 6, 30, 31, 70, 71, 72} {
					d.run(fmt.Sprintf("INSERT INTO d.t%d USING d.m TAGS (%[1]d) (ts, v) VALUES (DAY + %dh, %d) (DAY + %[2]dh + 30m, 9)", i%2, hour, 100*i))
				}
				query := "SELECT _wstart, " + item + " total FROM d.m PARTITION BY tbname INTERVAL(1h)"
				d.run("CREATE STREAM s INTO h.x AS " + query)
				for _, change := range []string{
					"put 200 1", // in the future
					"put 13 500; INSERT INTO d.t0 (ts, v) VALUES (DAY + 20h, 7000)",
					"DELETE FROM d.t0 WHERE ts >= DAY + 1h AND ts < DAY + 4h; DELETE FROM d.t0 WHERE ts >= DAY + 20h AND ts < DAY + 21h",
				} {
					d.run(change + "; wait")
					want := d.c.Query("SELECT * FROM (" + query + ") WHERE _wstart < NOW ORDER BY 1, 2").Data
					if got := d.c.Query("SELECT ts, total FROM h.x ORDER BY 1, 2").Data; fmt.Sprint(got) != fmt.Sprint(want) {
						t.Errorf("after %s:\ngot  %v\nwant %v", change, got, want)
					}
				}
				awaitStream(d.c, "kept_results", "0")
			})
		})
	}
}

// The target follows a column that becomes DOUBLE, and stores NULL for a result that overflows.
func TestStreamFollowsConvertedColumn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("ALTER STABLE d.m MODIFY COLUMN v DOUBLE; put 1 0.5; put 24 1.7e308; put 25 1.7e308")
		d.c.AwaitCells("SELECT total, _n FROM h.r", "7.5 4 NULL 2")
	})
}

// A table that replaces a dropped one brings its own tags.
func TestStreamCopiesTagsOfNewTable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := newSummarizedDay(t)
		d.run("DROP TABLE d.a; INSERT INTO d.a USING d.m TAGS (2) (ts, v) VALUES (DAY + 24h, 8)")
		d.c.AwaitCells("SELECT k, total FROM h.r", "2 7 2 8")
	})
}

func TestMaxDelayWritesOpenWindow(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("CREATE STREAM s TRIGGER MAX_DELAY 1s INTO d.r" + strings.Replace(perSecond, "1s", "100d", 1))
		awaitTotal(c, "d.r", 1)
		c.Exec("INSERT INTO d.a VALUES (NOW, 2)")
		awaitTotal(c, "d.r", 3)
	})
}
