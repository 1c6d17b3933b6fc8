package status

import (
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
)

// trendWindow is the period over which a CatchUp measures the gain of the followers.
const trendWindow = 10 * time.Second

// A CatchUp estimates when the lagging replicas will be in sync, from successive Overviews. The zero
// value is ready to use. It is not safe for concurrent use.
type CatchUp struct {
	samples []lagSample // of the last trendWindow, oldest first
	offline int         // the number of offline replicas at the last sample
}

// lagSample is the work that the followers had left at one time.
type lagSample struct {
	at            time.Time
	entries       uint64
	entryBytes    uint64 // omits the entries of earlier terms
	snapshotBytes uint64
}

// A Trend tells whether the followers are gaining. It is zero if they do not lag, or have just begun to.
type Trend struct {
	Known     bool
	Remaining time.Duration // until they have caught up at the current rate; zero if they are not gaining
	// IsOffline means that a replica was offline. If it has returned since, Known says nothing about it.
	IsOffline bool
}

// Seconds returns Remaining in seconds, or +Inf if the followers are not gaining.
func (t Trend) Seconds() float64 {
	if t.Known && t.Remaining == 0 {
		return math.Inf(1)
	}
	return t.Remaining.Seconds()
}

// Step records the current lag. It should be called about once a second.
func (c *CatchUp) Step(now time.Time, o Overview) Trend {
	last := lagSample{at: now}
	offline := 0
	for _, g := range o.allGroups() {
		for _, m := range g.Members {
			if m.Role == consensus.RoleOffline {
				offline++
			}
		}
		if g.OneCopyAge > 0 {
			last.entries += uint64(g.Lag)
			last.entryBytes += g.OneCopyBytes
		}
		if g.EffectiveMode() != consensus.ModeSync { // a move restores no missing copy
			last.snapshotBytes += g.bytesToCopy()
		}
	}

	caughtUp := last.entries == 0 && last.snapshotBytes == 0
	// The start of a snapshot changes the unit of the work, and adds to it.
	n := len(c.samples)
	snapshotBegan := n > 0 && last.snapshotBytes > c.samples[n-1].snapshotBytes
	hasReturned := offline < c.offline // the growth of the lag during an absence says nothing about the gain
	if caughtUp || snapshotBegan || hasReturned {
		c.samples = nil
	}
	c.offline = offline
	c.samples = append(c.samples, last)
	for now.Sub(c.samples[0].at) > trendWindow {
		c.samples = c.samples[1:]
	}

	// Compare the oldest sample in the window with the newest. Too short a span would give an erratic estimate.
	first := c.samples[0]
	elapsed := now.Sub(first.at)
	if elapsed < trendWindow/4 {
		return Trend{}
	}

	before, left := first.entries, last.entries
	switch {
	case last.snapshotBytes > 0:
		before, left = first.snapshotBytes, last.snapshotBytes
	case last.entryBytes < first.entryBytes: // a few large entries can outweigh many small ones
		before, left = first.entryBytes, last.entryBytes
	}
	if left >= before { // on a slow link, the first acknowledgement takes seconds
		return Trend{Known: elapsed >= trendWindow*3/4, IsOffline: offline > 0}
	}

	const longest = 365 * 24 * time.Hour // avoids an overflow
	remaining := min(float64(elapsed)*float64(left)/float64(before-left), float64(longest))
	return Trend{Known: true, Remaining: max(time.Duration(remaining), time.Second)}
}

// bytesToCopy estimates the snapshot bytes that the members of g still need. A host receives only
// a few snapshots at a time, so a new replica counts before its transfer starts.
func (g GroupRow) bytesToCopy() (total uint64) {
	var largest uint64
	for _, m := range g.Members {
		largest = max(largest, m.Bytes)
	}
	for _, m := range g.Members {
		if m.Snapshot.Bytes > 0 {
			total += m.Snapshot.Bytes - min(m.Snapshot.Done, m.Snapshot.Bytes)
		} else if m.Joining {
			total += largest - m.Bytes
		}
	}
	return total
}

// OneCopyAge returns the age of the oldest acknowledged write that has only one copy, although its
// group has more replicas. It is zero if there is none.
func (o Overview) OneCopyAge() (age time.Duration) {
	for _, g := range o.allGroups() {
		age = max(age, g.OneCopyAge)
	}
	return age
}
