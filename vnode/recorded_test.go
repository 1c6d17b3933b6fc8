package vnode

import (
	"encoding/binary"
	"fmt"
	"os"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
)

// recordedStore writes the contents of testdata/store: several files, pages and windows, partial
// rows, a range tombstone and a table with two series.
func recordedStore(t *testing.T) *Vnode {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateStable{Name: "s", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	insert := func(table string, rows *col.Rows) {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: table, Using: &op.Using{Stable: "s", Tags: []col.Value{{}}}, Rows: rows}}})
	}
	for i := range 70 {
		insert(fmt.Sprint("d", i), numbers(1, float64(i), 1))
	}
	insert("d0", numbers(-3e9, 0.5, 5, 2, 2, 2, 3, 3, 3))
	insert("d0", onlyColumn(1, numbers(2, 0, 22, 4, 0, 44)))
	flushAndCompact(t, v)
	deleteUpTo(t, v, "d0", block.Range{From: testNow.UnixMilli() + 3, To: testNow.UnixMilli() + 4}, block.Version{HLCTime: v.AppliedHLCTime(), Origin: testCluster})
	_, err := v.Propose(t.Context(), op.KindNewSeries, binary.AppendUvarint(nil, uint64(v.Table("d0").ID)))
	must(t, err)
	insert("d0", onlyColumn(0, numbers(4, 4.5, 0)))
	flushAndCompact(t, v)
	return v
}

// Every later version must read the files in testdata/store, which have the format of release 0.1.0.
func TestRecordedStore(t *testing.T) {
	today, cfg := recordedStore(t), testConfig(t.TempDir())
	must(t, os.CopyFS((&statedir.Dirs{Root: cfg.Dir}).StatePath(0), os.DirFS("testdata/store")))
	v := openTest(t, cfg, nil)
	wantLines(t, scanText(t, v, scanRequest{Table: "d0"}), "d0 -3000000000 0.5 5", "d0 1 0 1", "d0 2 2 22", "d0 4 4.5 44")
	if got, want := mustDigest(t, v), mustDigest(t, today); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
