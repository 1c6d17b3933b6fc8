package vnode

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// benchEntries returns entries of perEntry statements each. A statement inserts the given number of
// rows into one of the tables. The timestamps start at at.
func benchEntries(v *Vnode, from id.Index, at int64, entries, perEntry, tables, rows int) []consensus.Entry {
	list := make([]consensus.Entry, entries)
	e := new(block.Encoder)
	for i := range list {
		h := op.EntryHeader{First: hlc.At(testNow) + hlc.Timestamp(int(from)+i)<<block.HLCShift, Origin: testCluster, Count: perEntry}
		data := op.AppendEntryHeader(nil, h)
		for j := range perEntry {
			n := i*perEntry + j
			t := v.Table(fmt.Sprint("d", n%tables))
			encoded := e.Append(nil, testrows.Sensor(rows, at+int64(n/tables*rows)*1000, 0), 0, rows, 1, nil)
			body := op.AppendInsertTable([]byte{1}, &op.InsertTable{ID: t.ID, Blocks: 1})
			data = op.AppendStatement(data, op.KindInsert, op.StatementID{Boot: uint64(from), Seq: uint64(n)}, unpack.AppendPrefixed(body, encoded))
		}
		list[i] = consensus.Entry{Index: from + id.Index(i), Term: 1, Data: data}
	}
	return list
}

// benchVnode returns a leader with the child tables d0 to d(n-1) of one super table.
func benchVnode(b *testing.B, n int) (*Vnode, *testLog) {
	l := &testLog{}
	v, err := Open(testConfig(b.TempDir()), 0, l, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = v.Close() })
	l.Replica = v
	lead(b, v)
	write(b, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	for i := range n {
		write(b, v, op.CreateChild{Name: fmt.Sprint("d", i), Using: op.Using{Stable: "st", Tags: []col.Value{{Type: col.TypeInt, Int: int64(i % 10)}}}})
	}
	return v, l
}

func BenchmarkApply(b *testing.B) {
	for _, c := range []struct{ perEntry, rows int }{{1, 1}, {64, 1}, {1, 1000}, {16, 1000}} {
		b.Run(fmt.Sprintf("%dx%drows", c.perEntry, c.rows), func(b *testing.B) {
			v, l := benchVnode(b, 100)
			const entries = 200
			next, at := id.Index(len(l.Entries)+1), testNow.UnixMilli()
			for b.Loop() {
				b.StopTimer()
				list := benchEntries(v, next, at, entries, c.perEntry, 100, c.rows)
				next += entries
				at += int64(entries*c.perEntry*c.rows/100) * 1000
				b.StartTimer()
				for i := 0; i < entries; i += 8 { // the batch size of a busy group
					if _, err := v.Apply(list[i : i+8]); err != nil {
						b.Fatal(err)
					}
				}
			}
			blocks := float64(b.N * entries * c.perEntry)
			b.ReportMetric(blocks/b.Elapsed().Seconds(), "blocks/s")
			b.ReportMetric(blocks*float64(c.rows)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}

// BenchmarkWrite sends statements of 1 or 1,000 rows from 64 goroutines through the batcher.
func BenchmarkWrite(b *testing.B) {
	for _, rows := range []int{1, 1000} {
		b.Run(fmt.Sprintf("%drows", rows), func(b *testing.B) {
			v, l := benchVnode(b, 64)
			var callers sync.WaitGroup
			before := len(l.Entries)
			for c := range 64 {
				callers.Go(func() {
					name := fmt.Sprint("d", c)
					batch := testrows.Sensor(rows, testNow.UnixMilli(), 0)
					for i := c; i < b.N; i += 64 {
						for j := range batch.Timestamps {
							batch.Timestamps[j] += int64(rows) * 1000
						}
						if _, err := v.Write(b.Context(), op.Statement{
							ID: op.StatementID{Boot: 1, Seq: uint64(i + 1)},
							Op: op.Insert{Tables: []op.TableRows{{Table: name, Rows: batch}}},
						}); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			callers.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "stmts/s")
			b.ReportMetric(float64(b.N)/float64(len(l.Entries)-before), "stmts/entry")
		})
	}
}
