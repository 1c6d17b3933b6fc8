package scan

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
