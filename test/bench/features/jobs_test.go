package features

import (
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// In the texts of a job, {from} and {to} are the bounds of the shape's times in Unix milliseconds, and {yesterday} starts the last day.
// Within a shape, the jobs that only read come first.

const (
	allTimes       = " WHERE _ts >= {from} AND _ts < {to} "
	allInfluxTimes = " WHERE time >= {from}ms AND time < {to}ms "
	eachHour       = " FROM meters" + allTimes + "PARTITION BY tbname INTERVAL(1h)"
	eachMeter      = " FROM meters PARTITION BY tbname "
	oneMeter       = " FROM meters WHERE id = 'm1' "

	// The chart of Trends, from node/api/console/assets/trends/layer.js.
	chart = "SELECT _wstart, _wend, IFNULL(HELD_AVG(kw, 1h), AVG(kw)), IFNULL(HELD_MIN(kw, 1h), MIN(kw)), " +
		"IFNULL(HELD_MAX(kw, 1h), MAX(kw)), COUNT(kw), LAST(kw), tbname"
)

var historyJobs = []job{
	rest("all rows", "SELECT * FROM meters"),
	restCSV("all rows from /rest/csv", "SELECT * FROM meters"),
	webSocket("all rows", "SELECT * FROM meters"),
	rest("the newest 100 rows", "SELECT * FROM meters ORDER BY _ts DESC LIMIT 100"),
	rest("AVG, MIN and MAX by hour", "SELECT _wstart, AVG(kw), MIN(kw), MAX(kw)"+eachHour),
	rest("HELD_AVG by hour", "SELECT _wstart, HELD_AVG(kw, 1h)"+eachHour),
	rest("HELD_TOTAL of a condition", "SELECT _wstart, HELD_TOTAL(kw > 60 AND state = 'running', 1h)"+eachHour),
	rest("HELD_MIN and HELD_MAX", "SELECT _wstart, HELD_MIN(kw, 1h), HELD_MAX(kw, 1h)"+eachHour),
	rest("HELD_STARTS and HELD_LONGEST", "SELECT _wstart, HELD_STARTS(running, 1h), HELD_LONGEST(running, 1h)"+eachHour),
	rest("INCREASE by hour", "SELECT _wstart, INCREASE(m3, 100000)"+eachHour),
	rest("windows of a held state", "SELECT state, _wstart, HELD_TOTAL(kw, 1h), INCREASE(HELD(m3, 1h), 100000)"+eachMeter+
		"STATE_WINDOW(HELD(state, 1h))"),
	rest("HELD_TOTAL by held key and hour", "SELECT state, _wstart, HELD_TOTAL(kw, 1h) FROM meters"+allTimes+
		"PARTITION BY tbname, HELD(state, 1h) INTERVAL(1h)"),
	rest("INCREASE by tariff", "SELECT TO_CHAR(_ts, 'hh24') < '07' AS night, SUM(INCREASE(m3, 100000)) FROM meters"+allTimes+"GROUP BY night"),
	rest("SUM of HELD_TOTAL by shift",
		"SELECT _wstart, SUM(HELD_TOTAL(kw, 1h)) FROM meters"+allTimes+"PARTITION BY hall INTERVAL(8h, '06:00')"),
	rest("all days of a view", "SELECT * FROM daily"),
	rest("one day of a view", "SELECT * FROM daily WHERE day = {yesterday}"),
	rest("TWA and IRATE", "SELECT _wstart, TWA(kw), IRATE(m3)"+eachHour),
	rest("PERCENTILE and APERCENTILE", "SELECT PERCENTILE(kw, 95), APERCENTILE(kw, 95)"+eachMeter),
	rest("MODE and HYPERLOGLOG", "SELECT MODE(kw), HYPERLOGLOG(m3)"+eachMeter),
	rest("TOP", "SELECT TOP(kw, 100)"+eachMeter),
	rest("DIFF, CSUM and MAVG", "SELECT MAX(a), MAX(b), MAX(c) FROM (SELECT DIFF(kw) a, CSUM(kw) b, MAVG(kw, 60) c"+eachMeter+")"),
	rest("sliding windows", "SELECT _wstart, AVG(kw), MAX(kw)"+eachMeter+"INTERVAL(1d) SLIDING(10m)"),
	rest("FILL", "SELECT _wstart, AVG(kw)"+oneMeter+"AND _ts >= {from} AND _ts < {to} INTERVAL(30s) FILL(LINEAR)"),
	rest("INTERP", "SELECT _irowts, INTERP(kw)"+eachMeter+"RANGE({from}, {to}) EVERY(15m) FILL(LINEAR)"),
	rest("STATE_WINDOW", "SELECT _wstart, _wduration, AVG(kw)"+eachMeter+"STATE_WINDOW(state)"),
	rest("EVENT_WINDOW", "SELECT _wstart, MAX(kw)"+eachMeter+"EVENT_WINDOW START WITH kw > 80 END WITH kw < 40"),
	rest("SESSION of all meters", "SELECT _wstart, COUNT(*) FROM meters SESSION(_ts, 5m)"),
	rest("JOIN of two meters", "SELECT AVG(a.kw - b.kw) FROM meters a JOIN meters b ON a._ts = b._ts WHERE a.id = 'm1' AND b.id = 'm2'"),
	rest("UNION", "SELECT COUNT(*) FROM (SELECT _ts, state FROM meters WHERE hall = 'h0' UNION SELECT _ts, state"+oneMeter+")"),
	rest("GROUP BY the hour of the day", "SELECT TO_CHAR(_ts, 'hh24') AS h, AVG(kw) FROM meters GROUP BY h"),
	rest("text functions", "SELECT COUNT(*) FROM meters WHERE UPPER(CONCAT(state, id)) LIKE '%TM%' OR state MATCH '^id'"),
	{via: "REST", name: "OR of 36 and 360 time ranges", run: func(s *site) {
		shifts := points(1, 36*s.scale, historySpan(s.scale), func(p point) string {
			return fmt.Sprintf("(_ts >= %d AND _ts < %d)", p.ms(), p.time.Add(2*time.Hour).UnixMilli())
		})
		s.query("SELECT AVG(kw) FROM meters WHERE " + join(shifts, " OR "))
	}},

	influxQL("all rows of a meter", "SELECT * FROM meters WHERE id = 'm1'"),
	influxQL("mean by hour", "SELECT mean(kw) FROM meters"+allInfluxTimes+"GROUP BY time(1h), id fill(previous) tz('Europe/Berlin')"),
	influxQL("derivative of max", "SELECT non_negative_derivative(max(m3), 1h) FROM meters"+allInfluxTimes+"GROUP BY time(1h), id"),
	influxQL("median and percentile", "SELECT median(kw), percentile(kw, 95) FROM meters"+allInfluxTimes+"GROUP BY time(1d)"),
	influxQL("integral", "SELECT integral(kw, 1h) FROM meters"+allInfluxTimes+"GROUP BY time(1d), id"),
	influxQL("sum of differences", "SELECT sum(d) FROM (SELECT non_negative_difference(m3) AS d FROM meters GROUP BY id)"+
		allInfluxTimes+"GROUP BY time(1d)"),
	influxQL("top", "SELECT top(kw, 10) FROM meters"),
	influxQL("distinct", "SELECT distinct(state) FROM meters"),
	influxQL("the newest rows", "SELECT * FROM meters GROUP BY * ORDER BY time DESC LIMIT 1"),
	promQL("rate by hour", "query_range?step=3600", "sum by (hall) (rate(meters_m3[1h]))"),
	promQL("quantile_over_time of a day, by hour", "query_range?step=3600", "quantile_over_time(0.95, meters_kw[1d])"),
	promQL("a subquery", "query_range?step=3600", "max_over_time(rate(meters_m3[5m])[1h:5m])"),

	trends("Trends: a chart", chart+eachHour),
	trends("Trends: states",
		"SELECT _wstart, LAST(state), tbname FROM meters"+allTimes+"PARTITION BY tbname STATE_WINDOW(state) LIMIT 50000"),
	trends("Trends: the falls of a counter", "SELECT * FROM (SELECT _ts - DIFF(_ts) AS _start, _ts AS ts, m3 AS _reading, "+
		"DIFF(m3) AS _change FROM meters WHERE id = 'm9' AND m3 IS NOT NULL) WHERE _change < 0 OR _change > 0 AND _change = _reading "+
		"ORDER BY ts LIMIT 2000"),

	command("sql, as a table", "sql -d d -s", "SELECT *"+oneMeter),
	command("sql, as CSV", "sql -d d --format csv --timezone Europe/Berlin -s", "SELECT * FROM meters"),
	command("export", "export -d d --table meters --overwrite meters.csv"),
	command("backup", "backup -d d backup").once(),
	command("backup verify", "backup verify verified").after(running("backup -d d verified")),
	command("restore", "restore -d d --as again restored").after(running("backup -d d restored")).once(),
	change("REST", "INSERT SELECT", statements("INSERT INTO copied SELECT _ts, kw"+oneMeter)).
		after(statements("CREATE TABLE copied (ts TIMESTAMP, kw DOUBLE)")),
	summarize("SELECT _wstart, HELD_AVG(kw, 1h) AS kw"+eachMeter+"INTERVAL(1h)",
		func(s *site) int { return 10 * int(historySpan(s.scale).Hours()) }),
	change("REST", "DELETE and UNDELETE", statements("DELETE FROM meters WHERE _ts < {yesterday}", "UNDELETE FROM meters")),
}

var fleetJobs = []job{
	rest("the last row of each", "SELECT id, LAST_ROW(*) FROM trucks PARTITION BY tbname"),
	webSocket("the last row of each", "SELECT id, LAST_ROW(*) FROM trucks PARTITION BY tbname"),
	rest("one device", "SELECT * FROM trucks WHERE id = 't7'"),
	rest("GROUP BY a tag", "SELECT depot, AVG(fuel) FROM trucks GROUP BY depot"),
	rest("a regular expression on a tag", "SELECT AVG(fuel) FROM trucks WHERE id MATCH '77$'"),
	{via: "REST", name: "OR of 50 and 500 pairs of tags", run: func(s *site) {
		s.query("SELECT AVG(fuel) FROM trucks WHERE " + join(numbered(50*s.scale, "(id = 't%[1]d' AND depot = 'd%[1]d')"), " OR "))
	}},
	rest("ORDER BY a value", "SELECT * FROM trucks ORDER BY fuel"),
	rest("ORDER BY time", "SELECT * FROM trucks ORDER BY _ts"),
	rest("JOIN", "SELECT AVG(a.fuel - b.km) FROM trucks a JOIN trucks b ON a._ts = b._ts AND a.id = b.id"),
	rest("SUM of HELD_TOTAL", "SELECT _wstart, SUM(HELD_TOTAL(fuel, 1h)) FROM trucks"+allTimes+"PARTITION BY depot INTERVAL(15m)"),
	rest("SUM of INCREASE", "SELECT _wstart, SUM(INCREASE(km)) FROM trucks"+allTimes+"PARTITION BY depot INTERVAL(15m)"),
	rest("SUM of HELD_TOTAL by held key", "SELECT fuel > 50, SUM(HELD_TOTAL(km, 1h)) FROM trucks"+allTimes+"GROUP BY HELD(fuel, 1h) > 50"),
	rest("INTERP", "SELECT id, INTERP(fuel) FROM trucks PARTITION BY tbname RANGE({from} + 15m) FILL(LINEAR)"),
	rest("DIFF", "SELECT id, DIFF(km) FROM trucks PARTITION BY tbname"),
	rest("STATE_WINDOW", "SELECT id, _wstart, COUNT(*) FROM trucks PARTITION BY tbname STATE_WINDOW(fuel > 50)"),
	rest("SHOW TABLES", "SHOW TABLES"),
	rest("one tag value in ins_tags", "SELECT * FROM information_schema.ins_tags WHERE db_name = 'd' AND tag_value = 't7'"),
	rest("one table in ins_tables", "SELECT * FROM information_schema.ins_tables WHERE db_name = 'd' AND table_name = 'one'").
		after(statements("CREATE TABLE one (ts TIMESTAMP, n INT)")),
	rest("one table in ins_columns", "SELECT * FROM information_schema.ins_columns WHERE db_name = 'd' AND table_name = 'trucks'"),

	influxQL("last of each", "SELECT last(fuel) FROM trucks GROUP BY *"),
	influxQL("mean by depot", "SELECT mean(fuel) FROM trucks"+allInfluxTimes+"GROUP BY time(10m), depot"),
	influxQL("the newest rows", "SELECT * FROM trucks GROUP BY * ORDER BY time DESC LIMIT 1"),
	influxQL("SLIMIT", "SELECT mean(fuel) FROM trucks"+allInfluxTimes+"GROUP BY time(10m), * SLIMIT 10"),
	influxQL("three devices of a Grafana variable",
		"SELECT mean(fuel) FROM trucks"+allInfluxTimes+"AND id =~ /^(t1|t2|t3)$/ GROUP BY time(10m)"),
	influxQL("SHOW TAG KEYS", "SHOW TAG KEYS FROM trucks"),
	influxQL("SHOW TAG VALUES", "SHOW TAG VALUES FROM trucks WITH KEY = depot"),
	influxQL("SHOW SERIES", "SHOW SERIES"),
	promQL("topk", "query_range?step=600", "topk(5, last_over_time(trucks_fuel[10m]))"),
	promQL("the values of a label", "label/depot/values", ""),

	console("Overview", "/api/v1/status", "SHOW SENDERS", "SHOW VALUE ALARMS"),
	console("Data", "SHOW DISK USAGE"),
	schemaPage,
	searchTables,
	trends("Trends: the values of a tag", "SELECT v FROM (SELECT DISTINCT TAGS id AS v FROM trucks) "+
		"ORDER BY LENGTH(CAST(v AS VARCHAR(1024))) NULLS LAST, CAST(v AS VARCHAR(1024)) LIMIT 101"),
	trends("Trends: the series of a chart",
		"SELECT tbname, id FROM trucks"+allTimes+"AND fuel IS NOT NULL PARTITION BY tbname SLIMIT 13 LIMIT 1"),
	trends("Trends: the last values", "SELECT LAST(fuel), _ts, tbname, id, depot, model FROM trucks WHERE fuel IS NOT NULL "+
		"PARTITION BY tbname ORDER BY 2 DESC LIMIT 13"),
	trends("Query: the newest rows", "SELECT *, tbname FROM trucks ORDER BY _ts DESC LIMIT 100"),

	command("export", "export -d d --table trucks --overwrite trucks.csv"),
	command("backup", "backup -d d backup").once(),
	command("restore", "restore -d d --as again restored").after(running("backup -d d restored")).once(),
	change("REST", "a row for each, with an alarm", loadFleet).after(statements("CREATE ALARM low ON trucks WHEN fuel < 15")),
	summarize("SELECT _wstart, AVG(*) FROM trucks PARTITION BY tbname INTERVAL(30m)", func(s *site) int { return 2 * fleetSize(s) }),
	change("REST", "DELETE and UNDELETE", statements("DELETE FROM trucks WHERE _ts = {from}", "UNDELETE FROM trucks")),
	change("REST", "ADD COLUMN and ADD TAG", statements("ALTER STABLE trucks ADD COLUMN rpm INT", "ALTER STABLE trucks ADD TAG owner INT")),
	change("REST", "DROP and UNDROP", statements("DROP STABLE trucks", "UNDROP STABLE trucks")),
}

// These queries are from schema.js and trends/source.js in node/api/console/assets.
var (
	schemaPage = console("Query: the list of tables",
		"SELECT stable_name FROM information_schema.ins_stables WHERE db_name = 'd' LIMIT 201",
		"SELECT table_name FROM information_schema.ins_tables WHERE db_name = 'd' AND stable_name IS NULL LIMIT 201",
		"SELECT view_name FROM information_schema.ins_views WHERE db_name = 'd' LIMIT 201")
	searchTables = console("Trends: a search for a table",
		"SELECT db_name, stable_name FROM information_schema.ins_stables WHERE CONCAT(db_name, '.', stable_name) LIKE '%m1%' "+
			"ORDER BY LENGTH(stable_name) LIMIT 101",
		"SELECT db_name, table_name FROM information_schema.ins_tables WHERE CONCAT(db_name, '.', table_name) LIKE '%m1%' "+
			"AND stable_name IS NULL ORDER BY LENGTH(table_name) LIMIT 101")
)

var metricsJobs = []job{
	promQL("one series", "query_range?step=120", `gauge7{instance="box1"}`),
	promQL("sum of rates", "query_range?step=120", "sum by (instance) (rate(cpu_seconds_total[10m]))"),
	promQL("histogram_quantile", "query_range?step=120", "histogram_quantile(0.9, sum by (le, path) (rate(latency_bucket[10m])))"),
	promQL("group_left", "query_range?step=120", "rate(cpu_seconds_total[10m]) / on (instance) group_left gauge1"),
	promQL("count by name", "query", `count by (__name__) ({job="node"})`),
	promQL("metric names", "label/__name__/values", ""),
	promQL("label names", "labels", ""),
	promQL("the instances of a metric", "label/instance/values", "gauge1"),
	promQL("series", "series", "cpu_seconds_total"),
	trends("Trends: the list of metrics", "SELECT v FROM (SELECT DISTINCT TAGS labels->'__name__' AS v FROM metrics) "+
		"ORDER BY LENGTH(CAST(v AS VARCHAR(1024))) NULLS LAST, CAST(v AS VARCHAR(1024)) LIMIT 101"),
	change("REST", "remote write to existing series", loadMetrics),
}

var catalogJobs = []job{
	rest("ins_columns", "SELECT * FROM information_schema.ins_columns WHERE db_name = 'd'"),
	rest("one measurement", "SELECT AVG(used) FROM m7"),
	influxQL("SHOW MEASUREMENTS", "SHOW MEASUREMENTS LIMIT 100"),
	influxQL("SHOW FIELD KEYS", "SHOW FIELD KEYS"),
	influxQL("SHOW TAG KEYS", "SHOW TAG KEYS"),
	influxQL("SHOW TAG VALUES", "SHOW TAG VALUES WITH KEY = host"),
	influxQL("last of all measurements", "SELECT last(used) FROM /.*/"),
	promQL("one metric", "query_range?step=300", "m7_used"),
	promQL("metric names", "label/__name__/values", ""),
	promQL("label names", "labels", ""),
	promQL("the values of a label", "label/host/values", ""),
	console("Data", "SHOW DISK USAGE"),
	schemaPage,
	searchTables,
	command("backup", "backup -d d backup").once(),
	command("restore", "restore -d d --as again restored").after(running("backup -d d restored")).once(),
	command("restore --merge", "restore -d d --merge merged").after(running("backup -d d merged")).once(),
	change("REST", "rows for existing series", loadCatalog),
	change("REST", "a new field in each", func(s *site) { s.write(numbered(100*s.scale, "m%d,host=h0 added=1")) }),
	change("REST", "as many new measurements", func(s *site) { s.write(numbered(100*s.scale, "new%d,host=h0 used=1")) }),
}

var wideJobs = []job{
	rest("all rows", "SELECT * FROM plc"),
	rest("one field", "SELECT AVG(f7) FROM plc"),
	rest("LAST of all fields", "SELECT LAST(*) FROM plc PARTITION BY tbname"),
	webSocket("all rows", "SELECT * FROM plc"),
	influxQL("all rows", "SELECT * FROM plc"),
	influxQL("mean of all fields", "SELECT mean(*) FROM plc"+allInfluxTimes+"GROUP BY time(10m), *"),
	influxQL("last of all fields", "SELECT last(*) FROM plc GROUP BY *"),
	promQL("all fields", "query_range?step=600", `{line="l1"}`),
	promQL("metric names", "label/__name__/values", ""),
	command("export", "export -d d --table plc --overwrite plc.csv"),
	change("REST", "rows for existing series", loadWide),
	change("REST", "one field in each line", func(s *site) {
		s.write(points(100*s.scale, 10, time.Hour, func(p point) string { return fmt.Sprintf("plc,line=l0 f%d=1 %d", p.device, p.ms()) }))
	}),
	summarize("SELECT _wstart, HELD_AVG(*, 1m) FROM plc PARTITION BY tbname INTERVAL(10m)", func(*site) int { return 60 }),
}

// values formats the usual input, which has 100 devices.
func values(s *site, format func(point) string) iter.Seq[string] {
	return points(100, 500*s.scale, 30*day, format)
}

func longRow(p point) string {
	return fmt.Sprintf("plant.sensor%d,%s,%.3f", p.device, p.time.Format(time.RFC3339), p.value())
}

func lineOf(measurement string) func(point) string {
	return func(p point) string {
		return fmt.Sprintf("%s,id=s%d value=%.3f %d", measurement, p.device, p.value(), p.ms())
	}
}

// importing returns a job that saves a file and imports it. The command must exit with code.
func importing(name string, code int, flags, header string, lines func(*site) iter.Seq[string]) job {
	file := strings.ReplaceAll(name, " ", "-")
	return change("command", name, func(s *site) { s.tnode(code, "import -d d "+flags, file) }).
		after(func(s *site) { s.save(file, header, lines(s)) })
}

var inputJobs = []job{
	change("REST", "line protocol", func(s *site) { s.write(values(s, lineOf("posted"))) }),
	change("REST", "line protocol, newest first", func(s *site) {
		lines := slices.Collect(values(s, lineOf("reversed")))
		slices.Reverse(lines)
		s.write(slices.Values(lines))
	}),
	change("REST", "INSERT", func(s *site) {
		rows := values(s, func(p point) string {
			return fmt.Sprintf("i%d USING inserted TAGS (%[1]d) VALUES (%d, %.3f)", p.device, p.ms(), p.value())
		})
		for batch := range batches(rows, " ") {
			s.sql("INSERT INTO " + batch)
		}
	}).after(statements("CREATE STABLE inserted (ts TIMESTAMP, v DOUBLE) TAGS (id INT)")),
	change("REST", "700,000 and 7 million invalid lines", func(s *site) {
		s.request(http.MethodPost, "/write?db=d", strings.Repeat("x\n", 700_000*s.scale), http.StatusBadRequest)
	}),
	change("WebSocket", "line protocol", func(s *site) {
		c := s.connect()
		for batch := range batches(values(s, lineOf("socket")), "\n") {
			wstest.Expect(s.t, c.Call("insert", wstest.Args{"protocol": 1, "precision": "ms", "data": batch}), "")
		}
	}),
	change("WebSocket", "a prepared INSERT", func(s *site) {
		c := s.connect()
		id := wstest.Expect(s.t, c.Prepare("INSERT INTO bound VALUES (?, 1)"), "").StmtID
		times := make([]int64, 50_000*s.scale)
		for i := range times {
			times[i] = end.UnixMilli() - int64(len(times)-i)
		}
		for batch := range slices.Chunk(times, 5000) {
			wstest.Expect(s.t, c.Bind(id, wstest.Timestamps(batch...)), "")
			wstest.Expect(s.t, c.Call("stmt2_exec", wstest.Args{"stmt_id": id}), "")
		}
	}).after(statements("CREATE TABLE bound (ts TIMESTAMP, n INT)")),

	importing("import", 0, "--table long --create --tags tag", "tag,time,value\n", func(s *site) iter.Seq[string] {
		return values(s, longRow)
	}),
	importing("import, sorted by device", 0, "--table sorted --create --tags tag", "tag,time,value\n", func(s *site) iter.Seq[string] {
		return slices.Values(slices.Sorted(values(s, longRow)))
	}),
	importing("import, ten rows a device", 0, "--table many --create --tags tag", "tag,time,value\n", func(s *site) iter.Seq[string] {
		return points(5000*s.scale, 10, day, longRow)
	}),
	importing("import, detecting title, delimiter, dates and commas", 0, "--table detected --create --tags tag",
		"Meter readings\r\n\r\ntag;time;value\r\n", func(s *site) iter.Seq[string] {
			return values(s, func(p point) string {
				number := strings.Replace(fmt.Sprintf("%.2f", p.value()), ".", ",", 1)
				return fmt.Sprintf("s%d;%s;%s\r", p.device, p.time.Format("02.01.2006 15:04:05"), number)
			})
		}),
	importing("import --columns-as", 0, "--table columns --create --columns-as signal", "time,"+join(numbered(100, "s%d"), ",")+"\n",
		func(s *site) iter.Seq[string] {
			return points(1, 500*s.scale, day, func(p point) string {
				return p.time.Format(time.RFC3339) + strings.Repeat(fmt.Sprintf(",%.3f", p.value()), 100)
			})
		}),
	importing("import of line protocol", 0, "--format lp --time-format ms", "", func(s *site) iter.Seq[string] {
		return values(s, lineOf("clean"))
	}),
	importing("import of 500 and 5,000 lines, a tenth rejected", 4, "--format lp --time-format ms", "", func(s *site) iter.Seq[string] {
		return points(10, 50*s.scale, day, func(p point) string {
			if p.device == 9 {
				return fmt.Sprintf(`dirty,id=s9 value="n/a" %d`, p.ms())
			}
			return lineOf("dirty")(p)
		})
	}),
	command("sql -f with 15 and 150 MB", "sql -d d -f script.sql").once().after(func(s *site) {
		padding := strings.Repeat(" ", 100_000) // stands for rows, and spares the hosts their work
		s.save("script.sql", "CREATE TABLE script (ts TIMESTAMP, n INT);\n", points(1, 150*s.scale, day, func(p point) string {
			return fmt.Sprintf("INSERT INTO script VALUES %s(%d, 1);", padding, p.ms())
		}))
	}),
	change("REST", "24 and 240 DELETEs from 400 devices", func(s *site) {
		deletion := func(p point) string { return fmt.Sprint("DELETE FROM spikes WHERE _ts = ", p.ms()) }
		for statement := range points(1, 24*s.scale, day, deletion) {
			s.sql(statement)
		}
	}).after(func(s *site) { s.write(points(400, 480, day, lineOf("spikes"))) }),
}

// each returns a function that runs statements for each of count times the scale objects, whose number is %[1]d.
func each(count int, formats ...string) func(*site) {
	return func(s *site) {
		for _, format := range formats {
			for statement := range numbered(count*s.scale, format) {
				s.sql(statement)
			}
		}
	}
}

var objectJobs = []job{
	change("REST", "CREATE STABLE", each(10, "CREATE STABLE s%d (ts TIMESTAMP, v DOUBLE) TAGS (id INT)")),
	change("REST", "CREATE TABLE and SET TAG", each(10, "CREATE TABLE c%d USING m0 TAGS ('new')", "ALTER TABLE c%d SET TAG host = 'old'")),
	change("REST", "CREATE VIEW", each(10, "CREATE VIEW v%[1]d AS SELECT AVG(used) FROM m%[1]d")),
	change("REST", "CREATE USER and GRANT", each(10, "CREATE USER u%d PASS 'a long Passw0rd'", "GRANT READ ON d.m%[1]d TO u%[1]d")),
	change("REST", "CREATE ALARM", each(10, "CREATE ALARM a%[1]d ON m%[1]d WHEN used > 80")),
	console("Alarms", "SHOW ALARM RULES", "SHOW VALUE ALARMS").after(each(10, "CREATE ALARM b%[1]d ON m%[1]d WHEN used > 20")),
	console("Trash", "SHOW DROPPED DATABASES", "SHOW DROPPED TABLES", "SHOW DELETES").
		after(each(10, "CREATE TABLE gone%d (ts TIMESTAMP, n INT)", "DROP TABLE gone%d", "DELETE FROM m%d WHERE _ts = {from}")),
	change("REST", "CREATE DATABASE", manyDatabases),
	console("Overview, with the databases", "/api/v1/status", "SHOW SENDERS").after(manyDatabases),
	console("History, with the databases", "/api/v1/history").after(manyDatabases),
	console("metrics, with the databases", "/metrics").after(manyDatabases),
	command("status, with the databases", "status").after(manyDatabases),
}

var manyDatabases = each(10, "CREATE DATABASE IF NOT EXISTS db%d REPLICA 2")
