package scan_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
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

// addColumns adds columns to table t and returns their names, the last one first.
func addColumns(t *testing.T, v *vnode.Vnode, columns []col.Column) (names []string) {
	t.Helper()
	for _, c := range columns {
		vtest.Write(t, v, op.Alter{Name: "t", Alteration: sql.Alteration{Action: sql.AlterAdd, Column: c}})
		names = append(names, c.Name)
	}
	slices.Reverse(names)
	return names
}

// The validator bounds a block with the columns that its table has at that time. Columns that
// are added later must not multiply the memory that is needed to read it.
func TestAddedColumnsDoNotInflateOldBlocks(t *testing.T) {
	sample.SkipBulk(t)
	wide := vtest.WidestColumns()[:1024]
	for name, c := range map[string]struct{ blocks, rows int64 }{
		"one block":          {1, block.TargetRows},
		"overlapping blocks": {scan.MaxUnmergedBlocks - 2, 512},
		"folded blocks":      {2000, 4},
	} {
		t.Run(name, func(t *testing.T) {
			v, _ := replica.Leader(t, vnode.Config{})
			vtest.Write(t, v, op.CreateTable{Name: "t", Columns: wide[:2]})
			for i := range c.blocks {
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: vtest.Repeated(wide[1], col.Value{Int: i}, int(c.rows), i, c.blocks)}}})
			}
			reversed := append(addColumns(t, v, wide[2:]), wide[1].Name)
			for i := range int64(2 * scan.MaxUnmergedBlocks) { // these are folded with the old blocks
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: vtest.Repeated(wide[len(wide)-1], col.Value{Int: i}, 2, c.blocks, 1+i)}}})
			}
			// Each reader calls sample with its results. sample stops it once all blocks are open.
			check := func(name string, read func(sample func(last int64) error) error) {
				before, peak := vtest.LiveHeap(), int64(0)
				err := read(func(last int64) error {
					if last < vtest.Now.UnixMilli()+c.blocks {
						return nil
					}
					peak = vtest.LiveHeap() - before
					return errSampled
				})
				t.Logf("%s: %d MiB", name, peak>>20)
				if !errors.Is(err, errSampled) || peak > 48<<20 {
					t.Errorf("%s: got %v with %d MiB of live heap, want at most 48 MiB", name, err, peak>>20)
				}
			}
			for name, req := range map[string]vtest.ScanRequest{"scan": {Table: "t"}, "reordered scan": {Table: "t", Columns: reversed}} {
				check(name, func(sample func(int64) error) error {
					return vtest.ScanRows(t, v, req, func(_ *catalog.Table, rows *col.Rows) error { return sample(rows.Timestamps[rows.Len()-1]) })
				})
			}
			view, table := vtest.LiveView(t, v).OpenAll(), v.Table("t")
			defer view.Close()
			check("export", func(sample func(int64) error) error {
				e := scan.NewReader(view)
				defer e.Close()
				return e.ReadRows(t.Context(), table, block.Range{}.OrAllTime(), func(r scan.RowRun) error { return sample(r.Cursor.Values.Timestamps[r.Hi-1]) })
			})
			check("flush", func(sample func(int64) error) error {
				source := view.Reader()
				defer source.Close()
				return new(scan.Packer).PackAll(source, table.Series, table.Schema(), 1<<40, func(b *store.Block) error { return sample(b.Last) })
			})
		})
	}
}

var errSampled = errors.New("heap sampled")

// Blocks of many widths overlap, overwrite each other, are partly deleted, and are folded.
func TestBlocksOfDifferentWidthsMerge(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	columns, random := vtest.WidestColumns()[1:sample.Size(40, 10)], rand.New(rand.NewPCG(1, 2))
	vtest.Write(t, v, op.CreateTable{Name: "t", Columns: testrows.TableColumns(columns[0])})
	names, model := []string{columns[0].Name}, map[int64]map[string]col.Value{}
	for i := range int64(16 * len(columns)) {
		if i > 0 && i%16 == 0 {
			names = append(names, addColumns(t, v, columns[len(names):][:1])...)
		}
		c, value := columns[random.IntN(len(names))], col.Value{Type: col.TypeBigInt, Int: i}
		rows := vtest.Repeated(c, value, 150, random.Int64N(50), 1+random.Int64N(20))
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows}}})
		for _, ts := range rows.Timestamps {
			if model[ts] == nil {
				model[ts] = map[string]col.Value{}
			}
			model[ts][c.Name] = value
		}
		if from := vtest.Now.UnixMilli() + 3*i; i%50 == 0 {
			vtest.Write(t, v, op.Delete{Table: "t", Range: block.Range{From: from, To: from + 20}})
			maps.DeleteFunc(model, func(ts int64, _ map[string]col.Value) bool { return from <= ts && ts < from+20 })
		}
	}
	for range 2 {
		for _, n := range []int{len(names), 7, 1} {
			random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			var want []string
			for _, ts := range slices.Sorted(maps.Keys(model)) {
				line := fmt.Sprint("t ", ts-vtest.Now.UnixMilli())
				for _, name := range names[:n] {
					line += " " + vtest.ValueText(model[ts][name])
				}
				want = append(want, line)
			}
			if got := vtest.ScanText(t, v, vtest.ScanRequest{Table: "t", Columns: names[:n]}); !slices.Equal(got, want) {
				t.Errorf("columns %v: the %d rows differ from the %d of the model", names[:n], len(got), len(want))
			}
		}
		vtest.FlushAndCompact(t, v)
	}
}

// Apply must not rewrite the recent rows of a table with columns that were added since: one
// INSERT could make it do so for thousands of child tables.
func TestAddedColumnsDoNotInflateTails(t *testing.T) {
	const narrowRows, rows = 60, 400 // a tail is packed after 64 to 320 rows
	v, _ := replica.Leader(t, vnode.Config{})
	wide := vtest.WidestColumns()[:256]
	vtest.Write(t, v, op.CreateTable{Name: "t", Columns: wide[:2]})
	for i := range int64(rows) {
		if i == narrowRows {
			addColumns(t, v, wide[2:])
		}
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: vtest.Repeated(wide[1], col.Value{Int: i}, 1, i, 1)}}})
	}
	view := vtest.LiveView(t, v).OpenAll()
	defer view.Close()
	source := view.Reader()
	defer source.Close()
	source.Begin(v.Table("t").Series, store.AllTime)
	first, err := source.Next()
	if err != nil {
		t.Fatal(err)
	}
	if version, _ := block.SchemaVersion(first.Data); version != 1 {
		t.Errorf("the first row was rewritten with schema version %d", version)
	}
	count := 0
	err = vtest.ScanRows(t, v, vtest.ScanRequest{Table: "t"}, func(_ *catalog.Table, rows *col.Rows) error {
		count += rows.Len()
		return nil
	})
	if err != nil || count != rows {
		t.Errorf("Scan returned %d rows and %v, want %d rows", count, err, rows)
	}
}
