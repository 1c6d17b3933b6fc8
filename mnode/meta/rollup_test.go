package meta

import (
	"fmt"
	"strings"
	"testing"
)

// Restores and SHOW STREAMS use this statement, so it must satisfy the rules for a typed one.
func TestStatementOfRelease4(t *testing.T) {
	text := func(query string) string {
		return "CREATE STREAM s INTO h.m AS SELECT _wstart, " + query + " PARTITION BY tbname INTERVAL(1h)"
	}
	for stored, want := range map[string]string{
		"held_avg(*), max(*) FROM d.m": "held_avg(*, 366d), max(*) FROM d.m",
		"held_avg(v) FROM d.m":         "held_avg(v, 366d) AS `held_avg(v)` FROM d.m",
		"held_avg(v) AS x FROM d.m":    "held_avg(v, 366d) AS x FROM d.m",
		"held_avg(v, 1h) FROM d.m":     "held_avg(v, 1h) FROM d.m",
		"avg(v) FROM d.m WHERE v > 0":  "avg(v) FROM d.m WHERE v > 0",
		"held_avg(v, 1h), held_avg(w, 1h) FROM d.m WHERE v > 0 AND tbname <> 'a' AND w IS NOT NULL": "held_avg(v, 1h), held_avg(w, 1h) " +
			"FROM d.m WHERE if(v > 0, 1, NULL) IS NOT NULL AND tbname <> 'a' AND w IS NOT NULL",
	} {
		if got := (Rollup{Text: SQL(text(stored))}).SQL(); got != text(want) {
			t.Errorf("got  %s\nwant %s", got, text(want))
		}
	}
}

func TestStoredDateWithoutQuotesIsRestated(t *testing.T) {
	for stored, want := range map[string]string{
		"ts > 2027 - 1 - 7":          "ts > 2027 - CAST(1 AS BIGINT) - 7",
		"ts > 2027 - 1 - 7 + 1d":     "ts > 2027 - CAST(1 AS BIGINT) - 7 + 1d",
		"ts > 7 / 1 / 27":            "ts > 7 / CAST(1 AS BIGINT) / 27",
		"ts > 2027 - 1":              "ts > 2027 - CAST(1 AS BIGINT)",
		"ts - 2027 - 1 - 7 > ts":     "ts - 2027 - CAST(1 AS BIGINT) - 7 > ts",
		"v > 100 - 5 AND w < 90 / 2": "v > 100 - 5 AND w < 90 / 2",
	} {
		const stream = "CREATE STREAM s INTO h.m AS SELECT _wstart, avg(v) FROM d.m WHERE %s PARTITION BY tbname INTERVAL(1h)"
		if got := (Rollup{Text: SQL(fmt.Sprintf(stream, stored))}).SQL(); !strings.EqualFold(got, fmt.Sprintf(stream, want)) {
			t.Errorf("got %s, want WHERE %s", got, want)
		}

		const alarm = "CREATE ALARM a ON d.m WHEN %[1]s UNTIL %[1]s"
		q, err := Alarm{Text: SQL(fmt.Sprintf(alarm, stored))}.Statement()
		if err != nil || !strings.EqualFold(q.String(), fmt.Sprintf(alarm, want)) {
			t.Errorf("got %v and %v, want WHEN %s", q, err, want)
		}
	}
}
