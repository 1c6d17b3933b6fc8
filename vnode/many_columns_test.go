package vnode

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// These tests use a super table st with a field for each sensor. Work on the rows of a child table
// must not depend on the fields that only other tables have.

const (
	sensorFields = 2000
	sensorTables = 8
)

var fieldPerSensor = vtest.SensorFields(sensorFields)

var createSensors = op.CreateStable{Name: "st", Columns: fieldPerSensor, Tags: []col.Column{intColumn("id")}}

// sensorRows returns n random rows for each table. Table i has only the field of sensor i+shift.
func sensorRows(first, n, shift int) (in op.Insert) {
	rng := rand.New(rand.NewPCG(1, uint64(first)))
	for i := range sensorTables {
		rows := col.NewRows(fieldPerSensor[2+i+shift:][:1], n)
		for row := range n {
			rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(first+row))
			rows.Columns[0].AppendValue(col.Value{Type: col.TypeDouble, Float: rng.Float64()})
		}
		in.Tables = append(in.Tables, op.TableRows{Table: fmt.Sprint("t", i), Rows: rows, Using: &op.Using{Stable: "st", Tags: vtest.Ints(int64(i))}})
	}
	return in
}

func TestIncrementalSnapshotTrimsSparseBlocks(t *testing.T) {
	const known, missed = 1500, 400
	a := &absence{T: t}
	a.stays, a.log = leader(t, testConfig(t.TempDir()))
	a.away = openTest(t, testConfig(t.TempDir()), nil)
	write(t, a.stays, createSensors)
	write(t, a.stays, sensorRows(0, known, 0))
	catchUp(t, a.away, a.log)
	write(t, a.stays, sensorRows(known, missed, 0))
	flushNow(t, a.stays)
	const valueBytes, schemaBytes = 8, 24 * sensorFields
	if sent, limit := a.sync(), 2*valueBytes*missed*sensorTables+schemaBytes; sent > limit {
		t.Errorf("%d bytes were sent, want at most %d", sent, limit)
	}
}

func TestUndeleteOfSparseRows(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, createSensors)
	write(t, v, sensorRows(0, 200, 0))
	write(t, v, sensorRows(100, 200, 1))
	write(t, v, heldDelete(1, 0, 1<<20))
	if pages := wantUndelete(t, v, 1, 300*sensorTables, 0); pages > 1 {
		t.Errorf("got %d pages, want 1", pages)
	}
}

func TestTrashPageOfSparseRows(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, createSensors)
	write(t, v, sensorRows(0, 200, 1))
	write(t, v, sensorRows(100, 200, 0))
	write(t, v, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 2, Until: 3}})
	page, err := v.ReadTrashPage(t.Context(), v.current.Load().Catalog().FindTrashed("st", 2), TrashCursor{})
	must(t, err)
	if page.Next != nil || len(page.Tables) != sensorTables {
		t.Fatalf("got %d tables and the cursor %v, want all in one page", len(page.Tables), page.Next)
	}
	for i, batch := range page.Tables {
		if batch.Rows.Len() != 300 || len(batch.Rows.Columns) != 2 {
			t.Fatalf("got %d rows with %d columns, want 300 with 2", batch.Rows.Len(), len(batch.Rows.Columns))
		}
		for j, first := range []int{100, 0} {
			got, want := &batch.Rows.Columns[j], &sensorRows(first, 200, j).Tables[i].Rows.Columns[0]
			for row := range 300 {
				var value col.Value
				if row >= first && row < first+200 {
					value = want.Value(row - first)
				}
				if got.Name != want.Name || got.Value(row) != value {
					t.Fatalf("table %d, row %d: got %s=%v, want %s=%v", i, row, got.Name, got.Value(row), want.Name, value)
				}
			}
		}
	}
}

// UNDELETE restores every cell, whichever columns the rows have.
func TestUndeleteOfRandomSparseRows(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	model := vtest.NewSparseTable(rand.New(rand.NewPCG(1, 2)), 4*catalog.ManyColumns)
	write(t, v, model.Create())
	for round := range int64(5) {
		for range 15 {
			write(t, v, model.Change())
		}
		all := heldDelete(1+round, 0, 1<<20)
		all.Table = "sparse"
		write(t, v, all)
		for p := (UndeleteProgress{}); !p.Done; {
			var err error
			p, _, err = v.Undelete(t.Context(), deletionOf(t, v, 1+round), p)
			must(t, err)
		}
		model.Check(t, v)
	}
}

// The first query that meets overlapping blocks in the head merges them with all their columns, and must
// report that memory even if it reads no column.
func TestMergeOfHeadReportsMemory(t *testing.T) {
	const columns, blocks, rowsPerBlock = 60, 12, 600
	v, _ := leader(t, testConfig(t.TempDir()))
	fields := fieldPerSensor[2:][:columns]
	write(t, v, op.CreateStable{Name: "st", Columns: fieldPerSensor[:2+columns], Tags: createSensors.Tags})
	for first := range blocks {
		rows := col.NewRows(fields, rowsPerBlock)
		for row := range rowsPerBlock {
			rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(first+row*blocks))
			for j := range fields {
				rows.Columns[j].AppendValue(col.Value{Type: col.TypeDouble, Float: 1})
			}
		}
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows, Using: &op.Using{Stable: "st", Tags: vtest.Ints(1)}}}})
	}
	var held int64
	must(t, v.Visit(t.Context(), scan.Query{Name: "t", Tables: []*catalog.Table{v.Table("t")}}, scan.Visitor{
		Rows: func(*col.Rows) error { return nil },
		Held: func(bytes int64) { held = max(held, bytes) },
	}))
	if decoded := int64(8 * columns * rowsPerBlock * blocks); held < decoded/2 {
		t.Errorf("%d bytes were reported, but the blocks decode to %d", held, decoded)
	}
}

// Sparse rows reach a sink, where a scan that omits absent columns finds the values of a full scan.
func TestScanOfPresentColumns(t *testing.T) {
	a, b := newSites(t)
	model := vtest.NewSparseTable(rand.New(rand.NewPCG(1, 1)), 80)
	a.run(model.Create())
	for round := range 6 {
		for range 10 {
			a.run(model.Change())
		}
		if a.must(a.ship(b)); round%2 == 1 {
			flushAndCompact(t, b.Vnode)
		}
		model.Check(t, b.Vnode)

		q := scanRequest{Table: "s1", Descending: round%3 == 1}.Query(t, b.Vnode)
		var present []int
		values := make([]int, len(q.Columns))
		add := func(j, n int) {
			if present != nil {
				j = present[j]
			}
			values[j] += n
		}
		sign := -1
		count := scan.Visitor{Rows: func(rows *col.Rows) error {
			for j, c := range rows.Columns {
				for row := range rows.Len() {
					if !c.Nulls.Get(row) {
						add(j, sign)
					}
				}
			}
			return nil
		}}
		a.must(b.Visit(t.Context(), q, count))
		sign, count.Present = 1, func(indexes []int) { present = indexes }
		count.Block = func(s *scan.Summary) bool {
			for j, c := range s.Columns {
				add(j, s.Rows-c.Nulls)
			}
			return true
		}
		if a.must(b.Visit(t.Context(), q, count)); slices.Min(values) != 0 || slices.Max(values) != 0 {
			t.Fatalf("round %d: the numbers of values differ by %v", round, values)
		}
	}
}
