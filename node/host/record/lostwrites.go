package record

import (
	"slices"
	"time"
)

// This file holds the part of the Record that remembers which disks have lost synced writes, so that
// their alarms outlast a restart. The cluster heals itself within seconds, and leaves no other trace.

// lostWritesRetention is how long a LostWrites is reported. It lasts until the next working day.
const lostWritesRetention = 24 * time.Hour

// LostWrites describes a disk that has lost synced writes.
type LostWrites struct {
	Machine string    // as people know it, such as "dnode 1" or "the arbitrator"
	Votes   bool      `json:",omitzero"` // the machine is an arbitrator, so no rows were lost
	Found   time.Time // within the process that has found it, a change of the wall clock has no effect
}

func (l LostWrites) expired() bool { return time.Since(l.Found).Abs() >= lostWritesRetention }

// AddLostWrites saves l in place of an earlier loss of its machine. It ignores a loss that is found within
// a minute of that one, because each group reports the same event.
func (r *Record) AddLostWrites(l LostWrites) error {
	isKnown := func(x LostWrites) bool { return x.Machine == l.Machine && l.Found.Sub(x.Found).Abs() < time.Minute }
	if slices.ContainsFunc(r.get().LostWrites, isKnown) {
		return nil
	}

	return r.update(func(c *recordData) {
		isObsolete := func(x LostWrites) bool { return x.Machine == l.Machine || x.expired() }
		c.LostWrites = append(slices.DeleteFunc(slices.Clone(c.LostWrites), isObsolete), l)
	})
}

// LostWrites returns the losses that were found within the last day.
func (r *Record) LostWrites() []LostWrites {
	return slices.DeleteFunc(slices.Clone(r.get().LostWrites), LostWrites.expired)
}
