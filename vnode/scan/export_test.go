package scan_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// An export is a point-in-time view. It includes tables that are dropped while it is open.
func TestExport(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	using := vtest.CreateSensors(t, v)
	vtest.Write(t, v, op.CreateTable{Name: "plain", Columns: testrows.TableColumns(testrows.SensorColumns...)})
	vtest.Write(t, v, op.CreateChild{Name: "empty", Using: *using})
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: vtest.Numbers(1, 1, 1, 2, 2, 2)}, {Table: "plain", Rows: vtest.Numbers(1, 1, 1)}}})
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: vtest.Numbers(2, 3, 3, 3, 3, 3)}}})
	e := vtest.Export(t, v, func() {
		vtest.Write(t, v, op.Trash{Name: "plain"})
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: vtest.Numbers(4, 4, 4)}, {Table: "b", Using: using, Rows: vtest.Numbers(4, 4, 4)}}})
	})
	if len(e.Tables) != 3 || len(e.Tables["plain"]) != 1 || len(e.Tables["a"]) != 3 {
		t.Errorf("got %v, want empty, plain with a row and a with three", e.Tables)
	}
}

const dayMillis = 24 * 60 * 60 * 1000

// The digest of a day changes if and only if the exported data of that day changes. The days lie
// around the start of 1970, where timestamps change their sign.
func TestDigestsOfDays(t *testing.T) {
	cfg := vnode.Config{Keep: 100 * 365 * 24 * time.Hour}
	v, _ := replica.Leader(t, cfg)
	using := vtest.CreateSensors(t, v)
	insert := func(table string, times ...int64) op.Insert {
		rows := vtest.Numbers(make([]float64, 3*len(times))...)
		rows.Timestamps = times
		return op.Insert{Tables: []op.TableRows{{Table: table, Using: using, Rows: rows}}}
	}
	restored := insert("b", dayMillis+5)
	restored.Tables[0].HLCTime, restored.Tables[0].Origin = hlc.At(vtest.Now.Add(-time.Hour)), vtest.Cluster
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
		{"another tag", []op.Op{op.SetTags{Table: "b", Names: []string{"x"}, Tags: []col.Value{{Type: col.TypeInt, Int: 1}}}}, nil},
		{"a table dropped", []op.Op{op.Trash{Name: "b"}}, []int64{1}},
		{"another column", []op.Op{vtest.AddColumn("st", true, col.Column{Name: "more", Type: col.TypeInt})}, []int64{-1, 0, 1, 5}},
	} {
		for _, cmd := range step.ops {
			vtest.Write(t, v, cmd)
		}
		days := vtest.Export(t, v, func() {}).Days
		var changed []int64
		for _, d := range days {
			if !slices.ContainsFunc(before, func(o scan.Day) bool { return o.Digest == d.Digest }) {
				changed = append(changed, d.Number)
			}
		}
		if !slices.Equal(changed, step.changed) {
			t.Errorf("%s: days %v have changed, want %v", step.name, changed, step.changed)
		}
		vtest.FlushAndCompact(t, v)
		if before = vtest.Export(t, v, func() {}).Days; !slices.Equal(before, days) {
			t.Errorf("%s: compaction changed the days", step.name)
		}
	}
}

// TestDayDigestCoversValues checks that days which differ only in a value have different digests.
func TestDayDigestCoversValues(t *testing.T) {
	digest := func(value float64) [32]byte {
		v, _ := replica.Leader(t, vnode.Config{})
		using := vtest.CreateSensors(t, v)
		rows := op.TableRows{Table: "a", Using: using, Rows: vtest.Numbers(1, value, 1), HLCTime: hlc.At(vtest.Now.Add(-time.Hour)), Origin: vtest.Cluster}
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{rows}})
		return vtest.Export(t, v, func() {}).Days[0].Digest
	}
	one, again, two := digest(1), digest(1), digest(2)
	if one != again || one == two {
		t.Errorf("digests of the values 1, 1 and 2 are %x, %x and %x", one, again, two)
	}
}

// The expired rows of a day are neither exported nor included in its digest.
func TestPartlyExpiredDay(t *testing.T) {
	cfg := vnode.Config{Keep: 24 * time.Hour}
	v, _ := replica.Leader(t, cfg)
	using := vtest.CreateSensors(t, v)
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: vtest.Numbers(60e3-dayMillis, 1, 1, 7200e3-dayMillis, 2, 2, 0, 3, 3)}}})
	before := vtest.Export(t, v, func() {}).Days
	vtest.AgeTo(t, v, vtest.Now.Add(30*time.Minute))
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Rows: vtest.Numbers(dayMillis, 5, 5)}}})
	after := vtest.Export(t, v, func() {}).Days
	if before[0].Rows != 2 || after[0].Rows != 1 || after[0].Digest == before[0].Digest || after[1] != before[1] {
		t.Errorf("the days were %v and are %v", before, after)
	}
}

// batchesOf lists the table and the rows of each batch of a day, with * for a block.
func batchesOf(t *testing.T, v *vnode.Vnode, day int64) string {
	var list []string
	vtest.Must(t, v.Export(t.Context(), func(ctx context.Context, e *scan.Export) error {
		if _, err := e.Days(ctx, block.Ranges{block.Range{}.OrAllTime()}, func(int) error { return nil }); err != nil {
			return err
		}
		return e.Rows(ctx, day, func(b *scan.ExportBatch) error {
			if b.Block.Data != nil {
				list = append(list, fmt.Sprint(b.Table.Name, "*", b.Block.Rows))
			} else {
				list = append(list, fmt.Sprint(b.Table.Name, b.Rows.Len()))
			}
			return nil
		})
	}))
	return strings.Join(list, " ")
}

// A table's turn ends only with a copied block, so the order of the batches shows which were copied.
func TestExportCopiesUnchangedBlocks(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	using := vtest.CreateSensors(t, v)
	day := vtest.Now.UnixMilli()/dayMillis - 1
	at := func(row int64) int64 { return day*dayMillis + (row-4000)*1000 } // the first block begins on the day before
	insert := func(table string, from, to int64) op.Insert {
		rows := col.NewRows(testrows.SensorColumns, 0)
		for row := from; row < to; row++ {
			rows.Timestamps = append(rows.Timestamps, at(row))
			rows.Columns[0].Floats = append(rows.Columns[0].Floats, float64(row)/4)
			rows.Columns[1].Ints = append(rows.Columns[1].Ints, to-row)
		}
		return op.Insert{Tables: []op.TableRows{{Table: table, Using: using, Rows: rows}}}
	}
	vtest.Write(t, v, insert("a", 0, 3*4096)) // its blocks have one version each
	for from := int64(0); from < 3*4096; from += 48 {
		vtest.Write(t, v, insert("b", from, from+48))
	}
	vtest.FlushAndCompact(t, v)
	for _, step := range []struct {
		name, batches string
		change        op.Op
	}{
		{"files", "a*96 a*4096 b*96 b*4096 a*4096 b*4096", nil},
		{"a row in memory", "a*96 a*4096 b*96 b*4096 a*4096 b*4096 a1", insert("a", 20_000, 20_001)},
		{"an overwritten row", "a*4096 a*96 a*4096 b*96 b*4096 a1 b*4096", insert("a", 5000, 5001)},
		{"a deleted row", "a*4096 a*96 a*4096 b*4096 b*95 b*4096 a1", op.Delete{Table: "b", Range: block.Range{From: at(5000), To: at(5001)}}},
		{"a new column", "a*4096 a*4096 a*97 b*4096 b*4096 b*95", vtest.AddColumn("st", true, col.Column{Name: "more", Type: col.TypeInt})},
	} {
		if step.change != nil {
			vtest.Write(t, v, step.change)
		}
		if got := batchesOf(t, v, day); got != step.batches {
			t.Errorf("%s: got the batches %s, want %s", step.name, got, step.batches)
		}
		vtest.Export(t, v, func() {}) // compares them with the decoded rows and versions
	}
}
