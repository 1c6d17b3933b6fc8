package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the cases of TestPagesTellTheTruth in which a chart or a list could omit something.

// alarmsOf returns the limits and the periods of the chart of one child table, as seen from table.
func (p tab) alarmsOf(table, child, field string) (alarms struct {
	Limits  []struct{ Value float64 }
	Periods []struct{ From int64 }
}) {
	p.t.Helper()
	must(p.t, p.MustEval(`async (table, child, field) => {
		const [{ openSource }, { loadAlarms }] = await Promise.all(['source', 'limits'].map((m) => import('/assets/trends/' + m + '.js')));
		const { signal } = new AbortController();
		const chart = { field, tables: [child], range: { from: 0, to: Date.now() } };
		return loadAlarms(await openSource('plant', table, signal), chart, signal);
	}`, table, child, field).Unmarshal(&alarms))
	return alarms
}

// alterResponses passes the JSON of each response whose URL contains path through the function change, until the next reload.
func (p tab) alterResponses(path, change string) {
	p.MustEval(`(path) => {
		const original = fetch;
		window.fetch = async (url, options) => {
			const response = await original(url, options);
			return url.includes(path) ? Response.json(await (`+change+`)(await response.json())) : response;
		};
	}`, path)
}

// The events are written into the history directly, because the rule would need hours for them.
func testManyTrips(t *testing.T, c *programs.Cluster, p tab) {
	const events = 5200
	start := time.Now().Truncate(time.Second).Add(-2 * time.Hour)
	programs.Query(t, c.Client, "CREATE TABLE plant.chatter (ts TIMESTAMP, v INT)")
	programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO plant.chatter VALUES (%d, 1) (NOW, 2)", start.UnixMilli()))
	programs.Query(t, c.Client, "CREATE ALARM chatters ON plant.chatter WHEN v > 3")
	insert := "INSERT INTO alarm_log.chatter USING alarm_log.history TAGS ('gone', 'plant.chatter', 'chatter', NOW) (ts, state, trend) VALUES "
	var values strings.Builder
	for i := range events {
		at := start.Add(time.Duration(i) * time.Second).UTC().Format(time.RFC3339)
		fmt.Fprintf(&values, "('%s', '%s', '#trends?field=v')", at, []string{"raised", "cleared"}[i%2])
	}
	programs.Query(t, c.Client, insert+values.String())

	p.followRange(start, 2*time.Hour, "table", "chatter", "field", "v")
	p.expect(".panel", "Shading begins at "+start.Add(199*time.Second).UTC().Format(time.DateTime))
	p.captureSizes("many-trips")
	periods := p.alarmsOf("chatter", "chatter", "v").Periods
	expect.Equal(t, periods[len(periods)-1].From, start.Add((events-2)*time.Second).UnixMilli(), "the newest trip")
	programs.Query(t, c.Client, "DROP ALARM chatters")
}

func testAlarmsOfRelatedTables(t *testing.T, c *programs.Cluster, p tab) {
	for _, statement := range []string{
		"CREATE STABLE plant.`Ovens` (ts TIMESTAMP, heat INT) TAGS (n INT)",
		"INSERT INTO plant.oven1 USING plant.`Ovens` TAGS (1) VALUES (NOW, 300) plant.oven2 USING plant.`Ovens` TAGS (2) VALUES (NOW, 1)",
		"CREATE ALARM any_oven ON plant.`Ovens` WHEN heat > 250 AND n < 9",
		"CREATE ALARM one_oven ON plant.oven1 WHEN heat > 280",
	} {
		programs.Query(t, c.Client, statement)
	}
	programs.AwaitCell(t, c.Client, "SELECT COUNT(*) AS n FROM alarm_log.history WHERE child = 'oven1'", "n", "2")
	check := func(table, child string, limits, periods int) {
		t.Helper()
		got := p.alarmsOf(table, child, "heat")
		expect.Equal(t, []int{len(got.Limits), len(got.Periods)}, []int{limits, periods}, "limits and periods of "+child+" in "+table)
	}
	check("oven1", "oven1", 2, 2)
	check("Ovens", "oven1", 2, 2)
	check("oven2", "oven2", 1, 0)
	p.follow("db", "plant", "table", "oven1", "field", "heat", "last", "5m")
	p.press("Limit: heat")
	p.expect("dialog", "any_oven", "one_oven")
	p.press("Close")

	programs.Query(t, c.Client, "DROP ALARM any_oven")
	programs.Query(t, c.Client, "DROP ALARM one_oven")
	check("oven1", "oven1", 0, 2)
	check("Ovens", "oven1", 0, 2)
}

func testLongLists(t *testing.T, c *programs.Cluster, p tab) {
	p.alterResponses("history", `(history) => ({
		...history,
		alarms_since: history.from,
		alarms: Array.from({ length: 60 }, (_, i) => ({
			code: 'NO_DATA', level: 'warning', object: 'database d' + i, state: 'cleared', since: history.from, until: history.to,
		})),
	})`)
	p.press("History")
	p.expect(".past-alarms", "database d49", "are no longer kept", "only 8 are recorded")
	p.captureSizes("history-long")
	p.press("Show all 60 alarms")
	p.expect(".past-alarms", "database d59")
	p.reload()

	for i := range 55 {
		programs.Query(t, c.Client, fmt.Sprintf("CREATE STABLE plant.spare%d (ts TIMESTAMP, v INT) TAGS (n INT)", i))
		programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO plant.spare%d_1 USING plant.spare%[1]d TAGS (1) VALUES (NOW, 1)", i))
	}
	p.press("Data")
	p.expect("main", "Only the 10 largest")
	p.captureSizes("data-long")
	for i := range 55 {
		programs.Query(t, c.Client, fmt.Sprintf("DROP STABLE plant.spare%d", i))
	}
	p.press("Trash")
	p.expect("tbody tr:first-child", "plant.spare54")
	p.press("Show all 55 dropped objects")
	p.expect("tbody tr:last-child", "plant.spare0")
}
