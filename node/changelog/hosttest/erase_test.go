package hosttest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// pause separates the times of statements, because the clock of a test stands still.
func pause() { time.Sleep(time.Second) }

func TestPurgeErasesRecordsOfATable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		p.overwrite("d.t", "d.p1", "d.p2")
		testhost.CheckRejected(t, p.Client, "PURGE TABLE d.t", errcode.NoTable, "trash")
		p.run("DROP TABLE d.p1", "PURGE TABLE d.p1")
		p.CheckCells(listTables, "p2 t")
		p.run("DROP STABLE d.pumps", "PURGE TABLE d.pumps")
		p.CheckCells(listTables, "t")

		// A collector creates a table again that was dropped by mistake.
		pause()
		p.run("DROP TABLE d.t")
		pause()
		p.run("CREATE TABLE d.t (ts TIMESTAMP, v DOUBLE)")
		pause()
		p.run("INSERT INTO d.t VALUES (@0, 8) (@0, 9)", "DROP TABLE d.t")
		ids := p.Column("SHOW d.DROPPED TABLES", "id")
		p.run("UNDROP TABLE d.t ID "+ids[0], "PURGE TABLE d.t")
		p.CheckCells(listValues, "1 2")
	})
}

func TestPurgeErasesRecordsOfDeletedRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.run("INSERT INTO d.p1 VALUES (@0, 1) (@1, 2) (@2, 3) (@3, 4) d.p2 VALUES (@1, 5)",
			"INSERT INTO d.p1 VALUES (@0, 0) (@1, 0) (@2, 0) (@3, 0) d.p2 VALUES (@1, 0)", "INSERT INTO d.p1 VALUES (@1, 6)",
			"DELETE FROM d.pumps WHERE site = 'north' AND ts BETWEEN @1 AND @2")
		pause()
		p.run("INSERT INTO d.p1 VALUES (@1, 7) (@1, 8)")
		const list = "SELECT old_value FROM change_log.d ORDER BY old_value"
		p.CheckCells(list, "0 1 2 3 4 5 7")

		p.run("PURGE DELETE FROM d.pumps")
		p.CheckCells(list, "1 4 5 7")
		p.run("DELETE FROM d.p2", "PURGE DELETE FROM d.p2")
		p.CheckCells(list, "1 4 7")
	})
}

func TestRecordsEndWithTheDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t, "dropGrace 10s")
		p.overwrite("d.t", "d.p1")
		p.run("DROP TABLE d.p1")
		p.AwaitCells("SHOW d.DROPPED TABLES", "")
		p.CheckCells(listTables, "p1 t")

		recreate := func() {
			pause()
			p.run("CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.new (ts TIMESTAMP, v INT)")
			p.overwrite("d.new")
		}
		p.run("DROP DATABASE d")
		recreate()
		p.CheckCells(listTables, "new p1 t")
		p.AwaitCells(listTables, "new")

		p.run("DROP DATABASE d", "PURGE DATABASE d")
		p.CheckCells(listTables, "")
		recreate()
		p.run("DROP DATABASE d PURGE")
		p.CheckCells(listTables, "")
	})
}

func TestMergedRowsKeepTheirRecords(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.overwrite("d.t")
		p.run("DROP TABLE d.t", "CREATE TABLE d.t (ts TIMESTAMP, v DOUBLE)")
		pause()
		p.run("UNDROP TABLE d.t", "PURGE TABLE d.t", "DROP DATABASE d", "CREATE DATABASE d")
		pause()
		p.run("UNDROP DATABASE d", "PURGE DATABASE d")
		p.CheckCells("REVERT d.t WHERE true", "1")
	})
}

func TestNamesakeGetsNoRecords(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.overwrite("d.t")
		mal := p.account("mal", "READ ON change_log.*")
		p.run("ALTER USER mal CREATEDB 1", "DROP DATABASE d")
		pause()
		p.runAs(mal, "CREATE DATABASE d KEEP 1m DURATION 1m VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, v INT)",
			"INSERT INTO d.t VALUES (NOW, 5) (NOW, 6)")
		checkSeparate := func() {
			t.Helper()
			expect.Equal(t, fmt.Sprint(programs.Query(t, mal, listValues).Data), "[[5 6]]")
			p.CheckCells(listValues, "1 2 5 6")
		}
		time.Sleep(70 * time.Second)
		checkSeparate()

		p.run("UNDROP DATABASE d AS former")
		checkSeparate()
		p.run("DROP DATABASE former PURGE")
		p.CheckCells("SELECT COUNT(*) FROM change_log.d WHERE old_value = 1", "0")
	})
}

func TestRecordsEndWithKeep(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.overwrite("d.t")
		p.run("CREATE DATABASE brief KEEP 2m DURATION 1m VGROUPS 1", "CREATE TABLE brief.t (ts TIMESTAMP, v INT)",
			"INSERT INTO brief.t VALUES (NOW, 1) (NOW, 2)")
		time.Sleep(100 * time.Second)
		p.CheckCells("SELECT old_value FROM change_log.brief", "1")
		time.Sleep(20 * time.Second)
		p.CheckCells("SELECT old_value FROM change_log.brief", "")
		p.CheckCells(listTables, "t")
	})
}

func TestForecastDisplacesNoCorrection(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const diskBytes, rows = 2 << 20, 2000
		p := startPlant(t)
		p.Services(0).Changes.DiskBytes = func() uint64 { return diskBytes }
		p.overwrite("d.t", "d.p1")

		model, random := p.account("model", "INSERT ON d.*"), rand.New(rand.NewPCG(1, 1))
		for range 12 {
			var values strings.Builder
			for i := range int64(rows) {
				fmt.Fprintf(&values, " (%d, %v)", p.start+1+i, random.Float64())
			}
			p.runAs(model, "INSERT INTO d.p1 VALUES"+values.String())
			time.Sleep(3 * time.Second)
		}

		programs.AwaitSeen(t, "the alarm", func() (bool, string) {
			alarms := fmt.Sprint(p.Query("SHOW ALARMS").Data)
			return strings.Contains(alarms, "CHANGE_LOG_FULL") && strings.Contains(alarms, "ALTER TABLE d.pumps CHANGES 0"), alarms
		})
		p.CheckCells("SELECT tbl FROM change_log.d WHERE account = 'root' ORDER BY tbl", "p1 t")
		log, _ := p.Services(0).Cluster.View().ChangeLog()
		v, _ := p.Services(0).Cluster.Vnode(log.Groups[0])
		size, _ := v.Size()
		if kept := p.Int("SELECT COUNT(*) FROM change_log.d"); size > diskBytes/20 || kept < rows {
			t.Errorf("%d records take %d bytes", kept, size)
		}

		p.run("ALTER STABLE d.pumps CHANGES 0")
		programs.Await(t, "the alarm ends", func() bool { return !strings.Contains(programs.ActiveAlarms(t, p.Client), "CHANGE_LOG_FULL") })
	})
}
