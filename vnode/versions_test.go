package vnode

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// deleteUpTo adds a range tombstone with the given version to a table, as a split would.
func deleteUpTo(t *testing.T, v *Vnode, table string, span block.Range, upTo block.Version) {
	batch := op.TombstoneBatch{FencingToken: op.FencingToken{Round: 1}, Tombstones: []op.ShippedTombstone{{Table: v.Table(table).ID, Range: span.OrAllTime(), UpTo: upTo}}}
	_, err := v.Propose(t.Context(), op.KindAdoptTombstones, batch.Append(nil))
	must(t, err)
}

func TestNullIsNotAbsent(t *testing.T) {
	want := []string{"d 1 5 1", "d 2 NULL 2"}
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, 1, 1, 2, 2, 2)}}})
	part := onlyColumn(0, numbers(1, 5, 0, 2, 0, 0))
	part.Columns[0].Nulls.Set(1)
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: part}}})
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), want...)
	flushAndCompact(t, v)
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), want...)
}

// versionedChange is a write of some columns or a range tombstone, with its version.
type versionedChange struct {
	v    block.Version
	rows *sql.Rows // nil for a range tombstone
	span block.Range
}

// randomChanges returns changes of a few rows in version order, and the expected final rows.
func randomChanges(rng *rand.Rand) (list []versionedChange, want []string) {
	const times = 12
	rows := map[int][2]string{}
	for i := range 150 {
		c := versionedChange{v: block.Version{HLCTime: hlc.At(testNow) + hlc.Timestamp(i/2)*700_000, Origin: testCluster + 1 + id.Cluster(i%2)}}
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
		switch c.span = (block.Range{From: testNow.UnixMilli() + int64(from), To: testNow.UnixMilli() + int64(to)}); {
		case kind == 0:
			c.rows = numbers(triples...)
		case kind <= 5:
			c.rows = onlyColumn(kind%2, numbers(triples...))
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
		v, _ := leader(t, testConfig(t.TempDir()))
		write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
		for _, i := range rng.Perm(len(list)) {
			if c := list[i]; c.rows == nil {
				deleteUpTo(t, v, "d", c.span, c.v)
			} else {
				write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: c.rows, HLCTime: c.v.HLCTime, Origin: c.v.Origin}}})
			}
			if rng.IntN(20) == 0 {
				flushAndCompact(t, v)
			}
		}
		if got := scanText(t, v, scanRequest{Table: "d"}); !slices.Equal(got, want) {
			t.Fatalf("seed %d: got\n%q, want\n%q", seed, got, want)
		}
	}
}

// A row that partial writes have made larger than a block can still be read and dumped for a
// snapshot.
func TestRowLongerThanABlock(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	blobs := []sql.Column{blobColumn("a"), blobColumn("b"), blobColumn("c")}
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(blobs...)})
	for i, c := range blobs {
		rows := sql.NewRows(blobs[i:i+1], 1)
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli())
		rows.Columns[0].AppendText(strings.Repeat(c.Name, block.MaxBytes-13))
		must(t, insertUnchecked(t, v, "x", rows))
	}
	want := mustDigest(t, v)
	if flushAndCompact(t, v); mustDigest(t, v) != want {
		t.Error("a flush has changed the row")
	}
	dump := v.current.Load().OpenAll().Dump()
	defer dump.Close()
	must(t, dump.Walk(t.Context(), nil, func(_, value []byte) error {
		if len(value) > block.MaxBytes+100 {
			t.Errorf("a block of %d bytes", len(value))
		}
		return nil
	}))
}

// Single rows use fast paths. The input includes late rows, an overwritten row and a NULL.
func TestSingleRows(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	want := make([]string, 2000)
	put := func(ts, value int) {
		rows := numbers(float64(ts), float64(value)/4, float64(-value))
		if want[ts] = fmt.Sprint("d ", ts, float64(value)/4, -value); value == 1500 {
			rows.Columns[1].Nulls.Set(0)
			want[ts] = fmt.Sprint("d ", ts, " 375 NULL")
		}
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows}}})
	}
	for i := range want {
		if put(i^3, i); i == 700 {
			put(i^3, 7)
		}
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), want...)
	if n := countBlocks(t, v); n != 1 {
		t.Errorf("got %d blocks, want 1", n)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), want...)
}

// Reading a wide table that was written column by column does not hold all its blocks at once.
func TestManyPartsInLittleMemory(t *testing.T) {
	sample.SkipBulk(t)
	v, _ := leader(t, testConfig(t.TempDir()))
	columns, want := make([]sql.Column, 200), make([]string, 100)
	for j := range columns {
		columns[j] = sql.Column{Name: fmt.Sprint("c", j), Type: sql.TypeInt}
	}
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(columns...)})
	for j := range columns {
		rows := sql.NewRows(columns[j:j+1], 0)
		for i := range want {
			rows.Timestamps, rows.Columns[0].Ints = append(rows.Timestamps, testNow.UnixMilli()+int64(i)), append(rows.Columns[0].Ints, int64(i*j))
			want[i] = fmt.Sprint(cmp.Or(want[i], fmt.Sprint("d ", i)), " ", i*j)
		}
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows}}})
	}
	view := v.current.Load().OpenAll()
	defer view.Close()
	r := scan.NewReader(view)
	defer r.Close()
	must(t, r.ReadRows(t.Context(), v.Table("d"), block.Range{}.OrAllTime(), func(scan.RowRun) error {
		if held := r.HeldBlocks(); held > 32 {
			return fmt.Errorf("the reader holds %d blocks", held)
		}
		return nil
	}))
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), want...)
}
