package scan

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// Routine work reads the days that have changed (catalog.DayVersions). It also verifies the others in
// rotation, because a fault of memory or of this program can change a day without changing its version.
const (
	rotationRuns    = 30 // a round takes at most this many runs, as far as maxRotationDays allows
	maxRotationDays = 7  // keeps the cost of a run independent of the age of a site
)

// RotationDays returns how many of the stored days one run of routine work verifies.
func RotationDays(storedDays int) int {
	return min((storedDays+rotationRuns-1)/rotationRuns, maxRotationDays)
}

// Rotate returns the first day of the share that ends before the day end, and the number of shares in a
// round. stored holds day numbers. The last share begins at math.MinInt64. The rotation moves towards the
// past, because a share of one day would never catch up with the new days.
func Rotate(stored block.Ranges, end int64) (first int64, shares int) {
	days := 0
	for _, r := range stored {
		days += int(r.To - r.From)
	}
	if days == 0 {
		return math.MinInt64, 1
	}
	shareDays := RotationDays(days)
	shares = (days + shareDays - 1) / shareDays
	left := int64(shareDays)
	for _, r := range slices.Backward(stored.Within(math.MinInt64, end)) {
		if r.To-r.From > left {
			return r.To - left, shares
		}
		left -= r.To - r.From
	}
	return math.MinInt64, shares
}
