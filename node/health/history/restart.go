package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// This file carries the start of an alarm across restarts of this host. An alarm that was raised when the host
// stopped, and is found again as soon as it is back, counts as one alarm.

const (
	// maxUnobserved allows for a reboot, and for the step of the coarsest tier. After a longer time, the
	// problem may well have ended and returned.
	maxUnobserved = 20 * time.Minute
	// rediscoveryTime is how soon after its start a host finds a problem that exists already.
	rediscoveryTime = 15 * time.Second
	// noDataRediscoveryTime includes the time that collectors get to reconnect.
	noDataRediscoveryTime = 2*time.Minute + rediscoveryTime
)

// An interruption is an alarm that was raised when a process ended.
type interruption struct{ since, until moment }

// isResumedAt reports whether the alarm continues in a later process, which has first found it at that moment.
func (x interruption) isResumedAt(k alarmKey, found moment) bool {
	limit := rediscoveryTime
	if alarm.Code(k.code) == alarm.NoData {
		limit = noDataRediscoveryTime
	}
	unobserved := found.since(x.until)
	return found.UptimeMilli <= limit.Milliseconds() && unobserved >= 0 && unobserved <= maxUnobserved
}

type interruptions map[alarmKey]interruption

// lastSamples returns the time of the last sample of each process.
func (s *store) lastSamples() map[uint32]moment {
	samples := map[uint32]moment{}
	for tier := range s.points {
		for _, x := range s.points[tier].records {
			if last, ok := samples[x.value.at.Process]; !ok || x.value.at.since(last) > 0 {
				samples[x.value.at.Process] = x.value.at
			}
		}
	}
	return samples
}

// interruptions returns the alarms whose last record is open. The store must hold only records of earlier processes.
func (s *store) interruptions() interruptions {
	all, lastSample := interruptions{}, s.lastSamples()
	for _, r := range s.alarms.records {
		a := r.value
		if a.lasted != 0 {
			delete(all, a.alarmKey)
			continue
		}

		x := interruption{since: a.since, until: cmp.Or(lastSample[a.since.Process], a.since)}
		if earlier, ok := all[a.alarmKey]; ok && earlier.isResumedAt(a.alarmKey, a.since) {
			x.since = earlier.since
		}
		all[a.alarmKey] = x
	}
	return all
}

// forgetCleared removes the alarms that have cleared, so that a new occurrence gets its own start.
func (all interruptions) forgetCleared(before, after []alarm.Alarm) {
	for _, a := range before {
		k := keyOf(a)
		if _, ok := all[k]; ok && !slices.ContainsFunc(after, func(b alarm.Alarm) bool { return keyOf(b) == k }) {
			delete(all, k)
		}
	}
}

// backdate implements Recorder.Backdate. wall is the time of now by the clock of Alarm.Since.
func (all interruptions) backdate(now moment, wall time.Time, raised []alarm.Alarm) []alarm.Alarm {
	raised = slices.Clone(raised)
	for i, a := range raised {
		k := keyOf(a)
		if x, ok := all[k]; ok && x.isResumedAt(k, now.add(a.Since.Sub(wall))) {
			raised[i].Since = time.UnixMilli(x.since.UnixMilli)
		}
	}
	return raised
}
