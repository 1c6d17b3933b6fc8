package replication

import (
	"time"

	"github.com/tarbitrator/tarbitrator/replication/delta"
)

// This file detects a sink that accepts batches but keeps discarding their rows. A few discarded rows are
// normal: they were in transit when their table was dropped.

const (
	// A sink keeps discarding if it has discarded rows of minDiscards batches over minDiscardSpan, without
	// a pause of discardPause beyond the stream's interval.
	minDiscards    = 3
	minDiscardSpan = 30 * time.Second
	discardPause   = 2 * time.Minute
)

// discards describes the latest series of shipped batches from which the sink has discarded rows.
type discards struct {
	interval    time.Duration // of the pipe; constant
	first, last time.Time
	batches     int
	cause       string // for the last batch
}

// record notes the outcome of a batch that was shipped at now.
func (d *discards) record(now time.Time, rows delta.RowCounts) {
	var cause string
	switch {
	case rows.Dropped > 0:
		cause = "their table was dropped at the sink"
	case rows.Partial > 0:
		cause = "one of their columns was dropped at the sink"
	case rows.TooOld > 0:
		cause = "they are older than the sink's KEEP"
	default:
		return
	}

	if now.Sub(d.last) >= discardPause+d.interval {
		*d = discards{interval: d.interval, first: now}
	}
	d.last, d.cause = now, cause
	d.batches++
}

// lastingCause returns why the sink keeps discarding rows, or "" if it does not.
func (d *discards) lastingCause(now time.Time) string {
	lasting := d.batches >= minDiscards && d.last.Sub(d.first) >= minDiscardSpan
	if lasting && now.Sub(d.last) < discardPause+d.interval {
		return d.cause
	}
	return ""
}
