package vnode

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// BenchmarkPipe is what each end pays for a batch of 16 statements with a row for each of 500 tables.
func BenchmarkPipe(b *testing.B) {
	const tables, statements = 500, 16
	from, to := newSites(b)
	write := func(ts float64) {
		var in Insert
		for i := range tables {
			in.Tables = append(in.Tables, pump(ts, float64(rand.IntN(9999))/100, float64(i)).Tables...)
			in.Tables[i].Table = fmt.Sprint("pump", i)
		}
		from.run(in)
	}
	from.run(createPumps)
	write(0)
	from.must(exchange(from, to))
	for ts := range statements {
		write(float64(1 + ts))
	}
	sink, after := from.sink(to), len(from.log.entries)-statements
	sink.Describe = false
	extract := func() *Batch {
		batch, err := from.Extract(id.Index(after), from.log.entries[after:], sink)
		from.must(err)
		return batch
	}
	batch := extract()
	for name, run := range map[string]func(){
		"source": func() { extract() },
		"sink": func() {
			_, err := from.send(to, batch, 0)
			to.must(cmp.Or(err, to.current.Load().store.Flush(b.Context())))
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				run()
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*tables*statements), "ns/row")
		})
	}
}
