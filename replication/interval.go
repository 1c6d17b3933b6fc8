package replication

import "time"

// On a metered link the requests cost more than the rows: a delivery has about 1 KB of headers and
// acknowledgements, and a new TLS connection 5 KB. The option 'sink.interval' trades delay for fewer
// requests, and this file derives all periods of a stream from it.

// An Interval is the value of 'sink.interval'. The zero value sends rows as soon as possible.
type Interval time.Duration

const (
	// minLinger lets entries accumulate, so that a busy source sends few batches.
	minLinger = 80 * time.Millisecond

	minContact, maxContact = 5 * time.Second, 30 * time.Minute
	intervalsPerContact    = 30

	// minConfirmInterval limits how long the log retains entries that the sink already has.
	minConfirmInterval = 10 * time.Second
	// maxHeartbeatInterval limits the age of the sink's durable record of the last contact. After a restart, the
	// sink must not take an idle pipe for one that has been silent for an hour.
	maxHeartbeatInterval = 10 * time.Minute
)

// linger is the time from the start of one batch to the start of the next, unless that one is full.
func (i Interval) linger() time.Duration { return max(time.Duration(i), minLinger) }

// Contact is the time between two handshakes. It bounds the time until an idle stream notices that
// its sink is unreachable or has lost data.
func (i Interval) Contact() time.Duration {
	return min(max(intervalsPerContact*time.Duration(i), minContact), maxContact)
}

// confirmInterval is the time between two updates of the retention pin. An update costs a request
// for each vgroup of the sink that the last batch had no rows for.
func (i Interval) confirmInterval() time.Duration { return max(i.Contact()/3, minConfirmInterval) }

// probeInterval is the time between two probes of suspended tables (suspend.go).
func (i Interval) probeInterval() time.Duration { return max(i.Contact()/3, 2*time.Second) }

// heartbeatInterval is the least time between two empty deliveries to all vgroups of the sink. An
// idle stream sends them only after a handshake. With an interval it does so after each handshake,
// because they are the sink's durable record of the last contact.
func (i Interval) heartbeatInterval() time.Duration {
	if i == 0 {
		return maxHeartbeatInterval
	}
	return min(i.Contact()/2, maxHeartbeatInterval)
}

// outagePause is the least pause before the next attempt of a stream that has failed for the given
// time. It prolongs an outage by at most a quarter.
func (i Interval) outagePause(failing time.Duration, stopped bool) time.Duration {
	switch {
	case i == 0:
		return 0
	case stopped: // a refusal costs a whole connection, and a dead link only a few packets
		return min(failing/4, i.Contact())
	}
	return min(failing/4, i.Contact()/3)
}
