package query

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// maxKeptTimes bounds the timestamps that a distinctTimes keeps, to 4 MB and one page.
const maxKeptTimes = 500_000

// distinctTimes checks that no two rows of an INSERT ... SELECT have the same timestamp. The second row would replace the first.
//
// It keeps the timestamps of the latest pages. Of the older ones it keeps only the range, which no later row may enter.
// A result in time order, ascending or descending, never does, so it can have any length.
type distinctTimes struct {
	memory    *alloc.Allocator
	precision col.Precision

	pages     []pageTimes
	forgotten int // pages[:forgotten] have only their ranges
	kept      int // the number of timestamps in the other pages
}

type pageTimes struct {
	first, last int64
	sorted      []int64
}

// add checks the timestamps of the next page. It sorts and keeps times, which d.memory must have allocated.
func (d *distinctTimes) add(times []int64) error {
	if len(times) == 0 {
		return nil
	}
	slices.Sort(times)
	for i := 1; i < len(times); i++ {
		if times[i] == times[i-1] {
			return d.collision(times[i])
		}
	}
	for _, earlier := range d.pages {
		if err := d.compare(times, earlier); err != nil {
			return err
		}
	}

	d.pages = alloc.Append(d.memory, d.pages, pageTimes{times[0], times[len(times)-1], times})
	for ; d.kept > maxKeptTimes; d.forgotten++ {
		oldest := &d.pages[d.forgotten]
		d.kept -= len(oldest.sorted)
		alloc.Drop(d.memory, oldest.sorted)
		oldest.sorted = nil
	}
	d.kept += len(times)
	return nil
}

// compare checks sorted timestamps against an earlier page.
func (d *distinctTimes) compare(times []int64, earlier pageTimes) error {
	i, _ := slices.BinarySearch(times, earlier.first)
	for ; i < len(times) && times[i] <= earlier.last; i++ {
		if earlier.sorted == nil {
			return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf("Invalid parameters: the query returns more than %d rows "+
				"out of time order, so it cannot be checked for rows with the same timestamp: add ORDER BY the timestamp", maxKeptTimes)}
		}
		if _, found := slices.BinarySearch(earlier.sorted, times[i]); found {
			return d.collision(times[i])
		}
	}
	return nil
}

func (d *distinctTimes) collision(ts int64) error {
	return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf("Invalid parameters: the query returns several rows for %s, "+
		"but a table has one row for each timestamp: select one series, aggregate the rows, or give each series a table of its own",
		d.precision.Time(ts).Format(time.RFC3339Nano))}
}
