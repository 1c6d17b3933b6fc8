package valuealarm

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"
)

// This file keeps a series whose replay is large, or fails, from delaying the punctual alerts and the other series.

const (
	// A pass records about maxPastTrips new trips from before the window. Beyond that, each track keeps only
	// minTrackEvents, so that an ordinary backlog does not wait for a flapping one.
	maxPastTrips   = 2500
	minTrackEvents = 20
)

// postponeTrips leaves the trips that have ended in t.events[known:] to a later pass, if this one has found enough.
// It omits only whole trips that the history lacks, so the present state is right and no event is withdrawn.
func (p *pass) postponeTrips(t *track, known int) {
	for i := max(known, 1); i < len(t.events); i++ {
		start, end := t.events[i-1], t.events[i]
		isPastTrip := start.phase == raised && end.phase == normal && end.since < p.from
		if !isPastTrip || t.isRecorded(period{start.since, end.since}) {
			continue
		}

		p.pastTrips++
		if p.pastTrips > maxPastTrips && i > minTrackEvents {
			t.resumeAt = cmp.Or(t.resumeAt, start.since)
			t.events = slices.Delete(t.events, i-1, i+1)
			p.reader.memory.Free(2 * eventBytes)
			i -= 2
		}
	}
}

// isRecorded reports whether a recorded event or trip lies within a period.
func (t *track) isRecorded(p period) bool {
	n := sort.Search(len(t.recorded), func(i int) bool { return t.recorded[i].since > p.to })
	return n > 0 && (t.recorded[n-1].since >= p.from || t.recorded[n-1].phase == raised)
}

// resumeAt returns the start of the first trip of a series that this pass has postponed, or never.
func (p *pass) resumeAt(child string) int64 {
	first := int64(never)
	for _, t := range p.tracks[child] {
		first = min(first, cmp.Or(t.resumeAt, never))
	}
	return first
}

// payPostponed replays the series of postponed debts one by one, those that have waited longest first. It replays
// one even after the deadline.
func (p *pass) payPostponed(ctx context.Context, deadline time.Time) error {
	type turn struct {
		payment
		from int64
	}
	var turns []turn
	for _, all := range []debts{p.noted, p.doubted} {
		for child, from := range p.startsOf(all, true) {
			turns = append(turns, turn{payment{all, child}, from})
		}
	}
	slices.SortFunc(turns, func(a, b turn) int { return cmp.Compare(a.of[a.child].postponedTo, b.of[b.child].postponedTo) })

	replayed := map[string]bool{} // a second replay would replace the first, which may have begun earlier
	for _, paid := range p.paid {
		replayed[paid.child] = true
	}
	for _, t := range turns {
		if replayed[t.child] {
			continue
		}
		replayed[t.child] = true

		group := seriesGroup{[]string{t.child}, t.from - t.from%int64(time.Millisecond)}
		if err := p.replayAgain(ctx, group, t.of); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			break
		}
	}
	return nil
}
