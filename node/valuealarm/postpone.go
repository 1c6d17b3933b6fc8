package valuealarm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file keeps a series whose replay is large, or fails, from delaying the punctual alerts and the other series.

const (
	// A pass records about maxPastTrips new trips from before the window. Beyond that, each track keeps only
	// minTrackEvents, so that an ordinary backlog does not wait for a flapping one.
	maxPastTrips   = 2500
	minTrackEvents = 20

	// A replay that has failed is tried again after retryPause, and is given up after maxFailures.
	retryPause  = time.Minute
	maxFailures = 10
)

// postponeTrips leaves the trips that have ended in t.events[known:] to a later pass, if this one has found enough.
// It omits only whole trips that the history lacks, so the present state is right and no event is withdrawn.
func (p *pass) postponeTrips(t *track, known int) {
	for i := max(known, 1); i < len(t.machine.events); i++ {
		start, end := t.machine.events[i-1], t.machine.events[i]
		isPastTrip := start.phase == raised && end.phase == normal && end.since < p.watcher.windowStart
		if !isPastTrip || t.isRecorded(period{start.since, end.since}) {
			continue
		}

		p.pastTrips++
		if p.pastTrips > maxPastTrips && i > minTrackEvents {
			t.resumeAt = cmp.Or(t.resumeAt, start.since)
			t.machine.events = slices.Delete(t.machine.events, i-1, i+1)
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
func (p *pass) resumeAt(child string) instant {
	first := never
	for _, t := range p.watcher.tracks[child] {
		first = min(first, cmp.Or(t.resumeAt, never))
	}
	return first
}

// payPostponed replays the series of postponed debts one by one, those that have waited longest first. It replays
// one even after the deadline.
func (p *pass) payPostponed(ctx context.Context, deadline time.Time) {
	type turn struct {
		payment
		from instant
	}
	var turns []turn
	for _, all := range []debts{p.watcher.noted, p.watcher.doubted} {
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
		if replayed[t.child] || t.of[t.child].postponedTo > p.now {
			continue
		}
		replayed[t.child] = true

		group := seriesGroup{[]string{t.child}, t.from.wholeMillis()}
		if !p.tryReplay(ctx, group, t.of) || time.Now().After(deadline) {
			return
		}
	}
}

// tryReplay is like replayAgain, but postpones the debts after an error. It reports whether the replay has succeeded.
func (p *pass) tryReplay(ctx context.Context, group seriesGroup, all debts) bool {
	used := p.reader.memory.Used()
	err := p.replayAgain(ctx, group, all)
	if err == nil {
		return true
	}

	p.reader.shrink(used)                            // the rest of the pass needs memory too
	if outcome.Coded(err).Code == errcode.NoMemory { // its advice is for the author of a query
		err = errors.New("they and their events need too much memory; raise statementMemory")
	}

	for _, child := range group.names {
		label := child
		if s := p.reader.series[child]; s != nil {
			label = p.reader.label(s)
		}

		d := all[child]
		d.failures++
		d.err = fmt.Errorf("replay the rows of the series %s since %s: %w", label, p.service.formatTime(group.replayFrom), err)
		d.postponedTo = p.now
		if len(group.names) == 1 { // in a larger group, another series may be the cause
			d.postponedTo = p.now.add(retryPause)
		}
		if d.failures >= maxFailures {
			p.service.Log.Warn("late rows not evaluated; their trips are missing from the history",
				"table", p.reader.table.name.String(), "err", d.err)
			delete(all, child)
		}
	}
	return false
}

// replayError returns the error of the debt that has failed most often, or nil.
func (p *pass) replayError() error {
	worst := &debt{}
	for _, all := range []debts{p.watcher.noted, p.watcher.doubted} {
		for _, d := range all {
			if d.failures > worst.failures {
				worst = d
			}
		}
	}
	return worst.err
}
