package hosttest

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

const wholeDatabase = "CREATE STREAM hourly INTO history.* AS SELECT _wstart, AVG(*), MIN(*), MAX(*), LAST(*) FROM plant.* PARTITION BY tbname INTERVAL(1h)"

// startSummarizedPlant creates the stream before the first row. start is that of a past hour, in milliseconds.
func startSummarizedPlant(t *testing.T) (c *testhost.Cluster, start int64) {
	c = testhost.Start(t)
	c.Exec("CREATE DATABASE plant VGROUPS 2 KEEP 30d")
	c.Exec("CREATE DATABASE history VGROUPS 2")
	c.Exec(wholeDatabase)
	return c, time.Now().Truncate(24 * time.Hour).Add(-48 * time.Hour).UnixMilli()
}

func TestStreamOfDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, start := startSummarizedPlant(t)
		write := func(minute int64, line string) {
			c.Write("plant", fmt.Sprint(line, " ", start+minute*60_000))
		}
		write(0, `pumps,pump=1 flow=1,running=false,mode="off"`)
		write(1, `pumps,pump=1 flow=3,running=true,mode="auto"`)
		c.AwaitCells("SELECT pump, flow, flow__min, flow__max, flow__last, running, mode, _n_flow FROM history.pumps", "1 2 1 3 3 true auto 2")
		c.CheckCells("SELECT tbname FROM history.pumps", c.Query("SELECT tbname FROM plant.pumps").Text(0, 0))

		write(2, `pumps,pump=1 flow_max=9i,ts=5,mode="a text that is longer than its column"`)
		write(60, `pumps,pump=1 flow=6`)
		write(2, `Tank.Farm fill.level=88.5`)
		c.AwaitCells("SELECT flow__max, flow_max, ts, LENGTH(mode) FROM history.pumps LIMIT 1", "3 9 5 37")
		c.AwaitCells("SELECT `fill.level` FROM history.`Tank.Farm`", "88.5")
		if got := c.Column("SHOW SUMMARIES FROM plant.pumps", "target_column"); !slices.Contains(got, "flow__max") {
			t.Errorf("SHOW SUMMARIES has %v, want flow__max", got)
		}

		c.Exec("CREATE DATABASE days VGROUPS 1")
		c.Exec(strings.NewReplacer("hourly", "daily", "history", "days", "plant", "history", "1h", "24h").Replace(wholeDatabase))
		c.AwaitCells("SELECT flow__min, flow__max FROM days.pumps", "1 6")
		adviceOf(t, c.Client, strings.NewReplacer("hourly", "back", "history", "plant", "plant", "days").Replace(wholeDatabase), "its own results")

		c.Exec("DROP STREAM daily")
		c.Exec("CREATE STABLE history.broken (ts TIMESTAMP, v BOOL) TAGS (k INT)")
		write(3, "broken v=1")
		awaitStreamError(t, c.Client, "plant.broken")
		write(-600, `pumps,pump=2 flow=7`)
		c.AwaitCells("SELECT flow FROM history.pumps WHERE pump = '2'", "7")
		c.Exec("DROP STABLE history.broken")
		c.AwaitCells("SELECT v FROM history.broken", "1")

		c.Exec("CREATE TABLE plant.plain (ts TIMESTAMP, v INT)")
		awaitStreamError(t, c.Client, "no super table")
		programs.Await(t, "the stream is partial", func() bool { return programs.ColumnHasOnly(t, c.Client, "SHOW STREAMS", "status", "partial") })
	})
}

// The fields are either spread over as many tables, as with OPC UA, or all in one.
func TestStreamOfManyFields(t *testing.T) {
	t.Parallel()
	fields := 5000
	if testing.Short() {
		fields = 150 // still more than one query computes
	}
	last := fields - 1
	for _, tables := range []int{fields, 1} {
		t.Run(fmt.Sprint(tables, " tables"), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				c, start := startSummarizedPlant(t)
				var lines strings.Builder
				for i := range 2 * fields {
					fmt.Fprintf(&lines, "opcua,id=%d line1_pump%d_flow=%d %d\n", i%tables, i%fields, i, start+int64(i/fields))
				}
				c.Write("plant", lines.String())
				awaitReady := func() { // a pass takes seconds, and is followed by a rest
					programs.AwaitSeen(t, "the stream is ready", func() (bool, string) {
						rows := c.Query("SHOW STREAMS")
						return programs.Column(t, rows, "status")[0] == "ready", fmt.Sprint(rows.Data)
					})
				}
				sample := fmt.Sprintf("SELECT COUNT(*), SUM(line1_pump0_flow), SUM(line1_pump%d_flow__max) FROM history.opcua", last)
				awaitReady()
				c.CheckCells(sample, fmt.Sprint(tables, fields/2, fields+last))
				c.Exec(fmt.Sprintf("INSERT INTO plant.`%s` (_ts, line1_pump0_flow) VALUES (%d, NULL) (%[2]d + 1a, NULL)",
					c.Query("SELECT tbname FROM plant.opcua WHERE id = '0'").Text(0, 0), start))
				awaitReady()
				c.CheckCells("SELECT COUNT(line1_pump0_flow) FROM history.opcua", "0")

				c.Write("plant", fmt.Sprintf("opcua,id=%d line1_pump1_flow=1 %d", last%tables, start+2))
				c.Exec(fmt.Sprintf("DELETE FROM plant.opcua WHERE id = '%d' AND _ts BETWEEN %d AND %d", last%tables, start, start+1))
				awaitReady()
				c.CheckCells(fmt.Sprintf("SELECT COUNT(*), COUNT(line1_pump%d_flow) FROM history.opcua", last), fmt.Sprint(tables, " 0"))
			})
		})
	}
}

// checkPost posts a form, and checks that it succeeds with a response that contains words.
func checkPost(c *testhost.Cluster, path, form, words string) {
	c.T.Helper()
	if status, response := c.Request(http.MethodPost, path+"?"+form, ""); status != http.StatusOK || !strings.Contains(response, words) {
		c.T.Errorf("%s %s: got %d %s, want %q", path, form, status, response, words)
	}
}

// A dashboard finds the summaries under the names of the raw samples, at any time in their window.
func TestPromQLOfSummaries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, start := startSummarizedPlant(t)
		c.Write("plant", fmt.Sprint("pumps,pump=1 flow=7 ", start))
		c.Exec("CREATE STABLE plant.metrics (ts TIMESTAMP, v DOUBLE, bits BIGINT UNSIGNED) TAGS (labels JSON)")
		c.Exec(fmt.Sprintf(`INSERT INTO plant.a USING plant.metrics TAGS ('{"__name__":"load1","job":"node"}') VALUES (%d, 1, NULL) (%[1]d + 1m, 3, NULL)`, start))
		c.Exec("CREATE STREAM named INTO history.other AS SELECT _wstart, SUM(v) total FROM plant.metrics PARTITION BY tbname INTERVAL(1h)")
		awaitReady(c)
		for expression, want := range map[string]string{
			`load1{job="node"}`: "2", "load1__max": "3", "load1_total": "4", `{__name__=~"load1__mi.*"}`: "1", "pumps_flow": "7", `count({pump="1"})`: "1",
			`sum({__name__=~"load1(_.m.*)?"})`: "2", "absent(load1 offset -10m)": "1",
		} {
			form := url.Values{"query": {expression}, "time": {fmt.Sprint(start/1000 + 3000)}}
			checkPost(c, "/prometheus/history/api/v1/query", form.Encode(), `,"`+want+`"]}]`)
		}
		checkPost(c, "/prometheus/history/api/v1/label/__name__/values", "",
			`["load1","load1__last","load1__max","load1__min","load1_total","pumps_flow","pumps_flow__last","pumps_flow__max","pumps_flow__min"]`)
	})
}

// The mean of the hour of a reset lies between the readings, and would look like a second reset.
func TestCounterInSummaries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, start := startSummarizedPlant(t)
		for i, reading := range []int{1000, 1001, 1002, 1, 2, 3} {
			c.Write("plant", fmt.Sprintf("m c=%d,fault=1.7e308 %d", reading, start+int64(i)*1_800_000))
		}
		c.AwaitCells("SELECT SUM(_n_c) FROM history.m", "6")
		form := url.Values{"query": {"increase(m_c[3h]) < bool 10"}, "time": {fmt.Sprint(start/1000 + 7200)}}
		checkPost(c, "/prometheus/history/api/v1/query", form.Encode(), `,"1"]}]`)
	})
}

func TestStreamCreatesTargetDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE plant PRECISION 'ns' KEEP 30d REPLICA 2 VGROUPS 1", wholeDatabase)
		c.CheckCells("SELECT `precision`, `replica`, `keep` FROM information_schema.ins_databases WHERE name = 'history'", "ns 2 3650d,3650d,3650d")
	})
}
