package hosttest

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// These tests follow the rollup guide, the page on older data, and the advice of errors about HELD_AVG.

const (
	guide     = "guides/data/rollups.md"
	olderData = "reference/older-data.md"
)

// quoted returns the first text of a page that matches pattern, or its group if it has one.
func quoted(t *testing.T, page, pattern string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(docs.Read(t, page))
	if m == nil {
		t.Fatalf("%s lacks %s", page, pattern)
	}
	return m[len(m)-1]
}

// createGuideStream creates the guide's stream, with the limit that the guide gives for a kind of device.
func (p heldPlant) createGuideStream(t *testing.T, devices string) {
	call := quoted(t, guide, `\| `+devices+".*`(HELD_AVG.*?)`")
	statement := quoted(t, guide, `(?s)CREATE STREAM hourly.*?;`)
	p.Exec(regexp.MustCompile(`HELD_AVG\(.*?\)`).ReplaceAllString(statement, call))
	awaitReady(p.Cluster)
}

// storeAsRelease4 stores a stream without the checks of CREATE STREAM.
func (p heldPlant) storeAsRelease4(name, table, query string) {
	r := meta.Rollup{
		Name:   name,
		Owner:  "root",
		Source: sql.TableName{Database: "plant", Name: table},
		Target: sql.TableName{Database: "history", Name: table},
	}
	r.Text = meta.SQL(fmt.Sprintf("CREATE STREAM %s OWNER root TIMEZONE 'UTC' INTO %s AS %s", name, r.Target, query))
	vtest.Must(p.T, p.Services(0).Rollups.Host.Exec(p.T.Context(), command.CreateRollup{Rollup: r}))
	awaitReady(p.Cluster)
}

// pollThroughTwoGateways writes 10 kW every five minutes for twelve days. The tag host changes after two.
func (p heldPlant) pollThroughTwoGateways() {
	var lines []string
	for minute := 0; minute < 12*1440; minute += 5 {
		gateway := min(minute/(2*1440), 1) + 1
		ts := p.start.Add(time.Duration(minute) * time.Minute).UnixMilli()
		lines = append(lines, fmt.Sprintf("pumps,pump=1,host=gateway%d flow=1,kw=10,running=true %d", gateway, ts))
	}
	p.Write("plant", lines...)
}

// checkHourlyMeans checks the sums of the hourly means of running and kw. They show for how long each series is held.
func (p heldPlant) checkHourlyMeans(t *testing.T, want string) {
	t.Helper()
	awaitReady(p.Cluster)
	p.CheckCells("SELECT SUM(running__avg), SUM(kw) FROM history.pumps", want)
}

func TestChangedTagEndsSeries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.pollThroughTwoGateways()
		p.createGuideStream(t, "are polled")
		p.checkHourlyMeans(t, "290 2900") // 288 hours, and the limit after each of the two series
	})
}

func TestStreamNeedsLimit(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		const create = "CREATE STREAM s INTO history.* AS SELECT _wstart, %s FROM plant.* PARTITION BY tbname INTERVAL(1h)"
		for _, devices := range []string{"polled", "only changes"} {
			advice := adviceOf(t, p.Client, fmt.Sprintf(create, "HELD_AVG(*)"), devices+`.*?HELD_AVG\(.*?\)`)
			p.Exec(fmt.Sprintf(create, advice[strings.Index(advice, "HELD_AVG"):]), "DROP STREAM s")
		}
	})
}

// The source of the first gateway's hours has expired, so a new stream cannot correct all of its false hours.
func TestChangelogRepairsFalseHours(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.pollThroughTwoGateways()
		p.storeAsRelease4("hourly", "", "SELECT _wstart, held_avg(*), min(*), max(*), last(*) FROM plant.* PARTITION BY tbname INTERVAL(1h)")
		p.CheckCells(fmt.Sprint("SELECT SUM(kw) FROM history.pumps WHERE _rowts < ", p.at(12)), "5280")
		p.expire(6)

		shown := p.Column("SHOW STREAMS", "sql")[0]
		if !strings.Contains(shown, "held_avg(*, 366d)") {
			t.Fatalf("%s lacks the limit", shown)
		}
		p.Exec("DROP STREAM hourly", strings.Replace(shown, "366d", "1h", 1))
		awaitReady(p.Cluster)

		ends := p.Query(quoted(t, olderData, "`(SELECT tbname, LAST.*?history.*?)`"))
		remove := quoted(t, olderData, "`(DELETE FROM history.pumps WHERE tbname.*?)`")
		for i := range ends.Data {
			p.Exec(strings.NewReplacer("TABLE", ends.Text(i, 0), "TIME", ends.Text(i, 1)).Replace(remove))
		}
		p.checkHourlyMeans(t, "288 2880")
	})
}

func TestStreamOfRelease4KeepsItsMeaning(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.Exec("CREATE STABLE plant.m (t TIMESTAMP, v INT) TAGS (n INT)",
			fmt.Sprintf("INSERT INTO plant.a USING plant.m TAGS (1) VALUES (%d, 8) (%d, 0) (%d, 4)", p.at(0), p.at(1), p.at(2.5)))
		p.storeAsRelease4("s", "m",
			fmt.Sprintf("SELECT _wstart, held_avg(v) FROM plant.m WHERE v > 0 AND t >= %d PARTITION BY tbname INTERVAL(24h)", p.at(0)))
		p.expect("`held_avg(v)`", 0, 4, "8 8 6 4")

		dir := filepath.Join(t.TempDir(), "backup")
		vtest.Must(t, backupTool(p.Cluster).Save(t.Context(), []string{"plant"}, dir))
		p.Exec("DROP STREAM s")
		vtest.Must(t, backupTool(p.Cluster).Restore(t.Context(), dir, backups.Selection{Merge: true}))
		p.Exec(fmt.Sprintf("INSERT INTO plant.a VALUES (%d, 2) (%d, 0)", p.at(3), p.at(3.5)))
		p.expect("`held_avg(v)`", 0, 4, "8 8 6 2")
	})
}

// A drive draws 40 kW for six hours and 20 kW for six, and otherwise 1 kW on standby. One reading is bad.
func TestAdviceForConditionOnValue(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		for day, kw := range map[float64]int{0: 40, 0.25: 1, 0.5: 20, 0.75: 1} {
			p.write(day, fmt.Sprintf(`m kw=%d,quality="good"`, kw))
		}
		day := fmt.Sprintf(" _ts >= %d AND _ts < %d PARTITION BY tbname", p.at(0), p.at(1))
		const wrong = "CREATE STREAM x INTO history.x AS SELECT _wstart, HELD_AVG(kw, 30d) FROM plant.m WHERE kw > 5 PARTITION BY tbname INTERVAL(1h)"
		p.CheckCells("SELECT "+adviceOf(t, p.Client, wrong, `HELD_AVG\(IF.*?/ HELD_AVG\(.*?\)`)+" FROM plant.m WHERE"+day, "30")

		p.write(0.125, `m kw=9999,quality="bad"`)
		skip := adviceOf(t, p.Client, wrong, "WHERE IF.*NOT NULL")
		p.CheckCells("SELECT HELD_AVG(kw, 30d) FROM plant.m "+skip+" AND"+day, "15.5")
		p.createStream("HELD_AVG(*, 1d)", skip)
		p.expect("kw", 0, 1, "15.5")

		// The planner never sees the query of a stream whose source is still empty.
		p.Exec("CREATE DATABASE empty VGROUPS 1")
		const create = "CREATE STREAM x INTO other.* AS SELECT _wstart, HELD_AVG(*, 1h) FROM empty.* WHERE kw > 5 PARTITION BY tbname INTERVAL(1h)"
		adviceOf(t, p.Client, create, "condition on the column kw")
	})
}

// An oven is set to 220 in the evening, and to 20 on the next day at 18:00.
func TestPeakIsNotBelowMean(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0.875, "oven setpoint=220")
		p.write(1.75, "oven setpoint=20")
		p.createGuideStream(t, "send only changes")

		peak := "setpoint" + quoted(t, guide, "read `flow(\\w+)` for peaks")
		day := fmt.Sprintf(" FROM history.oven WHERE _rowts >= %d AND _rowts < %d", p.at(1), p.at(2))
		p.CheckCells("SELECT AVG(setpoint), MAX("+peak+")"+day, "170 220")

		// An older summary has no maximum for an hour without values.
		p.Exec("DROP STREAM hourly")
		child := p.Query("SELECT TAGS tbname FROM history.oven").Text(0, 0)
		p.Exec(fmt.Sprintf("INSERT INTO history.`%s` (_ts, setpoint, setpoint__max) VALUES (%d, 230, NULL)", child, p.at(1)))
		older := quoted(t, olderData, "`(MAX.GREATEST.*?)`")
		p.CheckCells("SELECT "+strings.ReplaceAll(older, "flow", "setpoint")+day, "230")
	})
}

// A new pump draws 60 kW from 08:30 to 09:30, and then reports 0. Its state arrives in rows of its own.
func TestEnergyFromSummaries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		for hour, fields := range map[float64]string{8.5: "kw=60,running=true", 8.75: `state="ok",flow=1`, 9: "kw=60", 9.5: "kw=0,running=false"} {
			p.write(hour/24, "pumps,pump=1 "+fields)
		}
		p.Exec(quoted(t, guide, `(?s)CREATE STREAM energy.*?;`))
		awaitReady(p.Cluster)
		p.CheckCells("SELECT hours, kwh FROM ("+quoted(t, guide, `(SELECT .* FROM history.pumps_energy.*);`)+")", "1 60")
	})
}

// A meter gains 1 kWh in each five minutes, and 1,000 more just after a midnight. Each hour counts for its own day.
func TestConsumptionFromSummaries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		var lines []string
		for n := range 2*288 + 1 {
			lines = append(lines, fmt.Sprintf("pumps,pump=1 kwh=%d %d", n+1000*(n/289), p.start.Add(time.Duration(n)*5*time.Minute).UnixMilli()))
		}
		p.Write("plant", lines...)
		p.createGuideStream(t, "are polled")
		daily := strings.Replace(quoted(t, guide, `(SELECT _wstart.*INCREASE.*);`), "1n", "24h", 1)
		p.CheckCells("SELECT kwh FROM ("+daily+") LIMIT 2", "288 1288")
	})
}
