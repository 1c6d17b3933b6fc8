package tsbs

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/resultset"
)

const duckName = "DuckDB"

// An adHocQuery has a second text if DuckDB needs one.
type adHocQuery struct{ name, sql, duckSQL string }

var adHocQueries = []adHocQuery{
	{"filter on values", "select count(*), avg(flow) from m where temp > 55 and bar < 4", ""},
	{"expression in aggregates", "select sum(flow * bar), max(abs(temp - 50)) from m", ""},
	{"CASE by tag", "select hall, sum(case when state = 2 then flow else 0 end) from m group by hall", ""},
	{"stddev by table", "select tbname, stddev_pop(temp) from m group by tbname", ""},
	{"text equals", "select count(*) from m where note = 'valve closed'", ""},
	{"LIKE on five distinct texts", "select count(*) from m where note like '%seal%'", ""},
	{"LIKE on free text, a tenth of the rows", "select count(*) from journal where message like '%seal worn%'", ""},
	{"group by a small integer", "select state, count(*), avg(temp) from m group by state", ""},
	{"group by a text", "select note, count(*), max(bar) from m group by note", ""},
	{"group by a tag and a column", "select hall, state, avg(flow) from m group by hall, state", ""},
	{"histogram by floor()", "select floor(temp), count(*) from m group by floor(temp)", ""},
	{"group by 200,000 lots", "select sum(flow) s from m group by lot order by s desc limit 10", ""},
	{"count distinct", "select count(*) from (select distinct lot from m)", ""},
	{"top 100 rows", "select flow from m order by flow desc limit 100", ""},
	{
		"exact p95 by table", "select tbname, percentile(temp, 95) from m partition by tbname",
		"select tbname, quantile_cont(temp, 0.95) from m group by tbname",
	},
	{
		"approximate p95 by tag", "select hall, apercentile(temp, 95) from m group by hall",
		"select hall, approx_quantile(temp, 0.95) from m group by hall",
	},
	{
		"peak of minute means", "select max(a) from (select avg(flow) a from m partition by tbname interval(1m))",
		"select max(a) from (select avg(flow) a from m group by tbname, ts // 60000)",
	},
	{"sum of all at each time", "select max(s) from (select sum(flow) s from m group by ts)", ""},
	{
		"jumps by diff()", "select count(*) from (select diff(temp) d from m partition by tbname) where d > 0.305",
		"select count(*) from (select temp - lag(temp) over (partition by tbname order by ts) d from m) where d > 0.305",
	},
	{
		"state windows", "select count(*) from (select count(*) c from m partition by tbname state_window(state))",
		"select count(*) from (select state, lag(state) over (partition by tbname order by ts) was from m) where state is distinct from was",
	},
	{
		"join of two tables", "select avg(a.temp * b.temp) from p0 a join p1 b on a.ts = b.ts",
		"select avg(a.temp * b.temp) from m a join m b on a.ts = b.ts where a.tbname = 'p0' and b.tbname = 'p1'",
	},
	{
		"join of two halls",
		"select count(*), avg(a.flow * b.bar) from m a join m b on a.ts = b.ts and a.unit = b.unit where a.hall = 'hall0' and b.hall = 'hall1'", "",
	},
}

// duckProgram runs a statement in the database of the current directory, and prints the rows. With a
// budget in seconds, it then repeats the statement like timeQueries.
const duckProgram = `
import duckdb, json, sys, time
db = duckdb.connect("duck", config={"autoinstall_known_extensions": False})
db.execute("set enable_progress_bar = false")
statement, budget, times = sys.argv[1], float(sys.argv[2]), []
rows = db.execute(statement).fetchall()
while budget and (len(times) < 3 or len(times) < 101 and sum(times) < 1000 * budget):
    start = time.perf_counter()
    db.execute(statement).fetchall()
    times.append(1000 * (time.perf_counter() - start))
db.close()
json.dump({"Rows": rows, "MS": times}, sys.stdout)
`

const duckLoad = `create table m as from read_csv('m.csv', header = false, quote = '''', columns = {
	tbname: 'varchar', hall: 'varchar', unit: 'bigint', ts: 'bigint', "temp": 'double', bar: 'double',
	flow: 'double', state: 'int', lot: 'bigint', note: 'varchar'});
	create table journal as from read_csv('journal.csv', header = false, quote = '''', columns = {ts: 'bigint', message: 'varchar'});
	checkpoint`

func runDuck(t *testing.T, dir, statement string, budgetSeconds float64) (rows [][]any, ms []float64) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "python3", "-c", duckProgram, statement, fmt.Sprint(budgetSeconds))
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	var result struct {
		Rows [][]any
		MS   []float64
	}
	if err == nil {
		err = json.Unmarshal(out, &result)
	}
	if err != nil {
		t.Fatalf("%s in DuckDB: %v\n%s", statement, err, &stderr)
	}
	return result.Rows, result.MS
}

// adHocData returns an INSERT for each table, and the same rows as CSV.
func adHocData(tables, rows int) (inserts [][]byte, csv []byte) {
	notes := []string{"running", "valve closed", "seal worn", "standby", "cleaning"}
	for table := range tables {
		insert := fmt.Appendf(nil, "insert into p%d using m tags ('hall%d', %d) values ", table, table%4, table/4)
		for i := range rows {
			n := table*rows + i
			temp := 50 + 10*math.Sin(float64(i)/300+float64(table)) + float64(noise(50, n, 1))/100
			bar := 4 + math.Cos(float64(i)/90+float64(table)) + float64(noise(100, n, 2))/1000
			row := fmt.Sprintf("%d,%v,%v,%v,%d,%d,'%s'", plantEpoch+i*10*second, round(temp, 2), round(bar, 3),
				float64(noise(30_000, n, 3))/10, noise(4, n/200, 4), noise(200_000, n/5, 5), notes[noise(5, n/50, 6)])
			insert = fmt.Appendf(insert, "(%s)", row)
			csv = fmt.Appendf(csv, "p%d,hall%d,%d,%s\n", table, table%4, table/4, row)
		}
		inserts = append(inserts, insert)
	}
	return inserts, csv
}

// journalData is like adHocData for an event log. Nearly all its messages differ, so no dictionary can stand in for them.
func journalData(tables, rows int) (inserts [][]byte, csv []byte) {
	parts := []string{"seal", "valve", "bearing", "filter", "sensor", "motor", "coupling"}
	findings := []string{"worn", "replaced", "checked", "leaking", "too hot", "cleaned"}
	for table := range tables {
		insert := fmt.Appendf(nil, "insert into j%d using journal tags (%[1]d) values ", table)
		for i := range rows {
			n := table*rows + i
			row := fmt.Sprintf("%d,'order %d: operator %d reports %s %s at pump %d after %d hours'", plantEpoch+i*10*second,
				noise(1_000_000, n, 7), noise(50, n, 8), parts[noise(len(parts), n, 9)], findings[noise(len(findings), n, 10)],
				table, noise(9000, n, 11))
			insert = fmt.Appendf(insert, "(%s)", row)
			csv = fmt.Appendf(csv, "%s\n", row)
		}
		inserts = append(inserts, insert)
	}
	return inserts, csv
}

func measureAdHoc(t *testing.T, r *report, sizes []int) {
	tables, rows := sizes[0], sizes[1]
	journalRows := max(rows/10, 1)
	inserts, csv := adHocData(tables, rows)
	journalInserts, journalCSV := journalData(tables, journalRows)

	dir, withDuck := t.TempDir(), true
	if err := exec.CommandContext(t.Context(), "python3", "-c", "import duckdb").Run(); err != nil {
		t.Logf("DuckDB is left out: import duckdb in python3: %v", err)
		withDuck = false
	}
	if withDuck {
		for name, content := range map[string][]byte{"m.csv": csv, "journal.csv": journalCSV} {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		runDuck(t, dir, duckLoad, 0)
	}

	pairs := startPairs(t, defaultVgroups)
	for _, s := range pairs {
		programs.Query(t, s.sql, `create stable m (ts timestamp, temp double, bar double, flow double, state int, lot bigint, note varchar(20))
			tags (hall varchar(8), unit int)`)
		programs.Query(t, s.sql, "create stable journal (ts timestamp, message varchar(100)) tags (pump int)")
		s.write(slices.Concat(inserts, journalInserts), 1)
		s.flush()
		s.checkCount("m", tables*rows)
		s.checkCount("journal", tables*journalRows)
	}

	for _, a := range adHocQueries {
		if !isSelected(a.name) {
			continue
		}
		q := query{sql: a.sql}
		ours, err := pairs[0].result(q)
		pairs[0].must(err)
		for _, s := range pairs[1:] {
			theirs, err := s.result(q)
			s.must(err)
			a.compare(t, s.name, ours, theirs)
		}
		timeQueries(r, pairs, fixed(a.name, q), nil)
		if withDuck {
			theirs, times := runDuck(t, dir, cmp.Or(a.duckSQL, a.sql), budget.Seconds())
			a.compare(t, duckName, ours, theirs)
			for _, ms := range times {
				r.add(a.name+", ms", &system{name: duckName}, ms)
			}
		}
	}

	for _, s := range pairs {
		if s.master().HTTP != s.address {
			t.Logf("%s: the master has changed during the run, so some times are those of the other host", s.name)
		}
	}
}

// compare compares two results in any order. Approximate percentiles may differ by 1%.
func (a adHocQuery) compare(t *testing.T, other string, ours, theirs [][]any) {
	resultset.Sort(ours)
	resultset.Sort(theirs)
	near := func(x, y []any) bool { return x[0] == y[0] && math.Abs(x[1].(float64)/y[1].(float64)-1) <= 0.01 }
	if strings.Contains(a.sql, "apercentile") && slices.EqualFunc(ours, theirs, near) {
		return
	}
	if err := resultset.Diff(ours, theirs); err != nil {
		t.Errorf("%s differs from %s: %v", a.name, other, err)
	}
}
