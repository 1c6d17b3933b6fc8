package hosttest

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/influxdb"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestRecordedAnswers needs no influxd. TestInfluxQLEqualsInfluxDB in test/e2e prints how an answer differs,
// and its flag -golden records the answers to new queries.
func TestRecordedAnswers(t *testing.T) {
	t.Parallel()
	host := testhost.Start(t)
	influxdb.Load(host.Cluster)
	recording, err := os.ReadFile("testdata/equal.digests")
	digests, queries := strings.Fields(string(recording)), influxdb.Queries(t, "testdata/equal.txt")
	if len(digests) != len(queries) {
		t.Fatalf("%d answers are recorded for %d queries: %v", len(digests), len(queries), err)
	}
	for i, q := range queries {
		if _, got := host.Request(http.MethodPost, q.Path(), ""); influxdb.Digest(got) != digests[i] {
			t.Errorf("%+v: InfluxDB's answer is not %.300s", q, got)
		}
	}
	for _, line := range influxdb.Cases(t, "testdata/refused.txt") {
		text, words, _ := strings.Cut(line, " => ")
		status, got := host.Request(http.MethodPost, "/query?db=d", influxdb.Form(text))
		if status > http.StatusBadRequest || !strings.Contains(got, words) {
			t.Errorf("%s: got %d %.200s, want an error with %q", text, status, got, words)
		}
	}
}

// TestInfluxQLOnSQLTables covers what InfluxDB cannot check: other types and precisions, policies, and the
// differences that the reference lists.
func TestInfluxQLOnSQLTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		for _, s := range []string{
			"CREATE DATABASE d KEEP 36500", "CREATE DATABASE d_hourly KEEP 365000", "CREATE DATABASE e", "CREATE DATABASE e_autogen KEEP 36500",
			"CREATE STABLE e_autogen.old (ts TIMESTAMP, a_dot_b INT) TAGS (k INT)",
			"CREATE STABLE d.s (ts TIMESTAMP, f FLOAT, n TINYINT, u BIGINT UNSIGNED, at TIMESTAMP, raw VARBINARY(8)) TAGS (id INT, ok BOOL, site VARCHAR(8))",
			"INSERT INTO d.a USING d.s TAGS (1, true, NULL) VALUES (1000, 0.1, -3, 18446744073709551615, 5, 'x') (3000, 2, 5, 1, NULL, NULL)",
			"INSERT INTO d.b USING d.s TAGS (2, false, '') (ts, n) VALUES (2000, 7)",
			"CREATE STABLE d_hourly.s (ts TIMESTAMP, f DOUBLE, `_n_f` BIGINT, `_end` TIMESTAMP, `_n` BIGINT) TAGS (k INT)",
			"INSERT INTO d_hourly.a USING d_hourly.s TAGS (1) VALUES (0, 1.5, 2, 3600000, 3)",
			"CREATE STABLE e_autogen.tf (ts TIMESTAMP, v INT, `time` INT) TAGS (k INT)", "INSERT INTO e_autogen.tf1 USING e_autogen.tf TAGS (1) VALUES (1000, 2, 3)",
			"CREATE STABLE e_autogen.tt (ts TIMESTAMP, v INT) TAGS (`time` INT)", "INSERT INTO e_autogen.tt1 USING e_autogen.tt TAGS (1) VALUES (1000, 2)",
			"CREATE STABLE d.j (ts TIMESTAMP, v DOUBLE) TAGS (labels JSON)",
			`INSERT INTO d.j1 USING d.j TAGS ('{"job":"x","n":1}') VALUES (1000, 1) d.j2 USING d.j TAGS ('{"job":"y"}') VALUES (2000, 2)`,
		} {
			programs.Query(t, root, s)
		}
		const during = " WHERE time >= 1s AND time < 4s "
		for text, want := range map[string]string{
			"SELECT * FROM s LIMIT 1":                                 `["time","at","f","id","n","ok","site","u"],"values":[[1000,5,0.1,"1",-3,"true",null,18446744073709551615]]`,
			"SELECT sum(n) FROM s WHERE id =~ /1/ AND ok = 'true'":    `[[0,2]]`,
			"SELECT sum(n) FROM s WHERE id = 1":                       `[[0,2]]`,
			"SELECT sum(n) FROM s WHERE id > 1":                       `[[0,7]]`,
			"SELECT sum(n) FROM s WHERE ok = false":                   `[[0,7]]`,
			"SELECT sum(n) FROM s GROUP BY site":                      `{"site":""},"columns":["time","sum"],"values":[[0,9]]`,
			"SELECT last(n) FROM s GROUP BY tbname":                   `{"tbname":"b"},"columns":["time","last"],"values":[[2000,7]]`,
			"SELECT n FROM s WHERE time > 1000000001 AND time < 3s":   `[[2000,7]]`,
			"SELECT sum(n) FROM s" + during + "GROUP BY time(1500u)":  "precision",
			"SELECT * FROM e_autogen..tf":                             `["time","k","v"],"values":[[1000,"1",2]]`,
			"SELECT /time|v/ FROM e_autogen..tf":                      `["time","v"],"values":[[1000,2]]`,
			"SELECT max(*) FROM e_autogen..tf":                        `["time","max_v"]`,
			"SHOW FIELD KEYS ON e_autogen FROM tf":                    `[["v","integer"]]`,
			"SELECT * FROM e_autogen..tt":                             `["time","v"],"values":[[1000,2]]`,
			"SELECT * FROM j":                                         `[[1000,"x","1",1],[2000,"y",null,2]]`,
			"SELECT v FROM j WHERE job =~ /x|y/ AND n = ''":           `[[2000,2]]`,
			"SELECT *, _n FROM hourly.s":                              `[[0,1.5,"1",3]]`,
			"SHOW FIELD KEYS FROM hourly.s":                           `[["f","float"]]`,
			"SHOW SERIES FROM j":                                      `[["j,job=x,n=1"],["j,job=y"]]`,
			"SHOW TAG VALUES WITH KEY = id":                           `[["id","1"],["id","2"]]`,
			`SHOW RETENTION POLICIES on "d"`:                          `[["autogen","876000h0m0s","240h0m0s",1,true],["hourly","0s","240h0m0s",1,false]]`,
			"SHOW RETENTION POLICIES ON e":                            `[["default",`,
			"SHOW FIELD KEYS ON e FROM autogen.old":                   `[["a.b","integer"]]`,
			`SELECT count(n) FROM "default".s; SELECT nope(n) FROM s`: `[[0,3]]}]},{"statement_id":1,"error":`,

			strings.Repeat("SELECT n FROM (", 8) + "SELECT n FROM s" + strings.Repeat(")", 8): `[[1000,-3],`,
			strings.Repeat("SELECT n FROM (", 9) + "SELECT n FROM s" + strings.Repeat(")", 9): "more than 8 subqueries",
			"SELECT sum(n) FROM s" + during + "GROUP BY time(36600d)":                         `[[0,9]]`,
			"SELECT sum(n) FROM s" + during + "GROUP BY time(2s, 1u)":                         "precision",
			"SELECT n FROM s WHERE time >= 2s AND time <= 2s":                                 `[[2000,7]]`,
			"SELECT n FROM s OFFSET 2":                                                        `[[3000,5]]`,

			"SELECT abs(n) FROM s LIMIT 1":                                                                                    `[[1000,3]]`,
			"SELECT ln(n - n) FROM s LIMIT 1":                                                                                 `[[1000,null]]`,
			"SELECT non_negative_difference(u) FROM s":                                                                        `{"statement_id":0}`,
			"SELECT top(n, 2) FROM s ORDER BY time DESC":                                                                      `[[3000,5],[2000,7]]`,
			"SELECT distinct(n) FROM s ORDER BY time DESC":                                                                    `[[0,5],[0,7],[0,-3]]`,
			"SELECT x FROM (SELECT count(n) / 2 AS x FROM s)":                                                                 `[[0,1.5]]`,
			"SELECT integral(n) FROM s" + during + "GROUP BY time(2s), id SLIMIT 1":                                           `[[0,-1],[2000,3]]`,
			"SELECT sum(max) FROM (SELECT max(n) FROM s GROUP BY time(2s))" + during:                                          `[[1000,4]]`,
			"SELECT sum(max) FROM (SELECT max(n) FROM s GROUP BY time(1s), id fill(previous))" + during + "GROUP BY time(1s)": `[[1000,-3],[2000,4],[3000,12]]`,
		} {
			if status, got := apitest.Post(t, h, "/query?db=d&epoch=ms", influxdb.Form(text)); status != http.StatusOK || !strings.Contains(got, want) {
				t.Errorf("%s: got %d %s, want %s", text, status, got, want)
			}
		}
	})
}

// One query takes 65 allocations for each series, and a query of its own 780. The test is not parallel,
// because it counts those of the whole process.
func TestLatestRowsTakeOneQuery(t *testing.T) {
	const series, maxAllocationsEach = 2000, 250
	h, root := testhost.Single(t)
	programs.Query(t, root, "CREATE DATABASE d KEEP 36500")
	for _, line := range []string{"m,id=# v=2 2000\n", "m,id=# v=1 1000\n"} {
		lines := strings.ReplaceAll(apitest.FormatList(series, line), "\n,", "\n")
		apitest.CheckPost(t, h, "/write?db=d&precision=ms", lines, http.StatusNoContent, "")
	}
	var got string
	allocations := testing.AllocsPerRun(1, func() {
		_, got = apitest.Post(t, h, "/query?db=d&epoch=ms", influxdb.Form("SELECT * FROM m GROUP BY * ORDER BY time DESC LIMIT 1"))
	})
	if n := strings.Count(got, `"values":[[2000,2]]`); n != series {
		t.Errorf("%d of %d series have their latest row: %.300s", n, series, got)
	}
	if allocations > series*maxAllocationsEach {
		t.Errorf("each series took %.0f allocations, want at most %d", allocations/series, maxAllocationsEach)
	}
}

// Calls of one function share a SELECT. With a LIMIT, each call has its own, and the answers must be equal.
func TestCallsThatShareASelect(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		programs.Query(t, root, "CREATE DATABASE d KEEP 36500")
		random := rand.New(rand.NewPCG(1, 2))
		var lines strings.Builder
		for row := range 200 {
			// The measurements differ in their fields and types, and some fields are rare.
			measurement := random.IntN(2)
			fmt.Fprintf(&lines, "m%d,id=%d text=\"x\"", measurement, random.IntN(3))
			for field := 3 * measurement; field < 40; field++ {
				if random.IntN(1+field) < 3 {
					fmt.Fprintf(&lines, ",f%02d=%d%s", field, random.IntN(100), []string{".5", "i", ".25"}[(field+measurement)%3])
				}
			}
			fmt.Fprintf(&lines, " %d\n", 1000*row)
		}
		apitest.CheckPost(t, h, "/write?db=d&precision=ms", lines.String(), http.StatusNoContent, "")

		const windows = " FROM /m/ WHERE time >= 30s AND time < 190s GROUP BY time(20s)"
		for _, query := range []string{
			"SELECT count(*), min(*) FROM /m/",
			"SELECT spread(*) FROM m0 WHERE f01 > 20 GROUP BY id",
			"SELECT mean(*)" + windows + ", id fill(linear)",
			"SELECT stddev(*)" + windows + " fill(0) ORDER BY time DESC",
			"SELECT derivative(max(*)), max(f04)" + windows + ", * fill(none)",
			"SELECT sum(f00), sum(missing), sum(f05), cumulative_sum(sum(f05)), difference(sum(f05)), sum(f06)" + windows,
			"SELECT count(missing), count(id), count(f00), count(text)" + windows,
		} {
			_, shared := apitest.Post(t, h, "/query?db=d", influxdb.Form(query))
			_, separate := apitest.Post(t, h, "/query?db=d", influxdb.Form(query+" LIMIT 1000"))
			if shared != separate || !strings.Contains(shared, `"values"`) {
				t.Errorf("%s:\n got %s\nwant %s", query, shared, separate)
			}
		}
	})
}

func TestInfluxQLShowsOnlyReadableTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		for _, database := range []string{"d", "d_secret"} {
			programs.Query(t, root, "CREATE DATABASE "+database)
			apitest.CheckPost(t, h, "/write?db="+database, "open,k=a v=1\nsecret,k=secret secret=1", http.StatusNoContent, "")
		}
		programs.Query(t, root, "CREATE USER app PASS 'something'")
		programs.Query(t, root, "GRANT READ ON d.open TO app")
		for text, want := range map[string]int{
			"SELECT * FROM /./; SELECT * FROM secret; SELECT * FROM (SELECT * FROM secret)":                http.StatusOK,
			"SHOW MEASUREMENTS; SHOW SERIES; SHOW FIELD KEYS; SHOW TAG KEYS; SHOW TAG VALUES WITH KEY = k": http.StatusOK,
			"SHOW DATABASES; SHOW RETENTION POLICIES":                                                      http.StatusOK,
			"SELECT * FROM secret.open":                                                                    http.StatusForbidden,
			"SELECT * FROM missing.open":                                                                   http.StatusForbidden,
			"SELECT * FROM open; SELECT * FROM (SELECT * FROM d_secret..open)":                             http.StatusForbidden,
			"SHOW MEASUREMENTS ON d_secret":                                                                http.StatusForbidden,
		} {
			status, got, err := apitest.Request(h, http.MethodPost, "/query?db=d", "app", "something", influxdb.Form(text))
			leaksOrFails := status == http.StatusOK && regexp.MustCompile("secret|error").MatchString(got)
			if err != nil || status != want || leaksOrFails {
				t.Errorf("%s: got %d %s, %v; want %d", text, status, got, err, want)
			}
		}
	})
}

func TestInfluxQLLimits(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t, "statementMemory 1GiB")
		programs.Query(t, root, "CREATE DATABASE d")
		repeat := strings.Repeat
		apitest.CheckLines(t, h, "m v=1", 0)
		long := repeat("a", 50_000)
		stars := "SELECT *" + repeat(",*", 39) + " FROM ("
		for text, words := range map[string]string{
			"SELECT " + repeat("(/*)*/", 2000):                                  "parentheses",
			"SELECT v" + repeat("+v", 10_000) + " FROM m":                       "terms",
			"SELECT v FROM m" + repeat(" ", 64<<10):                             "bytes",
			repeat("SELECT v FROM (", 20) + "SELECT v FROM m" + repeat(")", 20): "nesting",
			"SELECT v FROM /(?i)" + repeat("[B-\U0001e942]", 3000) + "/":        "simpler pattern",
			"SELECT mean(v) FROM m WHERE time > now() - 1d GROUP BY time(1ms)":  "statementMemory",

			stars + stars + "SELECT v AS " + long + " FROM m))":                            "too many columns",
			"SELECT top(*, " + long + ", 1) FROM (" + stars + stars + "SELECT v FROM m)))": "too many columns",
			repeat(stars, 4) + "SELECT v FROM m))))":                                       "too many columns",
		} {
			if _, got := apitest.Post(t, h, "/query?db=d", influxdb.Form(text)); !strings.Contains(got, words) {
				t.Errorf("%.80s: got %.200s, want an error with %q", text, got, words)
			}
		}
	})
}
