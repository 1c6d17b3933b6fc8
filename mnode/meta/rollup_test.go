package meta

import "testing"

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
