package scan_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

const gaugeInterval = 10_000 // milliseconds between the rows of a table

// loadGauges writes rows to children of the super table "gauges", perInsert rows to each table at a
// time. Its ten BIGINT columns are random walks, as in the TSBS benchmark.
func loadGauges(t testing.TB, tables, rows, perInsert int) *vnode.Vnode {
	v, _ := replica.Leader(t, vnode.Config{})
	columns := make([]col.Column, 10)
	for j := range columns {
		columns[j] = col.Column{Name: fmt.Sprint("f", j), Type: col.TypeBigInt}
	}
	vtest.Write(t, v, op.CreateStable{Name: "gauges", Columns: testrows.TableColumns(columns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	batch, values := col.NewRows(columns, perInsert), make([]int64, len(columns))
	var insert op.Insert
	for i := range tables {
		vtest.Write(t, v, op.CreateChild{Name: fmt.Sprint("g", i), Using: op.Using{Stable: "gauges", Tags: []col.Value{{}}}})
		insert.Tables = append(insert.Tables, op.TableRows{Table: fmt.Sprint("g", i), Rows: batch})
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for row := range rows {
		batch.Timestamps = append(batch.Timestamps, vtest.Now.UnixMilli()-int64(rows-row)*gaugeInterval)
		for j := range columns {
			values[j] = min(max(values[j]+rng.Int64N(7)-3, 0), 100)
			batch.Columns[j].Ints = append(batch.Columns[j].Ints, values[j])
		}
		if batch.Len() == perInsert {
			vtest.Write(t, v, insert)
			batch.Reset()
		}
	}
	return v
}

// BenchmarkVisit measures typical scans before and after a flush.
func BenchmarkVisit(b *testing.B) {
	for _, c := range []struct{ tables, rows, perInsert int }{{1000, 360, 1}, {1000, 360, 3}, {100, 8600, 100}} {
		b.Run(fmt.Sprintf("%dx%dby%d", c.tables, c.rows, c.perInsert), func(b *testing.B) {
			v := loadGauges(b, c.tables, c.rows, c.perInsert)
			b.Run("head", func(b *testing.B) { benchmarkScans(b, v) })
			vtest.FlushAndCompact(b, v)
			b.Run("files", func(b *testing.B) { benchmarkScans(b, v) })
		})
	}
}

func benchmarkScans(b *testing.B, v *vnode.Vnode) {
	hour := block.Range{From: vtest.Now.UnixMilli() - 400*gaugeInterval, To: vtest.Now.UnixMilli() - 40*gaugeInterval}
	for _, c := range []struct {
		name string
		req  vtest.ScanRequest
	}{
		{"last", vtest.ScanRequest{Descending: true, Limit: 1}},
		{"first", vtest.ScanRequest{Columns: []string{"f0"}, Limit: 1}},
		{"1column", vtest.ScanRequest{Columns: []string{"f0"}}},
		{"10columns", vtest.ScanRequest{}},
		{"descending", vtest.ScanRequest{Descending: true}},
		{"1table1hour", vtest.ScanRequest{Table: "g7", Range: hour}},
	} {
		c.req.Table = cmp.Or(c.req.Table, "gauges")
		q, visitor := c.req.Query(b, v), scan.Visitor{Rows: func(*col.Rows) error { return nil }}
		if q.FirstRows > 0 {
			visitor.Rows = func(*col.Rows) error { return scan.ErrStop }
		}
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			start := cpuTime(b)
			vtest.Must(b, v.Visit(b.Context(), q, visitor)) // may compact the tails
			warm := cpuTime(b)
			for b.Loop() {
				if err := v.Visit(b.Context(), q, visitor); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(cpuTime(b)-warm)/float64(b.N*len(q.Tables)), "cpu-ns/table")
			b.ReportMetric(float64(warm-start)/float64(len(q.Tables)), "cold-cpu-ns/table")
		})
	}
}

// cpuTime returns the CPU time of the process, which other load on the machine hardly changes.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
