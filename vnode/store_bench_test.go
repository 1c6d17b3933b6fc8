package vnode

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// wideEntry returns an entry that writes the same block to each of the tables.
func wideEntry(index id.Index, tables []*catalog.Table, encoded []byte) []consensus.Entry {
	body := binary.AppendUvarint(make([]byte, 0, len(tables)*(len(encoded)+12)), uint64(len(tables)))
	for _, t := range tables {
		body = unpack.AppendPrefixed(op.AppendInsertTable(body, &op.InsertTable{ID: t.ID, Blocks: 1}), encoded)
	}
	data := op.AppendEntryHeader(nil, op.EntryHeader{First: hlc.At(testNow) + hlc.Timestamp(index)<<block.HLCShift, Origin: testCluster, Count: 1})
	return []consensus.Entry{{Index: index, Term: 1, Data: op.AppendStatement(data, op.KindInsert, op.StatementID{}, body)}}
}

// BenchmarkWide applies entries with one row for each of 1,000 tables, with flushes and compactions.
func BenchmarkWide(b *testing.B) {
	v, _ := benchVnode(b, 1000)
	tables, rows, e := v.Tables(), testrows.Sensor(2000, testNow.UnixMilli(), 0), new(block.Encoder)
	for b.Loop() {
		for i := range rows.Len() {
			rows.Timestamps[i] += 2000 * 1000
			_, err := v.Apply(wideEntry(v.Applied()+1, tables, e.Append(nil, rows, i, i+1, 1, nil)))
			must(b, err)
		}
		flushAndCompact(b, v)
	}
	all := float64(b.N * rows.Len() * len(tables))
	stored, _ := v.Size()
	b.ReportMetric(float64(b.Elapsed())/all, "ns/row")
	b.ReportMetric(float64(stored)/all, "B/row")
}

// BenchmarkMerges measures write amplification at an ingest rate of 5 MB/s. A day is 432 GB. That
// case runs all flushes and compactions of a day, but heads and files are 128 times smaller.
func BenchmarkMerges(b *testing.B) {
	for _, c := range []struct {
		name           string
		seconds, scale int
	}{{"day at 1:128", 86_400, 128}, {"ten minutes", 600, 1}} {
		b.Run(c.name, func(b *testing.B) {
			cfg := testConfig(b.TempDir())
			cfg.Disk = store.NewDisk(func() (uint64, uint64) { return 1 << 40, uint64(32 << 30 / c.scale) })
			v, _ := leader(b, cfg)
			for i := range 8 {
				write(b, v, op.CreateTable{Name: fmt.Sprint("d", i), Columns: tableColumns(sensorColumns...)})
			}
			tables, rows, at, head := v.Tables(), testrows.Noisy(1000), testNow.UnixMilli(), 0
			for left := b.N * c.seconds * 5e6 / c.scale; left > 0; {
				for i := range rows.Timestamps {
					rows.Timestamps[i], at = at, at+1
				}
				entry := wideEntry(v.Applied()+1, tables, new(block.Encoder).Append(nil, rows, 0, rows.Len(), 1, nil))
				_, err := v.Apply(entry)
				must(b, err)
				if left, head = left-len(entry[0].Data), head+len(entry[0].Data); head >= 64<<20/c.scale || left <= 0 {
					head = 0
					flushAndCompact(b, v)
				}
			}
			stored, _ := v.Size()
			b.ReportMetric(float64(cfg.Disk.Written())/float64(stored), "written/B")
		})
	}
}
