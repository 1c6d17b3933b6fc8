package hosttest

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A heldPlant has a source with a stream of daily means. Its days are counted from 20 days ago.
type heldPlant struct {
	*testhost.Cluster
	start time.Time
}

func startHeldPlant(t *testing.T) heldPlant {
	c := testhost.Start(t, "dropGrace 0")
	c.Exec("CREATE DATABASE plant VGROUPS 1 KEEP 30d", "CREATE DATABASE history VGROUPS 1")
	return heldPlant{c, time.Now().Truncate(24 * time.Hour).Add(-20 * 24 * time.Hour)}
}

func (p heldPlant) at(day float64) int64 {
	return p.start.Add(time.Duration(day * float64(24*time.Hour))).UnixMilli()
}

func (p heldPlant) write(day float64, line string) {
	p.Write("plant", fmt.Sprint(line, " ", p.at(day)))
}

func (p heldPlant) createStream(items, where string) {
	p.Exec("DROP STREAM IF EXISTS s",
		"CREATE STREAM s INTO history.* AS SELECT _wstart, "+items+" FROM plant.* "+where+" PARTITION BY tbname INTERVAL(24h)")
}

// expect waits until the streams are ready, and checks the results of the days in [from, to).
func (p heldPlant) expect(items string, from, to float64, want string) {
	p.T.Helper()
	awaitReady(p.Cluster)
	p.CheckCells(fmt.Sprintf("SELECT %s FROM history.m WHERE _rowts >= %d AND _rowts < %d", items, p.at(from), p.at(to)), want)
}

// expire lets the rows before a day expire.
func (p heldPlant) expire(day float64) {
	p.Exec(fmt.Sprintf("ALTER DATABASE plant KEEP %dm", (time.Now().UnixMilli()-p.at(day))/60_000))
}

// The numbers are those of the tables in doc.go.
func TestExampleOfPackageComment(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source, err := os.ReadFile("../doc.go")
		vtest.Must(t, err)
		var days []string
		for _, m := range regexp.MustCompile(`(?m)^//\t\w+day((?: +\w+){4})`).FindAllStringSubmatch(string(source), -1) {
			days = append(days, strings.Join(strings.Fields(m[1]), " "))
		}
		if len(days) != 9 {
			t.Fatalf("found the rows %q, want three tables of three days", days)
		}

		const monday, tuesday, wednesday, thursday = 0, 1, 2, 3
		p := startHeldPlant(t)
		expectTable := func(n int) {
			t.Helper()
			p.expect("flow, flow__last, _n, _n_flow", monday, thursday, strings.Join(days[3*n:][:3], " "))
		}
		p.write(monday, "m flow=10")
		p.write(monday+0.5, "m flow=30")
		p.write(wednesday+0.25, "m flow=50")
		p.createStream("HELD_AVG(*, 10d)", "")
		expectTable(0)

		p.write(monday+0.75, "m flow=70")
		expectTable(1)

		p.expire(tuesday)
		p.write(wednesday+0.5, "m flow=14")
		p.AwaitCells(fmt.Sprintf("SELECT HELD_AVG(flow, 366d) FROM plant.m WHERE _ts >= %d AND _ts < %d PARTITION BY tbname",
			p.at(wednesday), p.at(thursday)), "26")
		expectTable(2)
	})
}

func TestHeldValueFollowsChanges(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0.5, "m v=8,on=true")
		p.write(1.25, "m v=4,on=false")
		p.write(15.5, "m v=0")
		p.createStream("HELD_AVG(*, 30d), MAX(*)", "")
		p.expect("v, on__avg, v__max, _n, _n_v", -1, 3, "8 1 8 1 1 5 0.25 8 1 1 4 0 4 0 0")
		p.expect("v, _n_on", 14, 17, "4 0 2 0 0 0")
		p.expect("COUNT(*), SUM(v)", 0, 20, "20 67")

		p.write(3.5, "m v=6") // a late row reaches to the next value, over several passes
		p.expect("v", 2, 17, "4 5 "+strings.Repeat("6 ", 11)+"3 0")
		p.write(14.75, "m v=2")
		p.expect("v", 13, 17, "6 5 1 0")
		p.Exec(fmt.Sprintf("INSERT INTO plant.`%s` (_ts, v) VALUES (%d, NULL)", p.Query("SELECT tbname FROM plant.m").Text(0, 0), p.at(3.5)))
		p.expect("v", 2, 16, strings.Repeat("4 ", 12)+"3.5 1")
		p.Exec(fmt.Sprintf("DELETE FROM plant.m WHERE _ts >= %d AND _ts < %d", p.at(0), p.at(2)))
		p.expect("v, on__avg", 0, 16, "NULL NULL 2 NULL 1 NULL")
	})
}

func TestHeldValueOutlivesItsRow(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(p heldPlant){
		"expiry": func(p heldPlant) { p.expire(5.5) },
		"delete": func(p heldPlant) { p.Exec(fmt.Sprint("DELETE FROM plant.m WHERE _ts < ", p.at(5))) },
		"column": func(p heldPlant) {
			p.Exec("ALTER STABLE plant.m DROP COLUMN v", "ALTER STABLE plant.m ADD COLUMN v DOUBLE")
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				p := startHeldPlant(t)
				p.write(0, "m v=2,w=1")
				p.write(2.5, "m v=8")
				p.write(19, "m w=1") // otherwise the table would expire under the first stream
				p.createStream("AVG(*), LAST(*)", "")
				p.expect("v", 0, 19, "2 8")
				lose(p)
				p.createStream("HELD_AVG(*, 30d)", "")
				p.expect("COUNT(v), SUM(v), SUM(_n_v)", 6, 20, "14 112 0")
				p.write(10.25, "m v=4")
				p.expect("v", 9, 12, "8 5 4")
				p.Exec(fmt.Sprintf("DELETE FROM plant.m WHERE _ts >= %d AND _ts < %d", p.at(9), p.at(12)))
				p.expect("COUNT(v), SUM(v)", 6, 20, "14 112")
				p.expect("v", 2, 3, "8")
			})
		})
	}
}

// The window of the lost value still has a row, whose NULL must not pass for a correction of that value.
func TestHeldValueOutlivesItsRowBesideNull(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.Exec("CREATE STABLE plant.m (ts TIMESTAMP, v INT) TAGS (n INT)",
			fmt.Sprintf("INSERT INTO plant.t USING plant.m TAGS (1) VALUES (%d, 4) (%d, 2) (%d, NULL)", p.at(0), p.at(1), p.at(1.75)))
		p.createStream("HELD_AVG(*, 30d)", "")
		p.expect("v", 0, 3, "4 2 2")
		p.Exec(fmt.Sprint("DELETE FROM plant.m WHERE ts < ", p.at(1.5)))
		p.createStream("HELD_AVG(*, 30d)", "")
		p.expect("v", 0, 3, "4 2 2")
	})
}

func TestHeldCondition(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0, `m mode="run",good=true`)
		p.write(1.75, `m mode="fault",good=true`)
		p.write(3, `m mode="run",good=false`)
		p.createStream("HELD_AVG(mode = 'fault', 60h) AS fault", "WHERE IF(good, mode, NULL) IS NOT NULL")
		p.expect("fault, _n", 0, 20, "0 1 0.25 1 1 0 1 1 1 0")
	})
}

func TestHeldValueOfDroppedColumnStays(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0, "m,id=1 v=3")
		p.write(0, "m,id=2 w=1")
		p.createStream("HELD_AVG(*, 30d)", "")
		p.expect("COUNT(v)", 0, 20, "20")
		p.Exec("ALTER STABLE plant.m DROP COLUMN v")
		p.expect("COUNT(v)", 0, 20, "20")
	})
}

// One query computes only some of the fields, and must leave the held values of the others.
func TestHeldValuesOfManyFields(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		fields := make([]string, 150)
		for i := range fields {
			fields[i] = fmt.Sprintf("f%d=1", i)
		}
		p.write(14, "m f0=5")
		p.write(18, "m "+strings.Join(fields, ","))
		p.createStream("HELD_AVG(*, 30d)", "")
		p.expect("SUM(f0), SUM(f149)", 0, 20, "22 2")
		p.write(16, "m f149=2")
		p.expect("SUM(f0), SUM(f149)", 0, 20, "22 6")
	})
}

func TestHeldValueNeedsNoWrite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		c.Exec("INSERT INTO d.a VALUES (NOW, 7)", "DELETE FROM d.a WHERE ts < NOW - 1m",
			"CREATE STREAM s INTO d.r AS SELECT _wstart, HELD_AVG(v, 1h) AS v FROM d.m PARTITION BY tbname INTERVAL(1s)")
		awaitReady(c)
		c.AwaitCells(fmt.Sprintf("SELECT FIRST(v) FROM d.r WHERE ts > %d", time.Now().UnixMilli()), "7")
	})
}

func TestHeldSeriesDoesNotExpire(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0, "m,id=retired v=1")
		p.write(12, "m,id=standby v=1")
		p.createStream("HELD_AVG(*, 10d)", "")
		p.expect("COUNT(*)", 0, 20, "18")
		p.expire(15)
		p.AwaitCells("SELECT TAGS id FROM plant.m", "standby")
	})
}

func TestRemoteWriteIsNotHeld(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.Exec("CREATE STABLE plant.metrics (ts TIMESTAMP, v DOUBLE) TAGS (labels JSON)",
			fmt.Sprintf(`INSERT INTO plant.up USING plant.metrics TAGS ('{"job":"a"}') VALUES (%d, 1) (%d, 3)`, p.at(0), p.at(0.75)))
		p.createStream("HELD_AVG(*, 30d)", "")
		awaitReady(p.Cluster)
		p.CheckCells("SELECT v FROM history.metrics", "2")
	})
}

func TestExtremesEncloseHeldMean(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.Exec("CREATE STABLE plant.m (ts TIMESTAMP, i TINYINT, f FLOAT, u BIGINT UNSIGNED) TAGS (n INT)",
			"CREATE TABLE plant.a USING plant.m TAGS (1)")
		insert := func(day float64, v int) {
			p.Exec(fmt.Sprintf("INSERT INTO plant.a VALUES (%d, %d, %[2]d, %[2]d)", p.at(day), v))
		}
		expect := func(from, to float64, want string) {
			t.Helper()
			for _, field := range []string{"i", "f", "u"} {
				p.expect(fmt.Sprintf("%s__min, %[1]s, %[1]s__max", field), from, to, want)
			}
		}
		insert(0, 100)
		insert(2.75, 20)
		insert(3.5, 40)
		insert(4, 10) // the previous value ends with its window
		p.createStream("HELD_AVG(*, 30d), MIN(*), MAX(*)", "")
		expect(1, 5, "100 100 100 20 80 100 20 30 40 10 10 10")

		insert(0.5, 60)
		expect(1, 3, "60 60 60 20 50 60")

		p.expire(1.5)
		insert(2.875, 4)
		expect(2, 3, "4 48 60")
	})
}

// In each case, the mean of day 2 lies between that day's own values.
func TestExtremesIncludeHeldValue(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		for id, day := range map[string]float64{"held": 1.875, "lapsed": 0.5, "replaced": 1.875} {
			p.write(day, "m,id="+id+" v=220")
			p.write(2.125, "m,id="+id+" v=20")
			p.write(2.5, "m,id="+id+" v=200")
		}
		p.write(2, "m,id=replaced v=100")
		p.createStream("HELD_AVG(*, 36h), MIN(*), MAX(*)", "")
		expect := func(id, want string) {
			t.Helper()
			awaitReady(p.Cluster)
			p.CheckCells(fmt.Sprintf("SELECT v__min, v__max FROM history.m WHERE id = '%s' AND _rowts = %d", id, p.at(2)), want)
		}
		expect("held", "20 220")
		expect("lapsed", "20 200")
		expect("replaced", "20 200")

		p.write(1.9375, "m,id=held v=10")
		expect("held", "10 200")

		// Only the target still has the previous value.
		p.expire(1.96)
		p.write(2.75, "m,id=held v=210")
		p.write(2.75, "m,id=replaced v=210")
		expect("held", "10 210")
		expect("replaced", "20 210")
	})
}

// A row that has only other columns does not end a held value, although the expression has a result for it.
func TestHeldExpressionSkipsOtherRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0, "m kw=40")
		p.write(0.25, "m door=true")
		p.write(0.5, "m kw=1")
		p.createStream("HELD_AVG(IF(kw > 5, kw, 0), 1d) AS mean, HELD_TOTAL(IF(kw > 5, kw, 0), 1d) AS kwh", "")
		p.expect("mean, kwh", 0, 1, "20 480")
	})
}

func TestHeldTotalContinuesExpiredValue(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startHeldPlant(t)
		p.write(0.5, "m kw=10")
		p.createStream("HELD_TOTAL(kw, 30d) AS kwh", "")
		p.expect("kwh", 0, 3, "120 240 240")

		p.expire(1.5)
		p.write(3.25, "m kw=20")
		p.expect("kwh", 0, 5, "120 240 240 420 480")
	})
}
