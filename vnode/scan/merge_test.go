package scan_test

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

type cell struct {
	time   int64
	column string
}

// cellsOf returns the integers of table t.
func cellsOf(t *testing.T, v *vnode.Vnode) map[cell]int64 {
	cells := map[cell]int64{}
	vtest.Must(t, vtest.ScanRows(t, v, vtest.ScanRequest{Table: "t"}, func(_ *catalog.Table, rows *col.Rows) error {
		for _, c := range rows.Columns {
			for row, ts := range rows.Timestamps {
				if !c.Nulls.Get(row) {
					cells[cell{ts, c.Name}] = c.Ints[row]
				}
			}
		}
		return nil
	}))
	return cells
}

// Each block has other columns, and all of them overlap.
func TestOverlappingBlocksNeedLittleMemory(t *testing.T) {
	const width = 800
	blocks, limit := sample.Size[int64](300, 150), sample.Size[int64](32, 18) // MiB
	for name, rowsPerBlock := range map[string]int64{"stuck timestamp": 1, "stuck first row": 2} {
		t.Run(name, func(t *testing.T) {
			v, _ := replica.Leader(t, vnode.Config{})
			columns := vtest.WidestColumns()[1:]
			vtest.Write(t, v, op.CreateTable{Name: "t", Columns: testrows.TableColumns(columns...)})
			want := map[cell]int64{}
			for i := range blocks {
				rows := col.NewRows(columns[i:][:width], 0)
				for row := range rowsPerBlock {
					ts := vtest.Now.UnixMilli() + row*(1+i)
					rows.Timestamps = append(rows.Timestamps, ts)
					for j := range rows.Columns {
						value := i<<40 + int64(j)
						rows.Columns[j].AppendInt(value)
						want[cell{ts, rows.Columns[j].Name}] = value
					}
				}
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows}}})
			}
			view := vtest.LiveView(t, v).OpenAll()
			defer view.Close()
			r, before := scan.NewReader(view), vtest.LiveHeap()
			defer r.Close()
			err := r.ReadRows(t.Context(), v.Table("t"), block.Range{}.OrAllTime(), func(scan.RowRun) error { return scan.ErrStop })
			if held := vtest.LiveHeap() - before; held > limit<<20 || !errors.Is(err, scan.ErrStop) {
				t.Errorf("the reader holds %d MiB at the first row (%v), want at most %d MiB", held>>20, err, limit)
			}
			for _, state := range []string{"in the head", "flushed"} {
				if got := cellsOf(t, v); !maps.Equal(got, want) {
					t.Errorf("%s: the %d values differ from the %d of the model", state, len(got), len(want))
				}
				vtest.FlushAndCompact(t, v)
			}
		})
	}
}

// Each row has one value, so its block pads it with absent ones. A merge must not pad that padding again.
func TestPaddingDoesNotMultiply(t *testing.T) {
	const blocks, rows = 20, 100
	v, _ := replica.Leader(t, vnode.Config{})
	columns := vtest.WidestColumns()
	vtest.Write(t, v, op.CreateTable{Name: "t", Columns: columns})
	want := map[cell]int64{}
	for i := range int64(blocks) {
		var insert op.Insert
		for row := range int64(rows) {
			c := columns[1+i*rows+row]
			one := vtest.Repeated(c, col.Value{Int: row}, 1, row*blocks+i, 1)
			want[cell{one.Timestamps[0], c.Name}] = row
			insert.Tables = append(insert.Tables, op.TableRows{Table: "t", Rows: one})
		}
		vtest.Write(t, v, insert)
	}
	if bytes := allocated(func() { vtest.FlushAndCompact(t, v) }); bytes > 64<<20 {
		t.Errorf("the flush allocates %d MiB, want at most 64 MiB", bytes>>20)
	}
	if got := cellsOf(t, v); !maps.Equal(got, want) {
		t.Errorf("the %d values differ from the %d of the model", len(got), len(want))
	}
}

// countingLog is a vnode.ChangeLog that counts the changes.
type countingLog struct{ changes int }

func (*countingLog) Covers() func(table, stable string) bool {
	return func(string, string) bool { return true }
}

func (l *countingLog) Record(_ context.Context, _ bool, find func(add func(vnode.Change) error) error) error {
	return find(func(vnode.Change) error { l.changes++; return nil })
}

// Each write is compared with all blocks that have its row. Their number must not grow with the writes of a stuck clock.
func TestRewrittenRowKeepsFewBlocks(t *testing.T) {
	const writes, maxBlocks = 60, 10
	for _, width := range []int{1, 200, 2000} { // the widest rows bypass the tail
		log := &countingLog{}
		v, _ := replica.Leader(t, vnode.Config{ChangeLog: log})
		columns := vtest.WidestColumns()[1:]
		vtest.Write(t, v, op.CreateTable{Name: "t", Columns: testrows.TableColumns(columns...)})

		for i := range writes {
			rows := col.NewRows(columns[i:][:width], 0)
			rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli())
			for j := range rows.Columns {
				rows.Columns[j].AppendInt(int64(i)<<40 + int64(j))
			}
			vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows}}})

			if n := countBlocks(t, v); n > maxBlocks {
				t.Fatalf("%d columns: %d blocks after %d writes, want at most %d", width, n, i+1, maxBlocks)
			}
		}
		if want := (writes - 1) * (width - 1); log.changes != want {
			t.Errorf("%d columns: got %d changes, want %d", width, log.changes, want)
		}
	}
}

// countBlocks returns the number of blocks of the table t.
func countBlocks(t *testing.T, v *vnode.Vnode) (n int) {
	view := vtest.LiveView(t, v).OpenAll()
	defer view.Close()
	r := view.Reader()
	defer r.Close()

	r.Begin(store.Series(v.Table("t").ID), store.AllTime)
	for ; ; n++ {
		b, err := r.Next()
		vtest.Must(t, err)
		if b == nil {
			return n
		}
	}
}
