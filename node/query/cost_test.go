package query

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// createSensors creates the super table wide, with the columns c0, c1 and so on.
func createSensors(t *testing.T, e *Engine, columns int) {
	var definition strings.Builder
	for i := range columns {
		fmt.Fprintf(&definition, ", c%d BIGINT", i)
	}
	run(t, e, "CREATE STABLE wide (ts TIMESTAMP, quality VARCHAR(8)"+definition.String()+") TAGS (line INT)")
}

// With a field for each sensor, four times the sensors cost about four times as much, and not sixteen.
func TestCostOfFieldPerSensor(t *testing.T) {
	statements := []string{
		"SELECT LAST(*) FROM wide",
		"SELECT FIRST(*) FROM wide WHERE quality = 'good'",
		"SELECT LAST_ROW(*), tbname FROM wide",
		"SELECT * FROM information_schema.ins_columns WHERE table_name = 'wide'",
		"SELECT * FROM information_schema.ins_columns WHERE table_type = 'NORMAL_TABLE'",
		"SELECT * FROM information_schema.ins_columns WHERE col_name = 'c7'",
	}
	allocatedBytes := func(sensors int) (list []uint64) {
		_, e := newHostPair(t, 0, 0)
		e.config.PageBytes = 32 * sensors // as with 20,000 sensors, one group exceeds a page
		createSensors(t, e, sensors)
		insert := []byte("INSERT INTO")
		for i := range sensors {
			insert = fmt.Appendf(insert, " w%04d USING wide TAGS (1) (ts, quality, c%[1]d) VALUES (%d, 'good', 1)", i, start+int64(i))
		}
		run(t, e, string(insert))
		for _, statement := range statements {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			run(t, e, statement)
			runtime.ReadMemStats(&after)
			list = append(list, after.TotalAlloc-before.TotalAlloc)
		}
		return list
	}
	few, many := allocatedBytes(150), allocatedBytes(600)
	for i, statement := range statements {
		if many[i] > 7*few[i] {
			t.Errorf("%s allocates %d KiB, and %d KiB for four times the sensors", statement, few[i]>>10, many[i]>>10)
		}
	}
}

// Each site has its own sensors. The rows of one site must not cost the columns of the others.
func TestCostOfAbsentColumns(t *testing.T) {
	const tables = 40
	allocations := func(function string, ownColumns, absentColumns int) float64 {
		h, e := newHostPair(t, 0, 0)
		for site, columns := range map[string]int{"a": ownColumns, "b": absentColumns} {
			var definition strings.Builder
			for i := range columns {
				fmt.Fprintf(&definition, ", %s%d BIGINT", site, i)
			}
			h.addDatabase(t, site, "CREATE STABLE $.wide (ts TIMESTAMP"+definition.String()+") TAGS (line INT)")
		}
		run(t, e, fmt.Sprintf("INSERT INTO b.w USING b.wide TAGS (1) (ts, b0) VALUES (%d, 1)", start-1))
		query := func() { run(t, e, "SELECT "+function+"(*) FROM `*`.wide") }
		withoutRows := testing.AllocsPerRun(1, query)
		for i := range tables {
			run(t, e, fmt.Sprintf("INSERT INTO a.w%02d USING a.wide TAGS (1) (ts, a0) VALUES (%d, 1)", i, start+int64(i)))
		}
		return testing.AllocsPerRun(1, query) - withoutRows
	}
	const absentColumns = 500
	for _, function := range sample.From(t, []string{"LAST", "LAST_ROW"}) {
		for _, ownColumns := range []int{2, catalog.ManyColumns + 1} {
			if got := allocations(function, ownColumns, absentColumns); got > tables*absentColumns/2 {
				t.Errorf("%s of %d tables with %d columns makes %v allocations", function, tables, ownColumns, got)
			}
		}
	}
}

// A goroutine that waits while it holds the only CPU slot would stall the others until it loses the slot.
func TestPatternWaitsWithoutCPUSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, e := newHostPair(t, 0, 0)
		for _, name := range []string{"a", "b", "c"} {
			h.addDatabase(t, name, "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)", "INSERT INTO $.pumps VALUES (NOW, 2)")
		}
		e.cpu = cpu.NewScheduler(1)
		began := time.Now()
		got := run(t, e, "SELECT SUM(flow) FROM `*`.pumps")
		if took := time.Since(began); took > 0 || got[0] != "6" {
			t.Errorf("got %s after %v of fake time", got, took)
		}
	})
}

// Each level of nesting plans those below it again, which must not take quadratic memory.
func TestPushdownIsBounded(t *testing.T) {
	_, e := newHostPair(t, 64<<20, 10)
	statement := "SELECT * FROM st"
	for range 100 {
		statement = "SELECT * FROM (" + statement + ") WHERE v IN (0" + strings.Repeat(", 1", 100) + ")"
	}
	if got := run(t, e, statement); len(got) != 4 {
		t.Errorf("got %q", got)
	}
}

// tnode export selects *, and beside it a CAST of each text column.
func TestStarWithNamedColumns(t *testing.T) {
	const columns = sql.MaxColumns - 2
	var definition, items strings.Builder
	for i := range columns {
		fmt.Fprintf(&definition, ", c%d INT", i)
	}
	for i := range sql.NarrowColumns - 1 {
		fmt.Fprintf(&items, ", CAST(c%d AS BIGINT)", i)
	}
	h, e := newHostPair(t, 0, 0)
	h.addDatabase(t, "a", "CREATE STABLE $.wide (ts TIMESTAMP"+definition.String()+") TAGS (line INT)",
		fmt.Sprintf("INSERT INTO $.w USING $.wide TAGS (1) (ts, c0) VALUES (%d, 1)", start))
	got := strings.Join(run(t, e, "SELECT *"+items.String()+" FROM a.wide ORDER BY tbname, ts"), ", ")
	if want := 1 + columns + sql.NarrowColumns; len(strings.Fields(got)) != want {
		t.Errorf("got %.200s, want a row of %d values", got, want)
	}
}
