package exec

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file evaluates the parts of held expressions that read only the timestamp, such as WEEKDAY(ts) >= 5.
// There, the timestamp is the start of the current minute. Each minute is evaluated once for all tables, and only
// the changes are kept.

const minutesPerDay = 24 * 60

// clock finds the values of some expressions at any time.
type clock struct {
	memory *alloc.Allocator
	exprs  []*expr.Expr // their only input is the time
	minute int64        // its length
	days   map[int64]*clockDay

	// The result of seek: the values are in a row of day.values, and stay the same before end.
	day *clockDay
	row int
	end int64

	minutes *Batch
	changes runFinder
}

// clockDay has a row of values for the first of 24 hours' minutes, and for each minute in which one changes.
type clockDay struct {
	values *Batch
	ends   []int64 // of the time of each row
}

func newClock(m *alloc.Allocator, exprs []*expr.Expr, minute int64) *clock {
	return &clock{
		memory: m, exprs: exprs, minute: minute, days: map[int64]*clockDay{}, day: &clockDay{}, end: math.MaxInt64,
		minutes: NewBatch(m, WindowColumns[:1]), changes: runFinder{memory: m},
	}
}

// seek sets the clock to ts.
func (c *clock) seek(ts int64) {
	if len(c.exprs) == 0 {
		return
	}
	length := minutesPerDay * c.minute
	ts = min(max(ts, math.MinInt64+length), math.MaxInt64-length) // the bounds of its day must not overflow
	start := floorDiv(ts, length) * length
	c.day = c.days[start]
	if c.day == nil {
		c.day = c.evaluate(start)
		alloc.Put(c.memory, c.days, start, c.day)
	}
	c.row, _ = slices.BinarySearch(c.day.ends, ts+1)
	c.end = c.day.ends[c.row]
}

// evaluate computes the day that begins at start.
func (c *clock) evaluate(start int64) *clockDay {
	Reset(c.minutes)
	c.minutes.Rows = minutesPerDay
	times := alloc.Extend(c.memory, &c.minutes.Columns[0].Ints, minutesPerDay)
	for i := range times {
		times[i] = start + int64(i)*c.minute
	}
	all := &Batch{Rows: minutesPerDay}
	for _, x := range c.exprs {
		all.Columns = append(all.Columns, *x.Eval(c.minutes))
	}

	bounds := c.changes.find(all, Indexes(0, len(c.exprs)))
	day := alloc.New(c.memory, clockDay{values: NewBatch(c.memory, ColumnsOf(c.exprs)), ends: alloc.Make[int64](c.memory, len(bounds)-1)})
	appendRows(day.values, all, bounds[:len(bounds)-1])
	for i, minute := range bounds[1:] {
		day.ends[i] = start + int64(minute)*c.minute
	}
	return day
}
