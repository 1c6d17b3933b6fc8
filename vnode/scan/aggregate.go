package scan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sort"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file computes count, sum, min, max, first and last for each group and time window. The request
// and result types are in request.go and result.go. One call divides its tables among worker
// goroutines, which share one immutable view of the store. Each worker owns an aggregation, and their
// results are merged at the end. A run is a sequence of live rows of one block (reader.go).
// A group here is the rows with one grouping key, as in GROUP BY, and not a Raft group.

// maxWindows bounds the windows of one request.
const maxWindows = 1 << 21

// Estimated memory of one window, including its map entries.
const (
	windowBytes    = 200
	aggregateBytes = 250 // for each column
)

// tablesPerTask is the number of tables in one unit of work for an Aggregate goroutine.
const tablesPerTask = 16

// Aggregate computes the aggregates of the request for which s was opened. Groups are sorted by key.
func (s *Snapshot) Aggregate(ctx context.Context, req AggregateRequest) ([]Group, error) {
	work := make(chan []*catalog.Table, len(s.Tables)/tablesPerTask+1)
	for tables := range slices.Chunk(s.Tables, tablesPerTask) {
		work <- tables
	}
	close(work)

	results := make([]*aggregation, max(1, min(runtime.GOMAXPROCS(0), len(work))))
	var workers errgroup.Group
	for i := range results {
		a := &aggregation{req: &req, span: s.Span, r: s.reader(), groups: make(map[string]map[int64]*Window)}
		results[i] = a
		workers.Go(func() error { return a.addTables(ctx, work) })
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}
	return mergeGroups(results), nil
}

// aggregation is the state of one worker goroutine of Aggregate.
type aggregation struct {
	req         *AggregateRequest
	r           *Reader
	span        block.Range
	groups      map[string]map[int64]*Window // the result so far, by group key and window start
	windowCount int                          // number of windows in all groups
	// textBytes is the growth of the windows' text values that reserveTexts has not yet reserved.
	textBytes int

	windows map[int64]*Window // of the current group
	current *Window           // the last window used, or nil
	rows    *sql.Rows         // scratch copy of the rows, for filtering
	filter  rowFilter
	keys    []string // the group key of each row in rows
}

// addTables adds tables until work is empty, and then closes the reader.
func (a *aggregation) addTables(ctx context.Context, work <-chan []*catalog.Table) error {
	defer a.r.Close()
	if a.needsRows() {
		a.rows = sql.NewRows(a.r.wanted, 0)
	}
	for tables := range work {
		for _, t := range tables {
			if err := a.addTable(ctx, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// addTable adds the rows of t that are in the requested range.
func (a *aggregation) addTable(ctx context.Context, t *catalog.Table) error {
	key := ""
	if a.req.Group != nil {
		key = a.req.Group(t)
	}
	a.selectGroup(key)
	return a.r.readTable(ctx, t, a.span, func(r RowRun) error { return a.addRun(t, r) })
}

// needsRows reports whether the request filters or groups individual rows.
func (a *aggregation) needsRows() bool { return a.req.Filter != nil || a.req.GroupRows != nil }

// selectGroup selects the current group, and creates it if necessary.
func (a *aggregation) selectGroup(key string) {
	a.current = nil
	if a.windows = a.groups[key]; a.windows == nil {
		a.windows = make(map[int64]*Window)
		a.groups[key] = a.windows
	}
}

// addRun adds the rows of a run.
func (a *aggregation) addRun(t *catalog.Table, r RowRun) error {
	if r.whole && !a.needsRows() {
		done, err := a.addFromHeader(r.Cursor)
		if done || err != nil {
			return err
		}
	}
	return a.r.decodeRun(r, func(r RowRun) error { return a.addDecoded(t, r) })
}

// addDecoded adds the rows of a decoded run.
func (a *aggregation) addDecoded(t *catalog.Table, r RowRun) error {
	if !a.needsRows() {
		return a.add(r.Cursor.Values, r.Lo, r.Hi)
	}
	a.rows.Reset()
	a.rows.Append(r.Cursor.Values, r.Lo, r.Hi)
	a.filter.apply(a.req.Filter, t, a.rows)
	if a.req.GroupRows == nil {
		return a.add(a.rows, 0, a.rows.Len())
	}
	return a.addGroups(t)
}

// addGroups adds each row of a.rows to its group.
func (a *aggregation) addGroups(t *catalog.Table) error {
	a.keys = block.Resize(a.keys, a.rows.Len())
	a.req.GroupRows(t, a.rows, a.keys)
	for lo, hi := 0, 0; lo < len(a.keys); lo = hi {
		for hi < len(a.keys) && a.keys[hi] == a.keys[lo] {
			hi++
		}
		a.selectGroup(a.keys[lo])
		if err := a.add(a.rows, lo, hi); err != nil {
			return err
		}
	}
	return nil
}

// selectWindow sets a.current to the window that contains ts, and creates it if necessary.
func (a *aggregation) selectWindow(ts int64) error {
	if a.current != nil && ts >= a.current.Start && ts < a.current.End {
		return nil
	}
	start, end := a.span.From, a.span.To
	if a.req.Window != nil {
		start, end = a.req.Window(ts)
		if ts < start || ts >= end {
			return fmt.Errorf("%w: timestamp %d is outside its window %d to %d", fault.ErrBadStatement, ts, start, end)
		}
	}
	if a.current = a.windows[start]; a.current != nil {
		return nil
	}
	if a.windowCount++; a.windowCount > maxWindows {
		return fmt.Errorf("%w: more than %d windows", fault.ErrTooLarge, maxWindows)
	}
	if a.req.Memory != nil {
		if err := a.reserveWindow(); err != nil {
			return err
		}
	}
	a.current = &Window{Start: start, End: end, Columns: make([]Aggregate, len(a.r.wanted))}
	for i, c := range a.r.wanted {
		a.current.Columns[i].Type = c.Type
	}
	a.windows[start] = a.current
	return nil
}

// reserveWindow reserves the memory of a new window, for up to 64 KiB of windows at a time.
func (a *aggregation) reserveWindow() error {
	size := windowBytes + aggregateBytes*len(a.r.wanted)
	if windowsPerStep := max(1, 64<<10/size); (a.windowCount-1)%windowsPerStep == 0 {
		return a.req.Memory(int64(windowsPerStep * size))
	}
	return nil
}

// addFromHeader adds a whole block using its index entry and the aggregates in its column headers. If
// they are not sufficient, or the block spans several windows, it returns false and the caller must
// decode the block.
func (a *aggregation) addFromHeader(c *Cursor) (done bool, err error) {
	if err := a.selectWindow(c.First); err != nil || c.Last >= a.current.End {
		return false, err
	}
	if len(a.r.wanted) == 0 {
		a.current.add(int64(c.Rows), c.First, c.Last)
		return true, nil
	}
	if err := a.r.load(c); err != nil || c.Header.OneRow {
		return false, err
	}
	columns, err := a.r.dec.ParseDirectory(&c.Header, c.mapping.columns)
	if err != nil {
		return false, c.wrapError(err)
	}
	// Check every column before adding any, so that a fallback to decoding counts no value twice.
	for j, blockColumn := range c.mapping.full.From {
		if blockColumn < 0 || columns[blockColumn].Nulls == c.Rows {
			continue
		}
		h := &columns[blockColumn]
		// If the column has NULLs, the timestamps of its first and last values are unknown.
		if !h.HasAggregates || h.Nulls > 0 {
			return false, nil
		}
		if _, ok := sumHighBits(a.r.wanted[j].Type, int64(c.Rows), h.Min.Int, h.Max.Int, h.Sum.Int); !ok {
			return false, nil
		}
	}
	a.current.add(int64(c.Rows), c.First, c.Last)
	for j, blockColumn := range c.mapping.full.From {
		if blockColumn < 0 || columns[blockColumn].Nulls == c.Rows {
			continue
		}
		h := &columns[blockColumn]
		sumHigh, _ := sumHighBits(a.r.wanted[j].Type, int64(c.Rows), h.Min.Int, h.Max.Int, h.Sum.Int)
		more := Aggregate{
			Type: a.r.wanted[j].Type, Count: int64(c.Rows),
			SumInt: h.Sum.Int, SumHigh: sumHigh, SumFloat: h.Sum.Float,
			min: h.Min, max: h.Max, first: h.First, last: h.Last,
			FirstTime: c.First, LastTime: c.Last,
		}
		a.current.Columns[j].Merge(&more)
	}
	return true, nil
}

// add adds decoded rows [lo, hi), window by window.
func (a *aggregation) add(rows *sql.Rows, lo, hi int) error {
	times := rows.Timestamps
	for lo < hi {
		if err := a.selectWindow(times[lo]); err != nil {
			return err
		}
		end := hi
		if times[hi-1] >= a.current.End {
			end = lo + sort.Search(hi-lo, func(i int) bool { return times[lo+i] >= a.current.End })
		}
		a.current.add(int64(end-lo), times[lo], times[end-1])
		for j := range rows.Columns {
			more := Aggregate{Type: rows.Columns[j].Type}
			more.addValues(times, &rows.Columns[j], lo, end)
			into := &a.current.Columns[j]
			a.textBytes -= into.textBytes()
			into.Merge(&more)
			a.textBytes += into.textBytes()
		}
		if err := a.reserveTexts(); err != nil {
			return err
		}
		lo = end
	}
	return nil
}

// reserveTexts reserves memory for the text values of the windows, 64 KiB or more at a time. It
// reserves three times their size, because the caller copies each text into its result and again
// into its response.
func (a *aggregation) reserveTexts() error {
	if a.req.Memory == nil || a.textBytes < 64<<10 {
		return nil
	}
	bytes := a.textBytes
	a.textBytes = 0
	return a.req.Memory(3 * int64(bytes))
}

// mergeGroups merges the results of the workers. It sorts groups by key and windows by start time, and
// omits empty ones.
func mergeGroups(results []*aggregation) []Group {
	all := results[0].groups
	for _, p := range results[1:] {
		for key, windows := range p.groups {
			into := all[key]
			if into == nil {
				all[key] = windows
				continue
			}
			for start, w := range windows {
				if old := into[start]; old != nil {
					old.Merge(w)
				} else {
					into[start] = w
				}
			}
		}
	}
	groups := make([]Group, 0, len(all))
	for _, key := range slices.Sorted(maps.Keys(all)) {
		g := Group{Key: key}
		for _, w := range all[key] {
			if w.Rows > 0 {
				g.Windows = append(g.Windows, *w)
			}
		}
		if len(g.Windows) == 0 {
			continue
		}
		slices.SortFunc(g.Windows, func(a, b Window) int { return cmp.Compare(a.Start, b.Start) })
		groups = append(groups, g)
	}
	return groups
}
