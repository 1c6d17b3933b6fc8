package exec

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file returns the rows of many tables in time order, with memory for only one page.
//
// A heap of cursors would hold a decoded block of every table, and could not move to a new leader.
// Instead, each page reads a short time range of every table, and sorts it. If the range has too many
// rows, the later ones are dropped and the range shrinks for the remaining tables. A page passes the
// length of its range on to the next one, so that this is rare. With few rows from each table, opening
// the tables costs more than the dropped rows, so it matters more that each page is full.
//
// Rows are ordered by partition key, time and table name. A position names the first row that has not
// been returned.

// mergePartitions fills the page with the rows of one partition after another.
func (s *pageScan) mergePartitions(ctx context.Context) error {
	m := s.scratch.Fork(ctx)
	defer m.Release()
	partitions, err := s.listPartitions(ctx, m)
	if err != nil {
		return err
	}

	keys := slices.Sorted(maps.Keys(partitions))
	tables := alloc.Make[[]*catalog.Table](m, len(keys))
	for i, key := range keys {
		tables[i] = partitions[key]
	}
	if err := s.checkResumed(tables...); err != nil {
		return err
	}

	s.deadline = time.Now().Add(s.request.Duration)
	for i := 0; i < len(keys); {
		start := route.Position{Key: keys[i], Time: math.MinInt64}
		if keys[i] == s.from.Key {
			start = s.from
		}
		singles := 0
		for singles < min(maxChunkTables, len(keys)-i) && len(tables[i+singles]) == 1 && keys[i] != s.from.Key {
			singles++
		}

		switch {
		case i > 0 && s.full():
			s.next = &start
		case singles > 0:
			err = s.appendSingles(ctx, keys[i:], slices.Concat(tables[i:i+singles]...))
		default:
			err = s.mergeTables(ctx, tables[i], start)
		}
		if err != nil {
			return err
		}
		if s.next != nil {
			unfinished, _ := slices.BinarySearch(keys, s.next.Key)
			s.next.Tables = s.tableSet(tables[unfinished:]...)
			break
		}
		i += max(1, singles)
	}
	return nil
}

// appendSingles appends partitions that have one table each. They need no merge, and so share one scan.
// It sets s.next if the page ends within them.
func (s *pageScan) appendSingles(ctx context.Context, keys []string, tables []*catalog.Table) error {
	wanted := 0 // further rows of the current table
	err := s.read(ctx, tables, tableReader{
		firstRows: s.Limit,
		begin: func(int) block.Range {
			wanted = cmp.Or(s.Limit, math.MaxInt)
			return s.between(math.MinInt64, math.MaxInt64)
		},
		rows: func(_ int, b *Batch, _ int64) error {
			Append(s.out, b, 0, min(b.Rows, wanted))
			wanted -= b.Rows
			return nil
		},
		after: func(i int, last int64, _ bool) error {
			switch {
			case s.full():
				s.next = &route.Position{Key: keys[i], Time: last + 1}
				return errPageFull
			case wanted <= 0:
				return scan.ErrStop
			}
			return nil
		},
	})
	if errors.Is(err, errPageFull) {
		return nil
	}
	return err
}

// listPartitions returns the tables of the remaining partitions by encoded key, each in name order.
func (s *pageScan) listPartitions(ctx context.Context, m *alloc.Allocator) (map[string][]*catalog.Table, error) {
	partitions, columns := map[string][]*catalog.Table{}, Indexes(0, len(s.TableKeys))
	var key []byte
	err := s.listTables(ctx, "", func() bool { return false }, func(tables []*catalog.Table, keys *Batch) error {
		for i, t := range tables {
			key = appendKey(m, key[:0], keys, columns, i)
			if string(key) < s.from.Key {
				continue
			}
			list := partitions[string(key)]
			if list == nil {
				m.Charge(int64(len(key)))
			}
			alloc.Put(m, partitions, string(key), alloc.Append(m, list, t))
		}
		return nil
	})
	return partitions, err
}

// timeMerge collects the first rows of one partition. Its times are scan times, which increase even in
// a descending scan (see pageScan).
type timeMerge struct {
	*pageScan
	memory *alloc.Allocator
	// The rows from start up to, but not including, end are collected. end only moves backward.
	start, end route.Position
	earliest   int64 // the first time that has been read
	shrunk     bool  // end has moved
	shrinkAt   time.Time

	tablesBegun, tableCount int

	rows   *Batch
	times  []int64 // of each row
	tables []int32 // of each row, its index in all
	all    []*catalog.Table
}

// extraDurations is how many further times the requested duration a page of many tables may take before its range
// shrinks. The coordinator waits for at least eight.
const extraDurations = 2

// mergeTables appends rows of one partition to the page. It sets s.next if more may follow.
func (s *pageScan) mergeTables(ctx context.Context, tables []*catalog.Table, start route.Position) error {
	memory := s.scratch.Fork(ctx)
	defer memory.Release()
	m := &timeMerge{pageScan: s, memory: memory, rows: NewBatch(memory, s.Columns), shrinkAt: time.Now().Add(s.request.Duration),
		start: start, end: route.Position{Key: start.Key, Time: math.MaxInt64}, earliest: math.MaxInt64,
		tableCount: len(tables), all: tables}
	if end := start.Time + start.Span; start.Span > 0 && end > start.Time { // unless it overflows
		m.end.Time = end
	}
	if s.Filter == nil && len(tables) > maxChunkTables {
		// The time probably goes into opening the tables, which a shorter range would only repeat more often.
		m.shrinkAt = m.shrinkAt.Add(extraDurations * s.request.Duration)
	}
	for first := 0; first < len(tables); first += maxChunkTables {
		if err := m.readChunk(ctx, first); err != nil {
			return err
		}
	}
	order := m.sorted()
	if rest := s.between(m.end.Time, math.MaxInt64); s.Limit > 0 && len(order) >= s.Limit {
		order = order[:s.Limit]
	} else if rest.From < rest.To {
		next := m.end
		next.Span = m.nextSpan()
		s.next = &next
	}
	appendRows(s.out, m.rows, order)
	return nil
}

// readChunk collects the rows of some tables, of which m.all[first] is the first.
func (m *timeMerge) readChunk(ctx context.Context, first int) error {
	tables := m.all[first:min(first+maxChunkTables, len(m.all))]
	taken := 0 // rows of the current table
	return m.read(ctx, tables, tableReader{
		firstRows: m.Limit,
		begin: func(i int) block.Range {
			taken = 0
			m.tablesBegun++
			if tables[i].Name < m.start.Table { // its row at start.Time was on an earlier page
				return m.between(m.start.Time+1, m.end.Time)
			}
			return m.between(m.start.Time, m.end.Time)
		},
		rows: func(i int, b *Batch, last int64) error {
			m.add(int32(first+i), b, last)
			taken += b.Rows
			reachedLimit := m.Limit > 0 && taken >= m.Limit
			if last >= m.end.Time || reachedLimit {
				return scan.ErrStop
			}
			return nil
		},
	})
}

// add collects the rows of b that are before the end, and shrinks the range if necessary. last is the
// time up to which t has been read, including rows that the filter has rejected.
func (m *timeMerge) add(t int32, b *Batch, last int64) {
	m.earliest = min(m.earliest, last)
	timeColumn := m.Order[len(m.Order)-1].Column // it follows the partition keys
	times := b.Columns[timeColumn].Ints
	n := sort.Search(len(times), func(i int) bool { return m.scanTime(times[i]) >= m.end.Time })
	scanTimes, tables := alloc.Extend(m.memory, &m.times, n), alloc.Extend(m.memory, &m.tables, n)
	for i, ts := range times[:n] {
		scanTimes[i], tables[i] = m.scanTime(ts), t
	}
	if n > 0 {
		m.earliest = min(m.earliest, scanTimes[0])
	}
	Append(m.rows, b, 0, n)
	if m.Limit > 0 && m.rows.Rows/2 > m.Limit {
		m.keepFirst(m.Limit)
	}
	for m.rows.Rows > 1 && Bytes(m.rows) > int64(m.request.Bytes) {
		// Leave room for the rows of the remaining tables, but no more than they probably need.
		const targetFill = 0.9
		share := max(0.5, targetFill*float64(min(m.tablesBegun, m.tableCount)-1)/float64(m.tableCount))
		m.keepFirst(int(share * float64(m.rows.Rows)))
	}
	// With a filter that rejects most rows, the page may never fill. Halve the range when time is up.
	if time.Until(m.shrinkAt) < 0 {
		if end := m.earliest + (min(last, m.end.Time)-m.earliest)/2 + 1; end < m.end.Time {
			m.end.Time, m.end.Table, m.shrunk = end, "", true
		}
		m.shrinkAt = time.Now().Add(m.request.Duration / 4)
	}
}

// sorted returns the collected rows that are before the end, in order. Tables are read in name order
// and the sort is stable, so the time is the only sort key.
func (m *timeMerge) sorted() []int32 {
	neverCancelled := func() bool { return false } // a page has few rows
	order := radixSort(m.memory, rowNumbers(m.memory, len(m.times)), m.times, neverCancelled)
	return slices.DeleteFunc(order, func(row int32) bool {
		return m.times[row] > m.end.Time || m.times[row] == m.end.Time && m.all[m.tables[row]].Name >= m.end.Table
	})
}

// keepFirst drops all but the first n rows, and moves the end to the first row that it drops.
func (m *timeMerge) keepFirst(n int) {
	order := m.sorted()
	if len(order) > n {
		m.end.Time, m.end.Table, m.shrunk = m.times[order[n]], m.all[m.tables[order[n]]].Name, true
		order = order[:n]
	}
	keepRows(m.rows, order)
	m.times = keep(m.memory, m.times, order)
	m.tables = keep(m.memory, m.tables, order)
	alloc.Drop(m.memory, order)
}

// nextSpan estimates the length of time that fills the next page. It returns zero for "unknown".
func (m *timeMerge) nextSpan() int64 {
	const targetFill, maxGrowth = 0.8, 4
	const fewRowsPerTable = 4
	fewFromEach := m.rows.Rows <= fewRowsPerTable*m.tableCount && Bytes(m.rows) >= int64(m.request.Bytes/2)
	switch {
	case m.earliest == math.MaxInt64: // a gap in the data
		return 0
	case fewFromEach && m.Filter == nil: // an estimate that is too low would cost a further page
		return 0
	case m.shrunk:
		return m.end.Time - m.earliest + 1
	}
	growth := min(targetFill*float64(m.request.Bytes)/float64(1+Bytes(m.rows)), maxGrowth)
	return int64(min(float64(m.start.Span)*growth, 1<<62)) + 1
}
