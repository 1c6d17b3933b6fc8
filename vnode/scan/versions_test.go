package scan_test

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// To run more seeds: go test ./vnode/scan -run TestAnyOrderOfArrival -first 100 -seeds 50.
var (
	firstSeed = flag.Uint64("first", 0, "first seed of TestAnyOrderOfArrival")
	seeds     = flag.Uint64("seeds", 12, "how many seeds TestAnyOrderOfArrival runs")
)

func TestNullIsNotAbsent(t *testing.T) {
	want := []string{"d 1 5 1", "d 2 NULL 2"}
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.Write(t, v, op.CreateTable{Name: "d", Columns: testrows.TableColumns(testrows.SensorColumns...)})
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: vtest.Numbers(1, 1, 1, 2, 2, 2)}}})
	part := vtest.OnlyColumn(0, vtest.Numbers(1, 5, 0, 2, 0, 0))
	part.Columns[0].Nulls.Set(1)
	vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: part}}})
	vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}), want...)
	vtest.FlushAndCompact(t, v)
	vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}), want...)
}

// versionedChange is a write of some columns or a range tombstone, with its version.
type versionedChange struct {
	v    block.Version
	rows *col.Rows // nil for a range tombstone
	span block.Range
}

// randomChanges returns changes of a few rows in version order, and the expected final rows.
func randomChanges(rng *rand.Rand) (list []versionedChange, want []string) {
	const times = 12
	rows := map[int][2]string{}
	for i := range 150 {
		c := versionedChange{v: block.Version{HLCTime: hlc.At(vtest.Now) + hlc.Timestamp(i/2)*700_000, Origin: vtest.Cluster + 1 + id.Cluster(i%2)}}
		from := rng.IntN(times)
		to := from + 1 + rng.IntN(1+rng.IntN(times-from))
		kind, triples := rng.IntN(8), []float64{}
		for ts := from; ts < to; ts++ {
			row := cmp.Or(rows[ts], [2]string{"NULL", "NULL"})
			if row[kind%2], triples = fmt.Sprint(i), append(triples, float64(ts), float64(i), float64(i)); kind == 0 {
				row[1] = row[0]
			}
			if rows[ts] = row; kind > 5 {
				delete(rows, ts)
			}
		}
		switch c.span = (block.Range{From: vtest.Now.UnixMilli() + int64(from), To: vtest.Now.UnixMilli() + int64(to)}); {
		case kind == 0:
			c.rows = vtest.Numbers(triples...)
		case kind <= 5:
			c.rows = vtest.OnlyColumn(kind%2, vtest.Numbers(triples...))
		}
		list = append(list, c)
	}
	for _, ts := range slices.Sorted(maps.Keys(rows)) {
		want = append(want, fmt.Sprintf("d %d %s %s", ts, rows[ts][0], rows[ts][1]))
	}
	return list, want
}

// Partial writes and range tombstones give the same result regardless of their order, of
// repetitions, and of compactions in between.
func TestAnyOrderOfArrival(t *testing.T) {
	t.Parallel()
	for _, seed := range sample.Of(t, *firstSeed, *seeds) {
		rng := rand.New(rand.NewPCG(seed, 5))
		list, want := randomChanges(rng)
		list = append(list, list[len(list)-20:]...)
		v, _ := replica.Leader(t, vnode.Config{})
		vtest.Write(t, v, op.CreateTable{Name: "d", Columns: testrows.TableColumns(testrows.SensorColumns...)})
		for _, i := range rng.Perm(len(list)) {
			if c := list[i]; c.rows == nil {
				vtest.DeleteUpTo(t, v, "d", c.span, c.v)
			} else {
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: c.rows, HLCTime: c.v.HLCTime, Origin: c.v.Origin}}})
			}
			if rng.IntN(20) == 0 {
				vtest.FlushAndCompact(t, v)
			}
		}
		if got := vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}); !slices.Equal(got, want) {
			t.Fatalf("seed %d: got\n%q, want\n%q", seed, got, want)
		}
	}
}

// Single rows use fast paths. The input includes late rows, an overwritten row and a NULL.
func TestSingleRows(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.Write(t, v, op.CreateTable{Name: "d", Columns: testrows.TableColumns(testrows.SensorColumns...)})
	want := make([]string, 2000)
	put := func(ts, value int) {
		rows := vtest.Numbers(float64(ts), float64(value)/4, float64(-value))
		if want[ts] = fmt.Sprint("d ", ts, float64(value)/4, -value); value == 1500 {
			rows.Columns[1].Nulls.Set(0)
			want[ts] = fmt.Sprint("d ", ts, " 375 NULL")
		}
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows}}})
	}
	for i := range want {
		if put(i^3, i); i == 700 {
			put(i^3, 7)
		}
	}
	vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}), want...)
	if n := vtest.CountBlocks(t, v); n != 1 {
		t.Errorf("got %d blocks, want 1", n)
	}
	vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}), want...)
}

// Reading a wide table that was written column by column does not hold all its blocks at once.
func TestManyPartsInLittleMemory(t *testing.T) {
	sample.SkipBulk(t)
	// A block with half of the columns is dense. A sparse one has one, so all of them together are as large as one dense block.
	t.Run("dense", func(t *testing.T) { testManyParts(t, 100, 32) })
	t.Run("sparse", func(t *testing.T) { testManyParts(t, 1, 201) })
}

// testManyParts gives each column its value in an insert that also writes width-1 later columns.
// The last insert gives all of its columns their values.
func testManyParts(t *testing.T, width, maxBlocks int) {
	v, _ := replica.Leader(t, vnode.Config{})
	columns, want := make([]col.Column, 200), make([]string, 100)
	for j := range columns {
		columns[j] = col.Column{Name: fmt.Sprint("c", j), Type: col.TypeInt}
	}
	vtest.Write(t, v, op.CreateTable{Name: "d", Columns: testrows.TableColumns(columns...)})
	last := len(columns) - width
	for j := range last + 1 {
		rows := col.NewRows(columns[j:j+width], 0)
		for i := range want {
			rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+int64(i))
			for c := range rows.Columns {
				rows.Columns[c].Ints = append(rows.Columns[c].Ints, int64(i*j))
			}
		}
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows}}})
	}
	for i := range want {
		want[i] = fmt.Sprint("d ", i)
		for j := range columns {
			want[i] += fmt.Sprint(" ", i*min(j, last))
		}
	}
	view := vtest.LiveView(t, v).OpenAll()
	defer view.Close()
	r := scan.NewReader(view)
	defer r.Close()
	vtest.Must(t, r.ReadRows(t.Context(), v.Table("d"), block.Range{}.OrAllTime(), func(scan.RowRun) error {
		if held := r.HeldBlocks(); held > maxBlocks {
			return fmt.Errorf("the reader holds %d blocks", held)
		}
		return nil
	}))
	vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "d"}), want...)
}
