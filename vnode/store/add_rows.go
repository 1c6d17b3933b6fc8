package store

import (
	"runtime"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file adds one row to each of many series. Most of that time is spent on cache and TLB misses:
// for each row, one in the head's map, one in the memSeries and one in its tail. The processor overlaps
// the misses of several rows only within a short loop, so each of these steps has a loop of its own.

// A SeriesRow is a block of a single row, with the series that it belongs to.
type SeriesRow struct {
	Series Series
	Time   int64
	Data   []byte
}

// prefetchRows is the number of rows that are prefetched together. Their memory fits the L1 cache.
const prefetchRows = 64

// AddRows is equivalent to calling Add for each row, with the given version. The caller holds the lock.
func (s *Store) AddRows(rows []SeriesRow, hlcTime hlc.Timestamp, origin id.Cluster, pack Packer) error {
	b := Block{Rows: 1, HLCTime: hlcTime, Origin: origin, MinHLCTime: hlcTime}
	var series [prefetchRows]*memSeries
	for chunk := range slices.Chunk(rows, prefetchRows) {
		for i := range chunk {
			series[i] = s.headSeries(chunk[i].Series)
		}
		prefetchTails(series[:len(chunk)])
		for i := range chunk {
			r := &chunk[i]
			b.Series, b.First, b.Last, b.Size, b.Data = r.Series, r.Time, r.Time, len(r.Data), r.Data
			s.pending.written = cover(s.pending.written, Span{r.Time, r.Time + 1})
			if err := s.addTo(series[i], &b, pack); err != nil {
				return err
			}
		}
	}
	return nil
}

// prefetchTails loads the memory that the next row of each tail will be written to. Go has no prefetch
// instruction, so it reads the first and the last byte of a typical row.
func prefetchTails(series []*memSeries) {
	const rowBytes = 40
	var sum byte
	for _, x := range series {
		if free := x.tail.bytes[len(x.tail.bytes):cap(x.tail.bytes)]; len(free) >= rowBytes {
			sum += free[0] + free[rowBytes-1]
		}
	}
	runtime.KeepAlive(sum) // or the compiler would remove the reads
}
