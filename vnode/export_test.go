package vnode

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// sensorLeader returns a leader with a super table, and a USING clause for its children.
func sensorLeader(t *testing.T, cfg Config) (*Vnode, *op.Using) {
	v, _ := leader(t, cfg)
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []sql.Column{{Name: "x", Type: sql.TypeInt}}})
	return v, &op.Using{Stable: "st", Tags: []sql.Value{{}}}
}

// An export is a point-in-time view. It includes tables that are dropped while it is open.
func TestExport(t *testing.T) {
	v, using := sensorLeader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "plain", Columns: tableColumns(sensorColumns...)})
	write(t, v, op.CreateChild{Name: "empty", Using: *using})
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: numbers(1, 1, 1, 2, 2, 2)}, {Table: "plain", Rows: numbers(1, 1, 1)}}})
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: numbers(2, 3, 3, 3, 3, 3)}}})
	e := export(t, v, func() {
		write(t, v, op.Trash{Name: "plain"})
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: numbers(4, 4, 4)}, {Table: "b", Using: using, Rows: numbers(4, 4, 4)}}})
	})
	if len(e.Tables) != 3 || len(e.Tables["plain"]) != 1 || len(e.Tables["a"]) != 3 {
		t.Errorf("got %v, want empty, plain with a row and a with three", e.Tables)
	}
}

const dayMillis = 24 * 60 * 60 * 1000

// The digest of a day changes if and only if the exported data of that day changes. The days lie
// around the start of 1970, where timestamps change their sign.
func TestDigestsOfDays(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Keep = 100 * 365 * 24 * time.Hour
	v, using := sensorLeader(t, cfg)
	insert := func(table string, times ...int64) op.Insert {
		rows := numbers(make([]float64, 3*len(times))...)
		rows.Timestamps = times
		return op.Insert{Tables: []op.TableRows{{Table: table, Using: using, Rows: rows}}}
	}
	restored := insert("b", dayMillis+5)
	restored.Tables[0].HLCTime, restored.Tables[0].Origin = hlc.At(testNow.Add(-time.Hour)), testCluster
	var before []scan.Day
	for _, step := range []struct {
		name    string
		ops     []op.Op
		changed []int64
	}{
		{"one block over three days", []op.Op{insert("a", -1, 0, dayMillis-1, dayMillis)}, []int64{-1, 0, 1}},
		{"a new day", []op.Op{insert("a", 5*dayMillis)}, []int64{5}},
		{"a late row", []op.Op{insert("a", -dayMillis)}, []int64{-1}},
		{"a row written again", []op.Op{insert("a", 0)}, []int64{0}},
		{"a table without rows", []op.Op{op.CreateChild{Name: "b", Using: *using}}, nil},
		{"a row with an old version", []op.Op{restored}, []int64{1}},
		{"the same once more", []op.Op{restored}, nil},
		{"a recreated table", []op.Op{op.Trash{Name: "b"}, restored}, []int64{1}},
		{"another tag", []op.Op{op.SetTags{Table: "b", Names: []string{"x"}, Tags: []sql.Value{{Type: sql.TypeInt, Int: 1}}}}, []int64{1}},
		{"a table dropped", []op.Op{op.Trash{Name: "b"}}, []int64{1}},
		{"another column", []op.Op{addColumn("st", true, sql.Column{Name: "more", Type: sql.TypeInt})}, []int64{-1, 0, 1, 5}},
	} {
		for _, cmd := range step.ops {
			write(t, v, cmd)
		}
		days := export(t, v, func() {}).Days
		var changed []int64
		for _, d := range days {
			if !slices.ContainsFunc(before, func(o scan.Day) bool { return o.Digest == d.Digest }) {
				changed = append(changed, d.Number)
			}
		}
		if !slices.Equal(changed, step.changed) {
			t.Errorf("%s: days %v have changed, want %v", step.name, changed, step.changed)
		}
		flushAndCompact(t, v)
		if before = export(t, v, func() {}).Days; !slices.Equal(before, days) {
			t.Errorf("%s: compaction changed the days", step.name)
		}
	}
}

// TestDayDigestCoversValues checks that days which differ only in a value have different digests.
func TestDayDigestCoversValues(t *testing.T) {
	digest := func(value float64) [32]byte {
		v, using := sensorLeader(t, testConfig(t.TempDir()))
		rows := op.TableRows{Table: "a", Using: using, Rows: numbers(1, value, 1), HLCTime: hlc.At(testNow.Add(-time.Hour)), Origin: testCluster}
		write(t, v, op.Insert{Tables: []op.TableRows{rows}})
		return export(t, v, func() {}).Days[0].Digest
	}
	one, again, two := digest(1), digest(1), digest(2)
	if one != again || one == two {
		t.Errorf("digests of the values 1, 1 and 2 are %x, %x and %x", one, again, two)
	}
}

// The expired rows of a day are neither exported nor included in its digest.
func TestPartlyExpiredDay(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Keep = 24 * time.Hour
	v, using := sensorLeader(t, cfg)
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: numbers(60e3-dayMillis, 1, 1, 7200e3-dayMillis, 2, 2, 0, 3, 3)}}})
	before := export(t, v, func() {}).Days
	ageTo(t, v, testNow.Add(30*time.Minute))
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: numbers(dayMillis, 5, 5)}}})
	after := export(t, v, func() {}).Days
	if before[0].Rows != 2 || after[0].Rows != 1 || after[0].Digest == before[0].Digest || after[1] != before[1] {
		t.Errorf("the days were %v and are %v", before, after)
	}
}

// checkExport compares an export with the model.
func (g *generator) checkExport(v *Vnode) {
	g.t.Helper()
	e := export(g.t, v, func() {})
	if len(e.Tables) != len(g.tables) {
		g.t.Fatalf("%d tables exported, want %d", len(e.Tables), len(g.tables))
	}
	for name, rows := range g.tables {
		var want []string
		for _, ts := range slices.Sorted(maps.Keys(rows)) {
			line := fmt.Sprint(ts, " ", rows[ts].v)
			for _, c := range g.columnsOf(name) {
				line += " " + valueText(rows[ts].values[c.Name])
			}
			want = append(want, line)
		}
		if i := firstDifference(e.Tables[name], want); i >= 0 {
			g.t.Fatalf("export of table %s: %d rows, want %d, first difference at %d", name, len(e.Tables[name]), len(want), i)
		}
	}
}
