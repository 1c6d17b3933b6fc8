package delta_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// BenchmarkPipe measures the cost at the source and at the sink of a batch of two statements, each
// with one row for each of 4,000 tables.
func BenchmarkPipe(b *testing.B) {
	b.Run("one writes", func(b *testing.B) { benchmarkPipe(b, false) })
	b.Run("both write", func(b *testing.B) { benchmarkPipe(b, true) }) // each row is looked up: see conflict.go
}

func benchmarkPipe(b *testing.B, both bool) {
	const tables, statements = 4000, 2
	from, to := replica.NewSites(b, vnode.Config{})
	write := func(at *vtest.Site, ts float64) {
		var in op.Insert
		for i := range tables {
			in.Tables = append(in.Tables, vtest.Pump(ts, float64(rand.IntN(9999))/100, float64(i)).Tables...)
			in.Tables[i].Table = fmt.Sprint("pump", i)
		}
		at.Exec(in)
	}
	from.Exec(vtest.CreatePumps)
	write(from, 0)
	from.Must(vtest.Exchange(from, to))
	var source, sink time.Duration
	var cache delta.TableCache
	for b.Loop() {
		after := len(from.Log.Entries)
		for n := range statements {
			write(from, float64(2*(after+n)))
		}
		if both {
			write(to, float64(2*after+1))
		}
		target, began := from.Sink(to), time.Now()
		target.Describe, target.Cache = false, &cache
		batch, err := delta.Extract(from, id.Index(after), from.Log.Entries[after:], target)
		from.Must(err)
		extracted := time.Now()
		_, err = from.Send(to, batch, 0)
		to.Must(err)
		source, sink = source+extracted.Sub(began), sink+time.Since(extracted)
	}
	b.ReportMetric(float64(source)/float64(b.N*tables*statements), "source-ns/row")
	b.ReportMetric(float64(sink)/float64(b.N*tables*statements), "sink-ns/row")
}
