package upgrade

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// upgradeDefinitions checks that views, streams and alarms keep running although this version would refuse to create them.
func upgradeDefinitions(t *testing.T, before, now string) {
	c := newCluster(t, before, "timezone Europe/Berlin")
	c.must("CREATE DATABASE plant REPLICA 2 VGROUPS 2")
	c.must("CREATE STABLE plant.m (ts TIMESTAMP, kwh DOUBLE, running BOOL, serviced TIMESTAMP) TAGS (k VARCHAR(8))")
	start := time.Now().Truncate(time.Hour).Add(-10 * time.Hour).UnixMilli()
	insert := func(k string) {
		c.must(fmt.Sprintf("INSERT INTO plant.%s USING plant.m TAGS ('%[1]s') VALUES (%d, 1, TRUE, NOW) (%d, 4, FALSE, NOW) (%d, 9, TRUE, NOW)",
			k, start, start+600_000, start+1_200_000))
	}
	insert("early")

	const repeated, skipped = "'2025-10-26 02:30:00'", "'2025-03-30 02:30:00'"
	hourly := func(value, condition, window string) string {
		return fmt.Sprintf("SELECT _wstart, %s AS v FROM plant.m %s PARTITION BY tbname INTERVAL(%s)", value, condition, window)
	}
	definitions := []struct{ kind, text, want string }{
		{"VIEW", "SELECT COUNT(*) AS v FROM plant.early WHERE ts > " + repeated, "[[3]]"},
		{"VIEW", "SELECT COUNT(*) AS v FROM plant.early WHERE ts > " + skipped, "[[3]]"},
		{"VIEW", "SELECT COUNT(*) AS v FROM plant.early SESSION(ts, 15M)", "[[3]]"},
		{"VIEW", "SELECT INCREASE(IF(running, kwh, NULL)) AS v FROM plant.early", "[[8]]"},
		{"STREAM", hourly("COUNT(*)", "WHERE ts > "+repeated, "1h"), "[[3]]"},
		{"STREAM", hourly("COUNT(*)", "", "60M"), "[[3]]"},
		{"STREAM", hourly("HELD_AVG(NULLIF(kwh, 4), 20m)", "", "1h"), "[[5]]"},
		{"ALARM", "kwh > 100 AND serviced > " + repeated, "[[raised]]"},
		{"ALARM", "kwh > 100 FOR 1M", "[[raised]]"},
	}
	create := func(kind, name, text string) string {
		return map[string]string{
			"VIEW":   "CREATE VIEW plant." + name + " AS ",
			"STREAM": "CREATE STREAM " + name + " INTO d." + name + " AS ",
			"ALARM":  "CREATE ALARM " + name + " ON plant.m WHEN ",
		}[kind] + text
	}
	for i, d := range definitions {
		c.must(create(d.kind, fmt.Sprint("stored", i), d.text))
	}

	for _, p := range c.Processes() {
		c.upgrade(p, now)
	}
	c.awaitLevel(level.Newest)
	insert("late")
	c.must("INSERT INTO plant.high USING plant.m TAGS ('high') VALUES (NOW - 2m, 200, TRUE, NOW) (NOW, 200, TRUE, NOW)")

	results := map[string]string{
		"VIEW":   "SELECT v FROM plant.stored%d",
		"STREAM": "SELECT v FROM d.stored%d WHERE k = 'late'",
		"ALARM":  "SELECT state FROM alarm_log.history WHERE alarm = 'stored%d'",
	}
	for i, d := range definitions {
		c.awaitText(fmt.Sprintf(results[d.kind], i), d.want)
		statement := create(d.kind, fmt.Sprint("fresh", i), d.text)
		if _, err := c.Client.Query(t.Context(), statement); err == nil {
			t.Errorf("%s: still accepted, so the case tests no new rule", statement)
		}
	}
}
