package query

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// BenchmarkFigures measures the daily figures of 8 pumps, each with a row every 10 seconds for 30 days. It reports the CPU
// time of each function, and its ratio to that of HELD_AVG on the same column, and to that of a nested query for the
// same figure. The targets are at most 2 and below 1. The case of several columns runs on the coordinator, and is
// compared with HELD_AVG of one column, so only the second target applies to it.
func BenchmarkFigures(b *testing.B) {
	e, where := createPumps(b, 8, 30, 8640)
	from := " FROM pumps WHERE " + where + " PARTITION BY tbname"
	daily := func(call string) string { return "SELECT _wstart, " + call + from + " INTERVAL(1d)" }
	perDay := func(outer, inner string) string {
		return "SELECT _wstart, " + outer + " FROM (SELECT tbname AS t, " + inner + ") PARTITION BY t INTERVAL(1d)"
	}
	hourly := "_wstart, HELD_AVG(kw, 2d) AS x" + from + " INTERVAL(1h)"
	extremes := func(name string) string {
		return perDay(name+"(x)", fmt.Sprintf("_wstart, IF(PREV_HELD(kw, 2d) > %[1]s(kw), PREV_HELD(kw, 2d), %[1]s(kw)) AS x", name)+from+" INTERVAL(1d)")
	}

	for _, c := range []struct{ name, query, column, nested string }{
		{"total", daily("HELD_TOTAL(kw, 2d)"), "kw", perDay("SUM(x)", hourly)},
		{"min", daily("HELD_MIN(kw, 2d)"), "kw", extremes("MIN")},
		{"max", daily("HELD_MAX(kw, 2d)"), "kw", extremes("MAX")},
		{"starts", daily("HELD_STARTS(run, 2d)"), "run", perDay("SUM(IF(x = 1, 1, 0))", "ts, DIFF(run) AS x"+from)},
		{"longest", daily("HELD_LONGEST(run, 2d)"), "run",
			"SELECT t, MAX(n) FROM (SELECT t, x, COUNT(*) AS n FROM (SELECT _wstart, tbname AS t, HELD_AVG(run, 2d) > 0 AS x" + from +
				" INTERVAL(1m)) PARTITION BY t STATE_WINDOW(x)) WHERE x GROUP BY t"},
		{"increase", daily("INCREASE(total, 100000)"), "total", perDay("SUM(x)", "ts, DIFF(total, 1) AS x"+from)},
		{"across", "SELECT _wstart, SUM(HELD_TOTAL(kw, 2d)) FROM pumps WHERE " + where + " INTERVAL(1d)", "kw",
			"SELECT _wstart, SUM(x) FROM (SELECT " + hourly + ") INTERVAL(1d)"},
		{"columns", daily("HELD_TOTAL(IF(run, kw, 0), 2d)"), "IF(kw > 5, kw, 0)",
			perDay("SUM(x)", "_wstart, HELD_AVG(run, 2d) * HELD_AVG(kw, 2d) AS x"+from+" INTERVAL(1m)")},
	} {
		b.Run(c.name, func(b *testing.B) {
			var spent [3]time.Duration
			for b.Loop() {
				for i, statement := range []string{c.query, daily("HELD_AVG(" + c.column + ", 2d)"), c.nested} {
					before := cpuTime(b)
					run(b, e, statement)
					spent[i] += cpuTime(b) - before
				}
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(1000*spent[0].Seconds()/float64(b.N), "cpu-ms")
			b.ReportMetric(spent[0].Seconds()/spent[1].Seconds(), "of-HELD_AVG")
			b.ReportMetric(spent[0].Seconds()/spent[2].Seconds(), "of-nested")
		})
	}
}

// BenchmarkHeldGroups measures held states and keys, with the rows of BenchmarkFigures. It reports the CPU time of each,
// and its ratio to that of HELD_TOTAL of the same columns. The target is at most 3.
func BenchmarkHeldGroups(b *testing.B) {
	e, where := createPumps(b, 8, 30, 8640)
	from := " FROM pumps WHERE " + where + " PARTITION BY tbname"
	const night = "TO_CHAR(ts, 'hh24') < '07'"
	for _, c := range []struct{ name, query, argument string }{
		{"state", "HELD_TOTAL(kw, 2d)" + from + " STATE_WINDOW(HELD(run, 2d))", "IF(run, kw, 0)"},
		{"state-alone", "_wduration" + from + " STATE_WINDOW(HELD(run, 2d))", "run"},
		{"key", "HELD_TOTAL(kw, 2d)" + from + ", HELD(run, 2d) INTERVAL(1d)", "IF(run, kw, 0)"},
		{"key-increase", "INCREASE(HELD(total, 1m), 100000)" + from + ", HELD(run, 2d)", "IF(run, total, 0)"},
		{"flickering-key", "HELD_TOTAL(run, 2d)" + from + ", HELD(kw, 2d) > 25", "IF(run, kw, 0)"},
		{"tariff", "HELD_TOTAL(kw, 2d)" + from + ", " + night + " INTERVAL(1d)", "kw"},
	} {
		b.Run(c.name, func(b *testing.B) {
			var spent [2]time.Duration
			for b.Loop() {
				for i, statement := range []string{c.query, "HELD_TOTAL(" + c.argument + ", 2d)" + from + " INTERVAL(1d)"} {
					before := cpuTime(b)
					run(b, e, "SELECT "+statement)
					spent[i] += cpuTime(b) - before
				}
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(1000*spent[0].Seconds()/float64(b.N), "cpu-ms")
			b.ReportMetric(spent[0].Seconds()/spent[1].Seconds(), "of-HELD_TOTAL")
		})
	}
}

// BenchmarkDayOfView reads one day from views of 4 pumps, each with a row every 5 minutes. It reports the CPU time
// with ten years of rows, and its ratio to that with one month. The target is at most 2.
func BenchmarkDayOfView(b *testing.B) {
	decade, _ := createPumps(b, 4, 3649, 288) // within the default KEEP
	month, _ := createPumps(b, 4, 30, 288)

	for _, c := range []struct{ name, figure string }{
		{"total", "SUM(HELD_TOTAL(kw, 2d))"},
		{"columns", "SUM(HELD_TOTAL(IF(run, kw, 0), 2d))"},
		{"increase", "SUM(INCREASE(total, 100000))"},
		{"computed", "SUM(INCREASE(NULLIF(total, 0), 100000))"},
	} {
		b.Run(c.name, func(b *testing.B) {
			engines := []*Engine{decade, month}
			view := meta.SQLView{Name: "daily", Query: meta.SQL("SELECT _wstart AS ts, " + c.figure + " FROM pumps INTERVAL(1d)")}
			for _, e := range engines {
				e.cluster.View().Databases[0].Views = []meta.SQLView{view}
			}

			var spent [2]time.Duration
			for b.Loop() {
				for i, e := range engines {
					before := cpuTime(b)
					if rows := run(b, e, "SELECT * FROM daily WHERE ts = TODAY() - 15d"); len(rows) != 1 {
						b.Fatalf("got %q, want one row", rows)
					}
					spent[i] += cpuTime(b) - before
				}
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(1000*spent[0].Seconds()/float64(b.N), "cpu-ms")
			b.ReportMetric(spent[0].Seconds()/spent[1].Seconds(), "of-month")
		})
	}
}

// createPumps writes the files of the super table pumps. It returns a condition on the time that omits the first day.
func createPumps(b *testing.B, pumps, days, rowsPerDay int) (e *Engine, where string) {
	const dayMillis = 86_400_000
	host, e := newHostPair(b, 0, 0)
	run(b, e, "CREATE STABLE pumps (ts TIMESTAMP, run BOOL, kw DOUBLE, total BIGINT) TAGS (hall INT)")
	columns := []col.Column{{Name: "run", Type: col.TypeBool}, {Name: "kw", Type: col.TypeDouble}, {Name: "total", Type: col.TypeBigInt}}
	first, random := (start/dayMillis-int64(days))*dayMillis, rand.New(rand.NewPCG(1, 2))

	for pump := range pumps {
		name := fmt.Sprint("p", pump)
		run(b, e, "CREATE TABLE "+name+" USING pumps TAGS (1)")
		v := host.replicas[route.ShardOf(name, host.view.Databases[0].Groups)]
		for day := range days {
			r := col.NewRows(columns, rowsPerDay)
			for n := int64(day * rowsPerDay); r.Len() < rowsPerDay; n++ {
				r.Timestamps = append(r.Timestamps, first+n*dayMillis/int64(rowsPerDay))
				r.Columns[0].AppendInt(n / 500 % 2)
				r.Columns[1].Floats = append(r.Columns[1].Floats, float64(random.IntN(500))/10)
				r.Columns[2].AppendInt(7 * n % 100_000)
			}
			if _, err := v.Write(b.Context(), op.Statement{Op: op.Insert{Tables: []op.TableRows{{Table: name, Rows: r}}}}); err != nil {
				b.Fatal(err)
			}
		}
	}
	for _, v := range host.replicas {
		if err := v.FlushAndCompact(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	return e, fmt.Sprintf("ts >= %d AND ts < %d", first+dayMillis, first+int64(days)*dayMillis)
}

// cpuTime returns the CPU time of the process, which other load on the machine hardly changes.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
