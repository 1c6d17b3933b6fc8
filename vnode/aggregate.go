package vnode

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"runtime"
	"slices"
	"sort"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file computes count, sum, min, max, first and last for each group and time window. The
// request and result types are in scan.go. One call divides its tables among worker goroutines,
// which share one immutable view of the store. Each worker owns an aggregation, and their results
// are merged at the end. A run is a sequence of live rows of one block (reader.go).

// maxWindows bounds the windows of one request.
const maxWindows = 1 << 21

// Estimated memory of one window, including its map entries.
const (
	windowBytes    = 200
	aggregateBytes = 250 // for each column
)

// tablesPerTask is the number of tables in one unit of work for an Aggregate goroutine.
const tablesPerTask = 16

// Aggregate computes the aggregates of a request and returns the groups, sorted by key. If a
// block lies within one window and overlaps no other block, Aggregate uses the precomputed
// aggregates in its header where possible. Otherwise it decodes the rows. Like Scan, it reads
// the state that this replica has applied.
func (v *Vnode) Aggregate(ctx context.Context, req AggregateRequest) ([]Group, error) {
	return v.aggregate(ctx, req, false)
}

// aggregate implements Aggregate. skipDamage omits the rows that are permanently lost.
func (v *Vnode) aggregate(ctx context.Context, req AggregateRequest, skipDamage bool) ([]Group, error) {
	if req.Columns == nil {
		req.Columns = []string{}
	}
	var groups []Group
	err := v.WithRepair(ctx, func(ctx context.Context, s *View) error {
		in, err := s.read(req.Table, req.SchemaHash, req.Tables, req.Columns, req.Range)
		if err != nil {
			return err
		}
		defer in.view.Close()
		if skipDamage {
			in.view.SkipDamage()
		}
		groups, err = in.aggregate(ctx, req)
		return err
	})
	return groups, err
}

// aggregate computes the aggregates of the request for which in was opened. Groups are sorted by key.
func (in *querySnapshot) aggregate(ctx context.Context, req AggregateRequest) ([]Group, error) {
	work := make(chan []*Table, len(in.tables)/tablesPerTask+1)
	for tables := range slices.Chunk(in.tables, tablesPerTask) {
		work <- tables
	}
	close(work)

	results := make([]*aggregation, max(1, min(runtime.GOMAXPROCS(0), len(work))))
	var workers errgroup.Group
	for i := range results {
		a := &aggregation{req: &req, span: in.span, r: in.reader(), groups: make(map[string]map[int64]*Window)}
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
	req    *AggregateRequest
	r      *reader
	span   Range
	groups map[string]map[int64]*Window
	total  int
	// textBytes is the growth of the windows' text values that reserveTexts has not yet reserved.
	textBytes int

	windows map[int64]*Window // of the current group
	current *Window           // the last window used, or nil
	rows    *sql.Rows         // scratch copy of the rows, for filtering
	filter  rowFilter
	keys    []string // the group key of each row in rows
}

// addTables adds tables until work is empty, and then closes the reader.
func (a *aggregation) addTables(ctx context.Context, work <-chan []*Table) error {
	defer a.r.close()
	if a.needsRows() {
		a.rows = sql.NewRows(a.r.wanted, 0)
	}
	for tables := range work {
		for _, t := range tables {
			if err := a.table(ctx, t); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *aggregation) table(ctx context.Context, t *Table) error {
	key := ""
	if a.req.Group != nil {
		key = a.req.Group(t)
	}
	a.group(key)
	return a.r.readTable(ctx, t, a.span, func(r run) error { return a.run(t, r) })
}

// needsRows reports whether the request filters or groups individual rows.
func (a *aggregation) needsRows() bool { return a.req.Filter != nil || a.req.GroupRows != nil }

// group selects the current group, and creates it if necessary.
func (a *aggregation) group(key string) {
	a.current = nil
	if a.windows = a.groups[key]; a.windows == nil {
		a.windows = make(map[int64]*Window)
		a.groups[key] = a.windows
	}
}

// run adds the rows of a run.
func (a *aggregation) run(t *Table, r run) error {
	if r.whole && !a.needsRows() {
		done, err := a.addFromHeader(r.block)
		if done || err != nil {
			return err
		}
	}
	return a.r.decodeRun(r, func(r run) error { return a.addDecoded(t, r) })
}

// addDecoded adds the rows of a decoded run.
func (a *aggregation) addDecoded(t *Table, r run) error {
	if !a.needsRows() {
		return a.add(r.block.rows, r.lo, r.hi)
	}
	a.rows.Reset()
	a.rows.Append(r.block.rows, r.lo, r.hi)
	a.filter.apply(a.req.Filter, t, a.rows)
	if a.req.GroupRows == nil {
		return a.add(a.rows, 0, a.rows.Len())
	}
	return a.addGroups(t)
}

// addGroups adds each row of a.rows to its group.
func (a *aggregation) addGroups(t *Table) error {
	a.keys = resize(a.keys, a.rows.Len())
	a.req.GroupRows(t, a.rows, a.keys)
	for lo, hi := 0, 0; lo < len(a.keys); lo = hi {
		for hi < len(a.keys) && a.keys[hi] == a.keys[lo] {
			hi++
		}
		a.group(a.keys[lo])
		if err := a.add(a.rows, lo, hi); err != nil {
			return err
		}
	}
	return nil
}

// window sets a.current to the window that contains ts, and creates it if necessary.
func (a *aggregation) window(ts int64) error {
	if a.current != nil && ts >= a.current.Start && ts < a.current.End {
		return nil
	}
	start, end := a.span.From, a.span.To
	if a.req.Window != nil {
		start, end = a.req.Window(ts)
		if ts < start || ts >= end {
			return fmt.Errorf("%w: timestamp %d is outside its window %d to %d", ErrBadStatement, ts, start, end)
		}
	}
	if a.current = a.windows[start]; a.current != nil {
		return nil
	}
	if a.total++; a.total > maxWindows {
		return fmt.Errorf("%w: more than %d windows", ErrTooLarge, maxWindows)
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
	if windowsPerStep := max(1, 64<<10/size); (a.total-1)%windowsPerStep == 0 {
		return a.req.Memory(int64(windowsPerStep * size))
	}
	return nil
}

// addFromHeader adds a whole block using only its header and directory. If they are not sufficient, it
// returns false and the caller must decode the block.
func (a *aggregation) addFromHeader(c *cursor) (done bool, err error) {
	if err := a.window(c.First); err != nil || c.Last >= a.current.End {
		return false, err
	}
	if len(a.r.wanted) == 0 {
		a.current.add(int64(c.Rows), c.First, c.Last)
		return true, nil
	}
	if err := a.r.load(c); err != nil || c.header.oneRow {
		return false, err
	}
	columns, err := a.r.dec.parseDirectory(&c.header, c.from.columns)
	if err != nil {
		return false, c.failed(err)
	}
	for j, place := range c.from.want.from {
		if place < 0 || columns[place].nulls == c.Rows {
			continue
		}
		h := &columns[place]
		// If the column has NULLs, the timestamps of its first and last values are unknown.
		if !h.hasAggregates || h.nulls > 0 {
			return false, nil
		}
		if _, ok := sumHighBits(a.r.wanted[j].Type, int64(c.Rows), h.min.int, h.max.int, h.sum.int); !ok {
			return false, nil
		}
	}
	a.current.add(int64(c.Rows), c.First, c.Last)
	for j, place := range c.from.want.from {
		if place < 0 || columns[place].nulls == c.Rows {
			continue
		}
		h := &columns[place]
		over, _ := sumHighBits(a.r.wanted[j].Type, int64(c.Rows), h.min.int, h.max.int, h.sum.int)
		more := Aggregate{
			Type: a.r.wanted[j].Type, Count: int64(c.Rows),
			SumInt: h.sum.int, SumOver: over, SumFloat: h.sum.float,
			min: h.min, max: h.max, first: h.first, last: h.lastValue,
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
		if err := a.window(times[lo]); err != nil {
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

// textBytes returns the length of the texts that an aggregate holds.
func (a *Aggregate) textBytes() int {
	return len(a.min.text) + len(a.max.text) + len(a.first.text) + len(a.last.text)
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

// addValues adds values [lo, hi) of a column to an empty aggregate.
func (a *Aggregate) addValues(times []int64, c *sql.Values, lo, hi int) {
	if len(c.Nulls) > 0 || c.Type.Storage() == sql.StoreBytes || c.Type == sql.TypeUBigInt {
		a.addEach(times, c, lo, hi)
		return
	}
	a.Count = int64(hi - lo)
	a.FirstTime, a.LastTime = times[lo], times[hi-1]
	if c.Type.Storage() == sql.StoreInts {
		values := c.Ints[lo:hi]
		low, high, sum := values[0], values[0], int64(0)
		for _, v := range values {
			low, high, sum = min(low, v), max(high, v), sum+v
		}
		a.min.int, a.max.int, a.SumInt = low, high, sum
		a.first.int, a.last.int = values[0], values[len(values)-1]
		over, ok := sumHighBits(c.Type, a.Count, low, high, sum)
		if a.SumOver = over; !ok {
			a.SumInt = 0
			for _, v := range values {
				a.addSum(signExtension(c.Type, v), v)
			}
		}
		return
	}
	values := c.Floats[lo:hi]
	low, high, sum := floatStats(values)
	if math.IsNaN(sum) { // a NaN or opposite infinities: min and max may be wrong
		a.Count = 0
		a.addEach(times, c, lo, hi)
		return
	}
	a.min.float, a.max.float, a.SumFloat = low, high, sum
	a.first.float, a.last.float = values[0], values[len(values)-1]
}

// addEach is the slow path of addValues. It adds one value at a time, and handles NULLs, texts,
// BIGINT UNSIGNED and NaN.
func (a *Aggregate) addEach(times []int64, c *sql.Values, lo, hi int) {
	for i := lo; i < hi; i++ {
		if c.Nulls.Get(i) {
			continue
		}
		one := Aggregate{Type: c.Type, Count: 1, FirstTime: times[i], LastTime: times[i]}
		switch c.Type.Storage() {
		case sql.StoreInts:
			one.SumInt, one.SumOver, one.min.int = c.Ints[i], signExtension(c.Type, c.Ints[i]), c.Ints[i]
		case sql.StoreFloats:
			one.SumFloat, one.min.float = c.Floats[i], c.Floats[i]
		default:
			one.min.text = string(c.Bytes(i))
		}
		one.max, one.first, one.last = one.min, one.min, one.min
		a.Merge(&one)
	}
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

// Integer sums have 128 bits: the value is SumOver*2^64 + uint64(SumInt). AVG is therefore
// correct even if SUM, which is a BIGINT, overflows. Eight nanosecond timestamps are enough to
// cause that overflow.

// addSum adds the 128-bit number over*2^64 + uint64(low) to the sum.
func (a *Aggregate) addSum(over, low int64) {
	sum, carry := bits.Add64(uint64(a.SumInt), uint64(low), 0)
	a.SumInt, a.SumOver = int64(sum), a.SumOver+over+int64(carry)
}

// signExtension returns the upper 64 bits of v when it is extended to 128 bits.
func signExtension(t sql.Type, v int64) int64 {
	if v < 0 && !unsigned(t) {
		return -1
	}
	return 0
}

// sumHighBits returns the upper 64 bits of the sum of count values in [low, high], given their sum
// modulo 2^64. ok is false if the range is too wide to determine them.
func sumHighBits(t sql.Type, count, low, high, sum int64) (over int64, ok bool) {
	if overflow, _ := bits.Mul64(uint64(count), uint64(high-low)); overflow != 0 {
		return 0, false
	}
	// The sum is count*low plus the offsets of the values from low. The total of the offsets
	// fits into 64 bits.
	least, rest := bits.Mul64(uint64(count), uint64(low))
	least += uint64(count * signExtension(t, low))
	_, carry := bits.Add64(rest, uint64(sum)-rest, 0)
	return int64(least + carry), true
}

// Mean returns the mean of count integers whose 128-bit sum is over*2^64 + uint64(sum).
func Mean(over, sum, count int64) float64 {
	high, low, sign := uint64(over), uint64(sum), 1.0
	if over < 0 { // negate first: the halves of a small negative sum would cancel as floats
		var borrow uint64
		low, borrow = bits.Sub64(0, low, 0)
		high, _ = bits.Sub64(0, high, borrow)
		sign = -1
	}
	return sign * (float64(high)*(1<<64) + float64(low)) / float64(count)
}
