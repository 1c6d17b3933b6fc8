package hosttest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// startUnevenPlant has one reading of 100 in an hour, and 59 readings of 0 in the next. Only the second hour has rpm.
func startUnevenPlant(t *testing.T) heldPlant {
	p := startHeldPlant(t)
	p.Exec("CREATE DATABASE days VGROUPS 1")
	lines := []string{fmt.Sprint("m kw=100,on=true ", p.atMinute(0))}
	for minute := 60; minute < 119; minute++ {
		lines = append(lines, fmt.Sprint("m kw=0,on=false,rpm=7i ", p.atMinute(minute)))
	}
	p.Write("plant", lines...)
	return p
}

func (p heldPlant) atMinute(n int) int64 {
	return p.start.Add(time.Duration(n) * time.Minute).UnixMilli()
}

func hourlyStream(items string) string {
	return "CREATE STREAM hourly INTO history.* AS SELECT _wstart, " + items + " FROM plant.* PARTITION BY tbname INTERVAL(1h)"
}

func dailyStream(items string) string {
	return "CREATE STREAM daily INTO days.* AS SELECT _wstart, " + items + " FROM history.* PARTITION BY tbname INTERVAL(24h)"
}

func (p heldPlant) awaitHours() {
	p.T.Helper()
	p.AwaitCells("SELECT COUNT(*) FROM history.m WHERE _n > 0", "2")
}

func TestMeansOfChain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ first, second, results, want string }{
		"AVG":                 {"AVG(*), MAX(*)", "AVG(*), MAX(*)", "ROUND(kw, 2), ROUND(on__avg, 3), rpm, kw__max, _n_kw__weight", "1.67 0.017 7 100 60"},
		"HELD_AVG first":      {"HELD_AVG(*, 1m)", "AVG(*)", "kw, on__avg", "50 0.5"},
		"HELD_AVG second":     {"AVG(*)", "HELD_AVG(*, 1h)", "kw", "50"},
		"named columns":       {"AVG(kw) a, HELD_AVG(kw, 1m) h, SUM(kw) s", "AVG(a) a, AVG(h) h, AVG(s) s", "ROUND(a, 2), h, s", "1.67 50 50"},
		"named, and then all": {"AVG(kw) a, HELD_AVG(kw, 1m) h", "AVG(*)", "ROUND(a, 2), h", "1.67 50"},
		"expressions":         {"AVG(*), MAX(*)", "ROUND(AVG(kw * 6)) a, AVG(kw__max) peak", "a, peak", "10 50"},
		"no aliases":          {"AVG(kw)", "AVG(`avg(kw)`) a", "ROUND(a, 2)", "1.67"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				p := startUnevenPlant(t)
				p.Exec(hourlyStream(c.first), dailyStream(c.second))
				p.AwaitCells("SELECT "+c.results+" FROM days.m", c.want)
			})
		})
	}
}

func TestWeightsPassAlongChain(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startUnevenPlant(t)
		p.Write("plant", fmt.Sprint("m kw=60 ", p.atMinute(6*60)))
		quarters := strings.Replace(dailyStream("AVG(*)"), "24h", "6h", 1)
		p.Exec("CREATE STREAM third INTO long.* AS SELECT _wstart, AVG(*) FROM days.* PARTITION BY tbname INTERVAL(24h)",
			quarters, hourlyStream("AVG(*)"))
		const result = "SELECT ROUND(kw * _n_kw__weight), _n_kw__weight FROM long.m"
		p.AwaitCells(result, "160 61")

		// A count that falls is a correction, and no loss.
		p.Exec(fmt.Sprintf("DELETE FROM plant.m WHERE _ts >= %d AND _ts < %d", p.atMinute(70), p.atMinute(120)))
		p.AwaitCells(result, "160 12")

		// The weights outlive the first stream, but follow one that holds its values.
		p.Exec("DROP STREAM hourly", fmt.Sprintf("DELETE FROM history.m WHERE _ts = %d", p.atMinute(0)))
		p.AwaitCells(result, "60 11")
		p.Exec(hourlyStream("HELD_AVG(*, 1m)"))
		p.AwaitCells(result, "160 3")
	})
}

// The target has a mean without weights, as release 0.7.0 has left it.
func TestStoredChainKeepsItsMeaning(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startUnevenPlant(t)
		p.Exec(hourlyStream("AVG(*)"))
		p.awaitHours()
		p.Exec(dailyStream("HELD_AVG(*, 1h)"))
		p.AwaitCells("SELECT kw FROM days.m", "50")
		p.Exec("DROP STREAM daily", strings.Replace(dailyStream("AVG(*)"), "INTO", "OWNER root INTO", 1))
		p.Write("plant", fmt.Sprint("m kw=20 ", p.atMinute(180)))
		p.AwaitCells("SELECT kw FROM days.m", "40")

		dir := filepath.Join(t.TempDir(), "backup")
		vtest.Must(t, backupTool(p.Cluster).Save(t.Context(), []string{"history"}, dir))
		p.Exec("DROP STREAM daily")
		vtest.Must(t, backupTool(p.Cluster).Restore(t.Context(), dir, backups.Selection{Merge: true}))
		p.Write("plant", fmt.Sprint("m kw=4 ", p.atMinute(240)))
		p.AwaitCells("SELECT kw FROM days.m", "31")

		p.Exec("DROP STREAM daily", dailyStream("AVG(*)"))
		p.AwaitCells("SELECT kw FROM days.m", "2")
	})
}

func TestChainRefusesUnknownWeights(t *testing.T) {
	t.Parallel()
	for problem, statements := range map[string][]string{
		"ignore its WHERE":          {strings.Replace(hourlyStream("AVG(*)"), "PARTITION", "WHERE kw >= 0 PARTITION", 1)},
		"from an expression":        {hourlyStream("AVG(kw + 0) kw")},
		"no stream of this cluster": {hourlyStream("AVG(*)"), "DROP STREAM hourly"},
	} {
		t.Run(problem, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				p := startUnevenPlant(t)
				p.Exec(statements[0])
				p.awaitHours()
				p.Exec(statements[1:]...)

				adviceOf(t, p.Client, dailyStream("AVG(*)"), problem)
				equal := adviceOf(t, p.Client, dailyStream("AVG(kw) kw"), `SUM\(kw\) / COUNT\(kw\)`)
				counted := adviceOf(t, p.Client, dailyStream("AVG(kw) kw"), `SUM\(flow.*?/ SUM\(.*?\)`)
				p.Exec(dailyStream(equal + " a, " + strings.ReplaceAll(counted, "flow", "kw") + " b"))
				p.AwaitCells("SELECT a, ROUND(b, 2) FROM days.m", "50 1.67")
			})
		})
	}
}

func TestSummaryInSourceStopsNoStream(t *testing.T) {
	t.Parallel()
	const means = "CREATE STREAM means INTO plant.m_1h AS SELECT _wstart, AVG(kw) AS mean FROM %s.m PARTITION BY tbname INTERVAL(1h)"
	whole := hourlyStream("HELD_AVG(*, 1m), MIN(*), MAX(*), LAST(*)")
	for name, c := range map[string]struct{ first, second, status string }{
		"created later":        {whole, fmt.Sprintf(means, "plant"), "ready"},
		"created before":       {fmt.Sprintf(means, "plant"), whole, "ready"},
		"without its columns":  {hourlyStream("MAX(kw) kw"), fmt.Sprintf(means, "plant"), "ready"},
		"of another database":  {whole, fmt.Sprintf(means, "days"), "partial"},
		"of all other sources": {whole, "CREATE STREAM means INTO plant.* AS SELECT _wstart, AVG(*) FROM days.* PARTITION BY tbname INTERVAL(1h)", "partial"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				p := startUnevenPlant(t)
				summary := "plant.m_1h"
				if strings.Contains(c.second, "days.*") {
					summary = "plant.other"
					p.Write("days", fmt.Sprint("other kw=1 ", p.atMinute(0)))
				} else {
					p.Write("days", fmt.Sprint("m kw=1 ", p.atMinute(0)))
				}
				p.Exec(c.first, c.second)
				p.AwaitCells("SELECT COUNT(*) > 0 FROM "+summary, "true")

				// The round that computes this hour has seen the summary.
				p.Write("plant", fmt.Sprint("m kw=20 ", p.atMinute(180)))
				p.AwaitCells("SELECT COUNT(*) FROM history.m WHERE _n > 0", "3")
				programs.AwaitSeen(t, "the stream is "+c.status, func() (bool, string) {
					rows := p.Query("SHOW STREAMS")
					namesSummary := strings.Contains(programs.Column(t, rows, "error")[0], summary)
					return programs.Column(t, rows, "status")[0] == c.status && namesSummary == (c.status == "partial"), fmt.Sprint(rows.Data)
				})
			})
		})
	}
}
