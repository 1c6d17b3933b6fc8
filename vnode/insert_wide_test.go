package vnode

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// linkMentions agrees with a map, also when names collide and its buffers are reused.
func TestLinkMentions(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	in := inserter{insertBuffers: &insertBuffers{}}
	for _, n := range []int{1000, 1, 2, 255, 256} {
		in.tables = make([]op.TableRows, n)
		for i := range in.tables {
			in.tables[i].Table = fmt.Sprint("d", rng.IntN(n))
		}
		distinct, last := in.linkMentions(), map[string]int{}
		for i, table := range in.tables {
			before, repeats := last[table.Table]
			if in.mentions[i].repeats != repeats || repeats && in.mentions[before].next != i {
				t.Fatalf("mention %d of %d is linked wrongly", i, n)
			}
			last[table.Table] = i
		}
		if distinct != len(last) {
			t.Errorf("got %d tables, want %d", distinct, len(last))
		}
	}
}

// BenchmarkWriteWide checks, encodes and applies statements with one row for each of 1,000 tables.
// Shuffled tables are the worst case of catalog.Finder.
func BenchmarkWriteWide(b *testing.B) {
	for _, order := range []string{"fixed", "shuffled"} {
		b.Run(order, func(b *testing.B) {
			tables := make([]op.TableRows, 1000)
			v, _ := benchVnode(b, len(tables))
			rows := testrows.Sensor(len(tables), testNow.UnixMilli(), 0)
			for i := range tables {
				tables[i] = op.TableRows{Table: fmt.Sprint("d", i), Rows: rows, From: i, To: i + 1}
			}
			for b.Loop() {
				for i := range rows.Timestamps {
					rows.Timestamps[i] += 1000
				}
				if order == "shuffled" {
					rand.Shuffle(len(tables), func(i, j int) { tables[i], tables[j] = tables[j], tables[i] })
				}
				write(b, v, op.Insert{Tables: tables})
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*len(tables)), "ns/row")
		})
	}
}
