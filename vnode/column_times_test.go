package vnode

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// scanColumn returns the values of the first column of req in ascending time, and counts its NULLs.
func scanColumn(t *testing.T, v *Vnode, req scanRequest, needs func(int) bool) (values []string, nulls int) {
	t.Helper()
	must(t, v.Visit(t.Context(), req.Query(t, v), scan.Visitor{Needs: needs, Rows: func(rows *col.Rows) error {
		for i, ts := range rows.Timestamps {
			if value := rows.Columns[0].Value(i); value.IsNull() {
				nulls++
			} else {
				values = append(values, fmt.Sprint(ts, "=", valueText(value)))
			}
		}
		return nil
	}}))
	if req.Descending {
		slices.Reverse(values)
	}
	return values, nulls
}

func needsFirstColumn(column int) bool { return column == 0 }

// Scans that skip by column times find every value, wherever late rows, DELETE and ALTER have put it.
func TestColumnTimesHideNoValue(t *testing.T) {
	for _, columns := range []int{12, 2 * catalog.ManyColumns} {
		rng := rand.New(rand.NewPCG(1, uint64(columns)))
		v, _ := leader(t, testConfig(t.TempDir()))
		model := vtest.NewSparseTable(rng, columns)
		writeEach(t, v, model.Create(), createSensor("ballast"))
		omitted := 0
		for round := range sample.Size(24, 8) {
			for range 3 {
				write(t, v, model.Change())
			}
			switch round % 4 {
			case 0, 2: // the ballast makes it worth covering the files
				var triples []float64
				for i := range 6000 {
					triples = append(triples, float64(6000*round+i), rng.Float64(), 0)
				}
				write(t, v, insertInto("ballast", triples...))
				flushAndCompact(t, v)
			case 1:
				flushNow(t, v)
			}
			model.Check(t, v)
			for _, c := range v.Stable("sparse").Schema().Live() {
				from := testNow.UnixMilli() + rng.Int64N(600) - 200
				req := scanRequest{Table: "s1", Columns: []string{c.Name}, Range: block.Range{From: from, To: from + 1 + rng.Int64N(800)}}
				want, allNulls := scanColumn(t, v, req, nil)
				req.Descending = rng.IntN(2) == 0
				got, nulls := scanColumn(t, v, req, needsFirstColumn)
				if !slices.Equal(got, want) {
					t.Fatalf("round %d, %+v: got %v, want %v", round, req, got, want)
				}
				omitted += allNulls - nulls
			}
		}
		if omitted == 0 {
			t.Errorf("%d columns: no row was omitted", columns)
		}
	}
}

// Column times outlast a restart and an incremental snapshot, and are rebuilt if their file is damaged.
func TestColumnTimesAreKept(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	write(t, a.stays, addColumn("st", true, intColumn("added")))
	wantSkipped := func(when string, v *Vnode, want bool) {
		t.Helper()
		req := scanRequest{Table: "t1", Columns: []string{"added"}, Descending: true}
		_, nulls := scanColumn(t, v, req, needsFirstColumn)
		if all := a.ticks * rowsPerTick; (nulls < all/4) != want {
			t.Errorf("%s: %d of %d rows were read", when, nulls, all)
		}
	}
	a.restartLeader()
	wantSkipped("after a restart", a.stays, true)
	a.tick(2)
	a.sync()
	wantSkipped("after a snapshot", a.away, true)

	modifyFile(t, filepath.Join(a.stays.current.Load().dir, "store.columns"), flipAt(-1))
	a.restartLeader()
	wantSkipped("with a damaged file", a.stays, false)
	flushAndCompact(t, a.stays)
	wantSkipped("after a compaction", a.stays, true)

	write(t, a.stays, op.Insert{Tables: []op.TableRows{{Table: "t1", Rows: repeated(intColumn("added"), col.Value{Int: 7}, 1, 3, 1)}}})
	values, _ := scanColumn(t, a.stays, scanRequest{Table: "t1", Columns: []string{"added"}, Descending: true}, needsFirstColumn)
	wantLines(t, values, fmt.Sprint(testNow.UnixMilli()+3, "=7"))
}
