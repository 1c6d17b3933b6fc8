package influxql

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// This file has the steps on the points of one series for which SQL has other rules than InfluxDB.

func byTime(a, b point) int  { return cmp.Compare(a.time, b.time) }
func byValue(a, b point) int { return compareValues(a.value, b.value) }

func byValueAndTime(a, b point) int { return cmp.Or(byValue(a, b), byTime(a, b)) }

// reducer returns the function that picks the result from the candidates of a window, or nil if there is no
// choice. The function gets at least one point, in time order. It may modify them, and returns a part of them.
func (c *call) reducer() func(window []point) []point {
	switch c.name {
	case "first":
		return func(w []point) []point { return largestAt(w, w[0].time) }
	case "last":
		return func(w []point) []point { return largestAt(w, w[len(w)-1].time) }
	case "distinct":
		return func(w []point) []point { return w }
	case countDistinct:
		return func(w []point) []point {
			w[0].value = int64(len(w))
			return w[:1]
		}
	case "top", "bottom":
		return c.rank
	case "percentile":
		return c.nearestRank
	case "mode":
		return mostFrequent
	}
	return nil
}

func largestAt(w []point, at int64) []point {
	w = slices.DeleteFunc(w, func(p point) bool { return p.time != at })
	w[0] = slices.MaxFunc(w, byValue)
	return w[:1]
}

func (c *call) rank(w []point) []point {
	order := byValueAndTime
	if c.name == "top" {
		order = func(a, b point) int { return cmp.Or(byValue(b, a), byTime(a, b)) }
	}
	slices.SortFunc(w, order)
	w = page(w, 0, c.count)
	slices.SortStableFunc(w, byTime)
	return w
}

// nearestRank picks a stored value, whereas SQL's PERCENTILE interpolates.
func (c *call) nearestRank(w []point) []point {
	rank := math.Round(float64(len(w)) * c.percent / 100)
	if rank < 1 || rank > float64(len(w)) {
		return nil
	}
	// Plain numbers sort several times as fast as points, and leave only the ties.
	numbers := make([]float64, len(w))
	for i, p := range w {
		numbers[i] = number[float64](p.value)
	}
	slices.Sort(numbers)
	wanted := numbers[int(rank)-1]
	smaller, _ := slices.BinarySearch(numbers, wanted)
	w = slices.DeleteFunc(w, func(p point) bool { return number[float64](p.value) != wanted })
	slices.SortFunc(w, byValueAndTime)
	return page(w, int(rank)-1-smaller, 1)
}

// mostFrequent picks the mode. Of equally frequent values, InfluxDB prefers true, and otherwise the larger
// one if it is repeated and first occurs before the last occurrence of the smaller.
func mostFrequent(w []point) []point {
	slices.SortFunc(w, byValueAndTime)
	best, start := w[:1], 0
	for i := range w {
		if w[i].value != w[start].value {
			start = i
		}
		run := w[start : i+1]
		overlaps := len(run) > 1 && run[0].time <= best[len(best)-1].time
		winsTie := len(run) == len(best) && (overlaps || w[i].value == any(true))
		if len(run) > len(best) || winsTie {
			best = run
		}
	}
	return best[:1]
}

// An area is the integral of the current window so far.
type area struct {
	start, end int64 // of the window
	time       int64 // of the last point
	value, sum float64
}

// extend adds the trapezoid up to another point.
func (a *area) extend(at int64, value float64, unit time.Duration) {
	a.sum += (a.value + value) / 2 * (float64(at-a.time) / float64(unit))
	a.time, a.value = at, value
}

// integrate adds the next point. The area of empty windows counts towards the window after them.
func (r *reading) integrate(s *series, p point) {
	value, unit := number[float64](p.value), cmp.Or(r.call.unit, time.Second)
	if s.area == nil {
		s.area = &area{time: p.time}
		s.area.start, s.area.end = r.windows.bounds(p.time)
	}
	a := s.area
	if p.time >= a.end {
		a.extend(a.end, interpolate(a.value, value, a.end-a.time, p.time-a.time), unit)
		r.keep(s, point{time: a.start, value: a.sum})
		a.start, a.end = r.windows.bounds(p.time)
		a.sum = 0
	}
	a.extend(p.time, value, unit)
}

func (r *reading) finishIntegral(s *series) {
	a := s.area
	switch {
	case r.windows.width > 0:
	case r.call.fieldType == ql.Float: // InfluxDB ignores the start of the range for this type
		a.start = 0
	default:
		a.start = r.times.start()
	}
	if a.time != a.start {
		r.keep(s, point{time: a.start, value: a.sum})
	}
}

// interpolate returns the value after some of the steps from x to y.
func interpolate(x, y float64, step, steps int64) float64 {
	return x + (y-x)/float64(steps)*float64(step)
}

// fillWindows returns a point for each window of times. Without a start, they begin at the earliest point.
// It frees points, which must not be empty.
func (e *execution) fillWindows(ctx context.Context, c *call, points []point, times span) (all []point, err error) {
	defer alloc.Drop(e.scratch, points)

	if !times.hasStart() {
		times.from = min(points[0].time, points[len(points)-1].time)
	}
	times = e.windows.safe(times)
	expected := uint64(max(times.to, times.from)-times.from)/uint64(e.windows.width) + 2

	// Without a transform, LIMIT bounds the windows.
	needed := uint64(math.MaxUint64)
	if e.q.Limit > 0 && slices.Contains(e.calls, c) {
		needed = uint64(e.q.Limit) + uint64(e.q.Offset)
	}
	if min(expected, needed) > math.MaxInt32 {
		return nil, errors.New("GROUP BY time has too many windows: choose a longer interval, a shorter range or fill(none)")
	}

	all = alloc.Grow(e.scratch, all, int(min(expected, needed)))
	for times.from <= times.to && uint64(len(all)) < needed {
		if err := yieldAt(ctx, len(all)); err != nil {
			return nil, err
		}
		var p point
		if e.descending {
			p.time, _ = e.windows.bounds(times.to)
			times.to = p.time - 1
		} else {
			p.time, times.from = e.windows.bounds(times.from)
		}
		// A longer window of a subquery may start before the range. Its point takes the first place.
		if len(points) > 0 && !e.precedes(p.time, points[0].time) {
			p, points = points[0], points[1:]
		} else {
			e.scratch.Charge(p.bytes())
		}
		all = alloc.Append(e.scratch, all, p)
	}

	all = append(alloc.Grow(e.scratch, all, len(points)), points...)
	e.fillValues(c, all)
	return all, nil
}

func (e *execution) fillValues(c *call, points []point) {
	filler := convert(e.q.FillValue, c.typ)
	switch counts := c.name == "count" || c.name == countDistinct; {
	case counts && e.fill == ql.NullFill:
		filler = int64(0)
	case filler != nil && !isNumeric(c.typ):
		filler = c.typ.Zero()
	}
	steps := func(i, j int) int64 { return points[j].time/e.windows.width - points[i].time/e.windows.width }
	previous := -1
	for i, p := range points {
		switch {
		case p.value == nil:
			points[i].value = filler
			continue
		case e.fill == ql.PreviousFill:
			filler = p.value
		case e.fill == ql.LinearFill && previous >= 0 && isNumeric(c.typ):
			x, y := number[float64](points[previous].value), number[float64](p.value)
			for j := previous + 1; j < i; j++ {
				points[j].value = convert(interpolate(x, y, steps(previous, j), steps(previous, i)), c.typ)
			}
		}
		previous = i
	}
}

// transform applies a function such as derivative to the points that have a value. It reuses their memory.
func (e *execution) transform(c *call, points []point) []point {
	points = slices.DeleteFunc(points, func(p point) bool { return p.value == nil })
	switch c.name {
	case "cumulative_sum":
		plus := newOperator(ql.ADD)
		for i := 1; i < len(points); i++ {
			points[i].value = plus.apply(points[i-1].value, points[i].value)
		}
		return points
	case "moving_average":
		return movingAverage(points, c.count)
	case "elapsed":
		return mapPairs(points, func(a, b point) any { return (b.time - a.time) / int64(max(c.unit, 1)) })
	}

	minus := newOperator(ql.SUB)
	unit := cmp.Or(c.unit, time.Duration(e.windows.width), time.Second)
	omitsNegative := strings.HasPrefix(c.name, "non_negative_")
	points = slices.CompactFunc(points, func(a, b point) bool { return a.time == b.time })
	return mapPairs(points, func(a, b point) any {
		change := minus.apply(b.value, a.value)
		if n, ok := change.(uint64); ok && byValue(b, a) < 0 {
			change = -float64(-n)
		}
		switch amount := number[float64](change); {
		case omitsNegative && amount < 0:
			return nil
		case c.hasUnit:
			return amount / (math.Abs(float64(b.time-a.time)) / float64(unit))
		}
		return change
	})
}

// mapPairs returns the results of f for consecutive points that are not nil, each at the second one's time.
func mapPairs(points []point, f func(a, b point) any) []point {
	results := points[:0]
	for i := 1; i < len(points); i++ {
		if value := f(points[i-1], points[i]); value != nil {
			results = append(results, point{time: points[i].time, value: value})
		}
	}
	return results
}

func movingAverage(points []point, count int) []point {
	results := points[:0]
	sum := 0.0
	for i, p := range points {
		sum += number[float64](p.value)
		if i+1 >= count {
			mean := point{time: p.time, value: sum / float64(count)}
			sum -= number[float64](points[i+1-count].value)
			results = append(results, mean)
		}
	}
	return results
}
