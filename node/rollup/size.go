package rollup

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/outcome"
)

const (
	// The number of windows of a pass adapts, so that a backlog delays a new window by about passDuration.
	passDuration = time.Second
	minWindows   = 2 // the new window, and one of the backlog
	maxWindows   = 1024
	maxGrowth    = 8 // of the windows, from one pass to the next

	// maxTables bounds the tables of one query. Each query waits for the log behind the writes of clients,
	// so it is as large as sql.MaxStatement allows for the longest names.
	maxTables = 2048
	// reducedFor is how long queries name fewer tables after one has needed too much memory or time.
	reducedFor = time.Hour
)

// passSize limits the work of the next pass of a super table.
type passSize struct {
	windows int // of the pass
	tables  int // of one query

	fixedCost    time.Duration // the duration of the last pass with minWindows
	reducedUntil time.Time     // when tables returns to maxTables
}

// adapt sets the size after a pass has succeeded. The fixed cost of a pass grows with the tables and
// fields, and must remain a small share of it.
func (s *passSize) adapt(last passResult) {
	if time.Now().After(s.reducedUntil) {
		s.tables = maxTables
	}
	if s.windows == minWindows {
		s.fixedCost = last.took
	}

	limit := max(passDuration, 4*s.fixedCost)
	switch {
	case last.took > limit:
		s.windows = max(minWindows, s.windows/2)
	case last.backlog && last.took < limit/2:
		growth := int(min(limit/max(last.took, 1), maxGrowth))
		s.windows = min(maxWindows, s.windows*growth)
	}
}

// shrink sets the size after a pass has failed.
func (s *passSize) shrink(cause error) {
	s.windows = max(minWindows, s.windows/2)
	if code := outcome.Coded(cause).Code; code == errcode.NoMemory || code == errcode.QueryTimeout {
		s.tables = max(1, s.tables/4)
		s.reducedUntil = time.Now().Add(reducedFor)
	}
}
