package store

import (
	"runtime"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file adds single rows to many series. Most of that time is spent on cache and TLB misses: for each row,
// one in the memSeries and one in its tail. The processor overlaps the misses of several rows only within a
// short loop, so each of these steps has a loop of its own.

// A SeriesRow is a block of a single row, with the series that it belongs to.
type SeriesRow struct {
	Series Series // not zero
	Slot   *Slot  // where the series was last found; AddRows updates it
	Time   int64
	Data   []byte
}

// prefetchRows is the number of rows that are prefetched together. Their memory fits the L1 cache.
const prefetchRows = 64

// AddRows is equivalent to calling Add for each row, with the given version. The caller holds the lock.
func (s *Store) AddRows(rows []SeriesRow, hlcTime hlc.Timestamp, origin id.Cluster, pack Packer) error {
	s.pending.written = coverRows(s.pending.written, rows)

	b := Block{Rows: 1, HLCTime: hlcTime, Origin: origin, MinHLCTime: hlcTime}
	var series [prefetchRows]*memSeries
	for len(rows) > 0 {
		chunk := rows[:min(len(rows), prefetchRows)]
		rows = rows[len(chunk):]
		s.findSeries(series[:len(chunk)], chunk)
		prefetchTails(series[:len(chunk)])
		for i := range chunk {
			r := &chunk[i]
			b.Series, b.First, b.Last, b.Size, b.Data = r.Series, r.Time, r.Time, len(r.Data), r.Data
			if err := s.addTo(series[i], &b, pack); err != nil {
				return err
			}
		}
	}
	return nil
}

// findSeries sets series[i] to the entry of rows[i] in the head, which it creates if necessary.
func (s *Store) findSeries(series []*memSeries, rows []SeriesRow) {
	for i := range rows {
		r := &rows[i]
		series[i] = s.slots.find(r.Series, *r.Slot)
		if series[i] == nil {
			series[i] = s.headSeries(r.Series)
			*r.Slot = series[i].slot
		}
	}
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
