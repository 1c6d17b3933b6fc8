package promapi_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// bytesRead returns the number of bytes that this process has read.
func bytesRead(t *testing.T) (n int) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skip("the kernel does not count reads:", err)
	}
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	vtest.Must(t, err)
	return n
}

// valuesOf returns the values of a query as text.
func (p *testPair) valuesOf(t *testing.T, statement string) (values []string) {
	t.Helper()
	result, err := p.coordinator.Run(t.Context(), rootSession, []byte(statement))
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	defer result.Close()
	for more := true; more && err == nil; more, err = result.Next(t.Context()) {
		for row := range result.Rows {
			for i := range result.Columns {
				values = append(values, vtest.ValueText(result.Columns[i].Value(row)))
			}
		}
	}
	vtest.Must(t, err)
	return values
}

// A search for values must not read the history of the tables that have none.
func TestCurrentValuesReadNoHistory(t *testing.T) {
	for name, fieldOf := range map[string]func(sensor int) string{
		"one field":               func(int) string { return "c0" },
		"a field for each sensor": func(sensor int) string { return fmt.Sprint("c", sensor) },
	} {
		t.Run(name, func(t *testing.T) { testCurrentValues(t, fieldOf) })
	}
}

func testCurrentValues(t *testing.T, fieldOf func(sensor int) string) {
	const sensors, windows, windowRows, windowMillis = 70, 24, 64, 10 * 86400_000
	const end = windows * windowMillis
	pair, rng := newTestPair(t, "ms", query.Config{}), rand.New(rand.NewPCG(1, 0))
	create := "CREATE STABLE plant (ts TIMESTAMP, stopped INT, unused INT, c0 DOUBLE"
	for i := 1; i < sensors && fieldOf(i) != "c0"; i++ {
		create += fmt.Sprintf(", %s DOUBLE", fieldOf(i))
	}
	pair.execute(t, create+") TAGS (n INT)")
	// The field stopped has values only in the first window, and then NULL. The sensor s35 dies after that window.
	for window := range windows {
		insert := []byte("INSERT INTO")
		for i := range sensors {
			stopped := "NULL"
			if window == 0 {
				stopped = "5"
			} else if i == 35 {
				continue
			}
			insert = fmt.Appendf(insert, " s%d USING plant TAGS (%[1]d) (ts, stopped, %s) VALUES", i, fieldOf(i))
			for row := range windowRows {
				insert = fmt.Appendf(insert, " (%d,%s,%g)", window*windowMillis+1+row, stopped, rng.Float64())
			}
		}
		pair.execute(t, string(insert))
		if window%8 == 7 {
			for _, v := range pair.vnodes() {
				vtest.FlushAndCompact(t, v)
			}
		}
	}
	pair.execute(t, "ALTER STABLE plant ADD COLUMN alarm INT")
	pair.execute(t, fmt.Sprintf("INSERT INTO s0 (ts, alarm) VALUES (%d, 1) s2 (ts, c0) VALUES (%[1]d, 2)", end))

	const history = sensors * windows * windowRows * 8 // a random DOUBLE cannot be compressed
	wantCheap := func(what string, limit int, ask func() any, want string) {
		t.Helper()
		got, read := want, math.MaxInt
		for try := 0; try < 5 && got == want && read > limit; try++ { // the host's periodic tasks also read files
			before := bytesRead(t)
			got = fmt.Sprint(ask())
			read = bytesRead(t) - before
		}
		if got != want || read > limit {
			t.Errorf("%s: got %.200s from %d bytes, want %s from at most %d", what, got, read, want, limit)
		}
	}
	for statement, want := range map[string]string{
		"SELECT COUNT(*) FROM (SELECT LAST(*) FROM plant PARTITION BY tbname)":                   "[70]",
		"SELECT SUM(x) FROM (SELECT LAST(stopped) AS x FROM plant PARTITION BY tbname)":          "[350]",
		"SELECT LAST(alarm), LAST(unused) FROM plant":                                            "[1 NULL]",
		"SELECT LAST(ts) FROM plant WHERE stopped IS NOT NULL":                                   "[64]",
		"SELECT tbname FROM plant WHERE alarm IS NOT NULL PARTITION BY tbname SLIMIT 13 LIMIT 1": "[s0]",
		"SELECT stopped FROM plant WHERE stopped > 0 AND n < 35 ORDER BY ts DESC LIMIT 1":        "[5]",
	} {
		wantCheap(statement, history/4, func() any { return pair.valuesOf(t, statement) }, want)
	}
	const dead = "SELECT LAST_ROW(ts) FROM s35"
	wantCheap(dead, history/100, func() any { return pair.valuesOf(t, dead) }, "[64]")
	wantCheap("rows without the field", 2*history, func() any { return pair.valuesOf(t, "SELECT COUNT(*) FROM s3 WHERE stopped IS NULL") }, "[1472]")

	for _, c := range []struct{ endpoint, selector, want string }{
		{"series", "plant_alarm", `[{__name__="plant_alarm", n="0", tbname="s0"}]`},
		{"label/n/values", "plant_unused", "[]"},
		{"label/__name__/values", `{__name__=~"plant_[asu].*"}`, "[plant_alarm plant_stopped]"},
	} {
		wantCheap(c.endpoint, history/4, func() any {
			got, err := pair.request(t.Context(), c.endpoint, params{Selectors: []string{c.selector}})
			vtest.Must(t, err)
			return got.Data
		}, c.want)
	}
	wantCheap("a query", history/4, func() any {
		got, err := pair.request(t.Context(), "query", params{Query: "scalar(count_over_time(plant_alarm[1y]))", Time: time.UnixMilli(end)})
		vtest.Must(t, err)
		return got.Data
	}, fmt.Sprintf("scalar: 1 @[%d]", end))
}
