package vnode

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// denseTimes is the number of timestamps in TestDenseModel.
const denseTimes = 48

// denseModel holds the values of v and n at each timestamp. An empty value was never written.
type denseModel [denseTimes][2]string

// change returns a random insert or DELETE of table d, and applies it to the model.
func (m *denseModel) change(rng *rand.Rand, value int) op.Op {
	from := rng.IntN(denseTimes)
	to := min(denseTimes, from+[]int{1, 1, 2, 3, block.AggregateRows, 20}[rng.IntN(6)])
	kind := rng.IntN(6)
	if kind == 5 {
		clear(m[from:to])
		return op.Delete{Table: "d", Range: millis(from, to)}
	}
	var triples []float64
	for ts := from; ts < to; ts++ {
		triples = append(triples, float64(ts), float64(value), float64(value))
		for j := range m[ts] {
			if kind == j || kind > 1 {
				m[ts][j] = fmt.Sprint(value)
			}
		}
	}
	in := insertInto("d", triples...)
	if kind <= 1 {
		in.Tables[0].Rows = onlyColumn(kind, in.Tables[0].Rows)
	}
	return in
}

// millis returns a range relative to testNow.
func millis(from, to int) block.Range {
	return block.Range{From: testNow.UnixMilli() + int64(from), To: testNow.UnixMilli() + int64(to)}
}

// check compares each kind of read of the timestamps [from, to) with the model.
func (m *denseModel) check(t *testing.T, v *Vnode, from, to, limit int) {
	t.Helper()
	var want []string
	var complete int64
	for i, row := range m[from:to] {
		if row != [2]string{} {
			want = append(want, fmt.Sprintf("d %d %s %s", from+i, cmp.Or(row[0], "NULL"), cmp.Or(row[1], "NULL")))
		}
		if !slices.Contains(row[:], "") {
			complete++
		}
	}
	span := millis(from, to)
	for _, descending := range []bool{false, true} {
		wantLines(t, scanText(t, v, scanRequest{Table: "d", Range: span, Descending: descending}), want...)
		wantLines(t, scanText(t, v, scanRequest{Table: "d", Range: span, Descending: descending, Limit: limit}), want[:min(limit, len(want))]...)
		slices.Reverse(want)
	}
	if got, err := v.CountRowsToDelete(t.Context(), op.Delete{Table: "d", Range: span}); got != int64(len(want)) || err != nil {
		t.Errorf("counted %d rows, %v, want %d", got, err, len(want))
	}
	if got, err := v.CountWritten(t.Context(), v.Table("d"), span, []string{"v", "n"}); got != complete || err != nil {
		t.Errorf("counted %d complete rows, %v, want %d", got, err, complete)
	}
	if first, err := v.FirstStored(t.Context(), v.Table("d"), span); (first == nil) != (want == nil) || err != nil {
		t.Errorf("the first of %d rows is %v, %v", len(want), first, err)
	}
}

// TestDenseModel complements TestModel. It has so few timestamps that the bounds of rows, blocks, files,
// tombstones and queries often coincide.
func TestDenseModel(t *testing.T) {
	for seed := range sample.Size[uint64](200, 16) {
		rng := rand.New(rand.NewPCG(seed, 1))
		v, _ := leader(t, testConfig(t.TempDir()))
		write(t, v, createSensor("d"))
		var m denseModel
		for step := range 20 {
			write(t, v, m.change(rng, step))
			if rng.IntN(12) == 0 {
				flushAndCompact(t, v)
			}
			for range rng.IntN(2) * 8 { // a read merges the head, so some steps have none
				from := rng.IntN(denseTimes)
				to := from + 1 + rng.IntN(denseTimes-from)
				if m.check(t, v, from, to, 1+rng.IntN(2)); t.Failed() {
					t.Fatalf("seed %d, step %d, timestamps %d to %d", seed, step, from, to)
				}
			}
		}
	}
}
