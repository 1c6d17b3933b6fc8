package query_test

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/api/influxql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// influxQLSetup returns the statements for a super table m with a row for each second of the recent past.
func influxQLSetup(tables, rows int) []string {
	statements := []string{"CREATE STABLE m (ts TIMESTAMP, f DOUBLE, n BIGINT, u BIGINT UNSIGNED, b BOOL, s VARCHAR(200)) TAGS (host NCHAR(100), k INT)"}
	for table := range tables {
		insert := fmt.Appendf(nil, "INSERT INTO t%d USING m TAGS ('%0100[1]d', %d) VALUES (NOW, NULL, NULL, NULL, NULL, NULL)", table, table%2)
		for row := range rows {
			insert = fmt.Appendf(insert, "(NOW - %ds, %[1]d.5, -%[1]d, %[1]d, true, '%0200[1]d')", 1+row)
		}
		statements = append(statements, string(insert))
	}
	return statements
}

// influxQLTask returns a task that stores its results, and fails if a statement does.
func influxQLTask(text, params string, results *[]influxql.Result) func(context.Context, *query.Task) error {
	request := influxql.Request{Text: text, Params: params, Database: "d", PolicyOf: func(string) string { return "" }}
	return func(ctx context.Context, t *query.Task) (err error) {
		if *results, err = influxql.Run(ctx, t, request); err != nil {
			return err
		}
		return (*results)[len(*results)-1].Err
	}
}

func TestMemoryOfInfluxQLIsCharged(t *testing.T) {
	sample.SkipBulk(t)
	pair := query.NewTaskPair(t, 1<<30, influxQLSetup(100, 150)...)
	repeat := strings.Repeat
	for _, text := range []string{
		"SELECT * FROM m",
		"SELECT f" + repeat(", f * 2", 30) + " FROM m GROUP BY *",
		"SELECT last(s), host FROM m GROUP BY time(1s) fill(none)",
		"SELECT mode(s), percentile(f, 50), count(distinct(s)) FROM m GROUP BY host",
		"SELECT top(f, 10000), s FROM m",
		"SELECT derivative(mean(f)), integral(f) FROM m WHERE time > now() - 5m GROUP BY time(200ms), host fill(linear)",
		"SELECT * FROM (SELECT * FROM (SELECT * FROM m GROUP BY *))",
		"SELECT *" + repeat(", *::field", 500) + " FROM m LIMIT 1",
		"SELECT *" + repeat(", *", 1000) + " FROM (SELECT f AS " + repeat("a", 20_000) + " FROM m LIMIT 1)",
		"SELECT f" + repeat("+f", 3000) + " FROM m LIMIT 1",
		"SELECT " + repeat("abs(", 900) + "*" + repeat(")", 900) + " FROM m LIMIT 1",
		"SELECT count(f) FROM m WHERE k = 1" + repeat(` OR host =~ /\pL|1/`, 200),
		repeat("SHOW SERIES; SHOW TAG VALUES WITH KEY = host;", 100),
	} {
		check := func() error {
			var results []influxql.Result
			defer runtime.KeepAlive(&results)
			return pair.CheckCharged(t, influxQLTask(text, "", &results))
		}
		err := check()
		for try := 0; try < 3 && err != nil; try++ { // a cache may have grown
			err = check()
		}
		if err != nil {
			t.Errorf("%.100s: %v", text, err)
		}
	}
}

// FuzzInfluxQL checks that no query panics, that the leader can parse its fragments, and that its rows fit its columns.
func FuzzInfluxQL(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, text := range []string{
		"SELECT mean(f) * -2, count(distinct(s)), stddev(u) FROM m WHERE time > now() - 1m GROUP BY time(5s, 1s), * fill(linear) tz('Europe/Berlin')",
		"SELECT moving_average(derivative(max(*), 1s), 2) FROM d.autogen./m/ GROUP BY time(2h) fill(0) ORDER BY time DESC LIMIT 3 SLIMIT 1",
		"SELECT top(x, host, 2), k FROM (SELECT pow(f, 2) + n AS x, k FROM m), (SELECT last(u) AS x FROM m GROUP BY /h/) WHERE x > $n",
		"SELECT *, f::integer FROM m WHERE (host =~ $r OR s !~ /1/) AND abs(n % 2) >= -1.5 AND b = true AND k != '' GROUP BY k LIMIT 1 OFFSET 1",
		"SELECT integral(f, 1h), percentile(n, 50), mode(b), elapsed(s), spread(u), median(n) FROM m; SELECT -(distinct n) FROM m",
		"SHOW TAG VALUES ON d FROM m WITH KEY IN (host, k) WHERE k = '1' LIMIT 1; SHOW SERIES; SHOW TAG KEYS WHERE host =~ /0/",
		"SHOW MEASUREMENTS WITH MEASUREMENT =~ /m/ WHERE time > '2020-01-01'; SHOW FIELD KEYS; SHOW RETENTION POLICIES",
	} {
		f.Add(text, `{"n":1,"r":{"regex":"0$"}}`)
	}
	pair := query.NewTaskPair(f, 32<<20, influxQLSetup(3, 4)...)
	f.Fuzz(func(t *testing.T, text, params string) {
		var results []influxql.Result
		held, err := pair.Run(t.Context(), influxQLTask(text, params, &results))
		if err != nil {
			if regexp.MustCompile(`^(Internal error|syntax error)`).MatchString(outcome.Coded(err).Text) {
				t.Fatal(err)
			}
			return
		}
		defer held.Close()
		for _, r := range results {
			columns := r.Columns
			if r.Zone != nil {
				columns = columns[1:]
			}
			for _, s := range r.Series {
				if len(s.Tags) != len(r.TagKeys) || slices.ContainsFunc(s.Rows, func(row influxql.Row) bool { return len(row.Values) != len(columns) }) {
					t.Fatalf("series %v does not fit the tags %q and the columns %q", s, r.TagKeys, columns)
				}
			}
		}
	})
}
