package main

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// journal records the changes that clients of both sides made to one super table in one round.
type journal struct {
	stable     string
	began      time.Time
	values     atomic.Int64 // last value written; each INSERT has its own
	nonInserts atomic.Int64 // acknowledged statements other than INSERT, on any table
	mu         struct {
		sync.Mutex
		changes []change
	}
}

// change is an INSERT, DELETE or DROP TABLE that was not refused.
type change struct {
	side        int
	table       string
	from, to    int64         // the rows in [from, to)
	value       int64         // zero if the rows are removed
	sent, acked time.Duration // acked is openEnd if it may take effect at any time, or never
}

func (c change) isDrop() bool { return c.to == math.MaxInt64 }

// mayMiss reports whether the other side may have dropped the table before c. If c's side had not
// yet received that DROP, then c changed the generation of the table that is now in the trash.
func (c change) mayMiss(history []change) bool {
	return slices.ContainsFunc(history, func(drop change) bool {
		return drop.isDrop() && drop.side != c.side && drop.sent-maxClockSkew <= c.acked
	})
}

// cell identifies a row.
type cell struct {
	table string
	row   int64
}

// maxClockSkew is how far the HLC timestamps of two logs may disagree about the order of events.
// All hosts read this machine's clock, but each adjusts it using the clocks of its peers.
const maxClockSkew = 100 * time.Millisecond

func (j *journal) add(c change) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.changes = append(j.mu.changes, c)
}

// histories returns the changes of each row that was ever written.
func (j *journal) histories() map[cell][]change {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := map[cell][]change{}
	var removals []change
	for _, c := range j.mu.changes {
		if c.value == 0 {
			removals = append(removals, c)
			continue
		}
		for row := c.from; row < c.to; row++ {
			all[cell{c.table, row}] = append(all[cell{c.table, row}], c)
		}
	}
	for at := range all {
		for _, c := range removals {
			if c.table == at.table && c.from <= at.row && at.row < c.to {
				all[at] = append(all[at], c)
			}
		}
	}
	return all
}

// verify checks that each row has a value left by a change that may have been the last one.
func (j *journal) verify(found map[cell]int64) error {
	histories := j.histories()
	for at, value := range found {
		if histories[at] == nil {
			return fmt.Errorf("row %d of %s is %d, but was never written", at.row, at.table, value)
		}
	}
	for at, history := range histories {
		if allowed := outcomes(history); !slices.Contains(allowed, found[at]) {
			return fmt.Errorf("row %d of %s is %d, want one of %v (0: no row); from %s on: %v",
				at.row, at.table, found[at], allowed, j.began.Format(time.StampMilli), history)
		}
	}
	return nil
}

// outcomes returns the possible final values of a row.
func outcomes(history []change) (values []int64) {
	last := time.Duration(-1) // send time of the last change that must have taken effect
	for _, c := range history {
		if c.acked != openEnd && !c.mayMiss(history) {
			last = max(last, c.sent)
		}
	}
	if last < 0 {
		values = append(values, 0)
	}
	for _, c := range history {
		if c.acked >= last-maxClockSkew {
			values = append(values, c.value)
		}
	}
	return values
}

// counts returns the number of rows written, and the number that both sides changed.
func (j *journal) counts() (rows, contested int) {
	histories := j.histories()
	for _, history := range histories {
		if slices.ContainsFunc(history, func(c change) bool { return c.side != history[0].side }) {
			contested++
		}
	}
	return len(histories), contested
}

func (c change) String() string {
	end := "never"
	if c.acked != openEnd {
		end = c.acked.String()
	}
	return fmt.Sprintf("\n  side %d sets rows %d to %d to %d: sent %v, acknowledged %s", c.side, c.from, c.to-1, c.value, c.sent, end)
}
