package valuealarm

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
)

// This file looks for trips in overdue rows: those that have arrived more than maxAge late. It writes no event, because
// the history of that time is final (A1). A trip that the history lacks is a blind spot, even if its timestamps are older
// than the alarm: the clock of its sender may have been reset.

const (
	// A pass examines no further overdue rows after it has spent overdueBudget on them.
	overdueBudget = time.Second
	// Overdue rows up to maxOverdueGap apart are examined together. A longer gap is skipped, because it may hold years of
	// rows that were stored before the alarm.
	maxOverdueGap = time.Hour
)

// A missedKey identifies an alarm and a series.
type missedKey struct{ alarm, child string }

// warnsSince returns the time from which an arrival concerns u. Rows that were already stored are not late, even with SINCE.
func (u *rule) warnsSince() instant { return max(u.watchedSince, storedAt(u.alarm)) }

// addOverdue adds the rows in the notes of a series to watcher.overdue, without those that concern no rule.
func (p *pass) addOverdue(t apply.LateTable) {
	precision := p.reader.table.precision
	firstWatched := never
	for _, u := range p.rules {
		firstWatched = min(firstWatched, u.warnsSince())
	}

	for _, a := range t.Arrivals {
		from, to := max(a.Span.From, 1), min(a.Span.To-1, p.now.add(-maxAge).in(precision)) // an instant is positive
		if from > to || instant(a.At) <= firstWatched {
			continue
		}

		rows := period{instantIn(precision, from), instantIn(precision, to)}
		p.watcher.overdue[t.Name] = addArrival(p.watcher.overdue[t.Name], arrival{instant(a.At), rows})
	}
}

// addArrival adds a to list. It extends the closest element instead if that is within maxOverdueGap, or if list is full.
func addArrival(list []arrival, a arrival) []arrival {
	var closest *arrival
	smallestGap := time.Duration(math.MaxInt64)
	for i, other := range list {
		if gap := max(a.rows.from.sub(other.rows.to), other.rows.from.sub(a.rows.to)); gap < smallestGap {
			closest, smallestGap = &list[i], gap
		}
	}
	if smallestGap > maxOverdueGap && len(list) < maxDebtArrivals {
		return append(list, a)
	}

	*closest = arrival{a.storedAt, period{min(a.rows.from, closest.rows.from), max(a.rows.to, closest.rows.to)}}
	return list
}

// examineOverdue works off watcher.overdue until its time is up. After an error, the next pass tries again.
func (p *pass) examineOverdue(ctx context.Context) error {
	deadline := time.Now().Add(overdueBudget)
	for child, rest := range p.watcher.overdue {
		for len(rest) > 0 {
			if time.Now().After(deadline) {
				return nil
			}

			part := rest[0]
			part.rows.to = min(part.rows.to, part.rows.from.add(maxReplaySpan))
			if err := p.findMissed(ctx, child, part); err != nil {
				return err
			}

			rest[0].rows.from = part.rows.to + 1
			if part.rows.to == rest[0].rows.to {
				rest = rest[1:]
			}
			p.watcher.overdue[child] = rest
		}
		delete(p.watcher.overdue, child)
	}
	return nil
}

// findMissed adds a series to watcher.missed for each rule that has a trip which some overdue rows begin, and which the
// history lacks.
func (p *pass) findMissed(ctx context.Context, child string, a arrival) error {
	// A FOR may begin before the rows, or end after them.
	var longestFor time.Duration
	for _, u := range p.rules {
		if !u.timing.silent {
			longestFor = max(longestFor, u.timing.delay)
		}
	}
	read := period{a.rows.from.add(-longestFor).wholeMillis(), min(a.rows.to.add(longestFor+time.Millisecond), p.now).wholeMillis()}

	// These tracks get no recorded event, so only the rows decide. Late rows cannot reveal a silence.
	tracks := map[string]*track{}
	for name, u := range p.rules {
		if !u.timing.silent && a.storedAt > u.warnsSince() {
			rowsOnly := &timing{delay: u.timing.delay}
			tracks[name] = &track{rule: u, machine: newMachine(rowsOnly, position{state: state{phase: normal}}, read.from-1)}
		}
	}
	if len(tracks) == 0 {
		return nil
	}
	if err := p.readRecorded(ctx, child, read, tracks); err != nil {
		return err
	}

	judge := func(t *track, trip period) {
		isCausedByRows := trip.from > t.machine.floor && trip.from >= a.rows.from && trip.from <= t.rule.timing.due(a.rows.to)
		if isCausedByRows && !t.isRecorded(trip) {
			p.watcher.missed[missedKey{t.rule.alarm.Name, child}] = a.storedAt
		}
	}
	judgeEnded := func(t *track) { // and forget them, because a series may flap for days
		for m := &t.machine; len(m.events) > 1; m.events = m.events[2:] {
			judge(t, period{m.events[0].since, m.events[1].since})
		}
	}

	_, err := p.reader.scan(ctx, isIn("tbname", []string{child}), read.from, read.to, func(b *batch) error {
		for _, t := range tracks {
			t.rule.results = results{} // of the previous batch
			for row := range b.Rows {
				s, _ := t.rule.sample(b, row)
				t.machine.observe(s)
			}
			judgeEnded(t)
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, t := range tracks {
		t.machine.finish(read.to, read.to)
		judgeEnded(t)

		// A trip that lasts until the series' last row has raised the alarm as its present state, unless that row is so old
		// that the alarm ignores the series.
		s := p.reader.series[child]
		hasLaterRows := s != nil && s.lastRowAt > read.to
		isIgnored := s != nil && s.lastRowAt <= t.rule.endedBefore()
		if t.machine.phase == raised && (hasLaterRows || isIgnored) {
			judge(t, period{t.machine.since, read.to})
		}
	}
	return nil
}

// readRecorded sets track.recorded to the events of a series in a period, preceded by the last earlier one. tracks is
// indexed by alarm.
func (p *pass) readRecorded(ctx context.Context, child string, in period, tracks map[string]*track) error {
	add := func(c change) {
		if t := tracks[c.alarm]; t != nil && c.isOf(t.rule.alarm) {
			p.reader.memory.Charge(eventBytes)
			t.recorded = append(t.recorded, c)
		}
	}
	filter := sourceIs(p.reader.table.name) + " AND " + isIn("child", []string{child})
	if err := p.service.lastChanges(ctx, filter, in.from, add); err != nil {
		return err
	}
	return p.service.changesIn(ctx, filter, in, add)
}

// tallyMissed counts the series in watcher.missed for each rule. It removes those whose warningTime is over.
func (p *pass) tallyMissed() map[string]tally {
	maps.DeleteFunc(p.watcher.missed, func(key missedKey, arrivedAt instant) bool {
		return p.now.sub(arrivedAt) > warningTime || p.reader.series[key.child] == nil
	})

	tallies := map[string]tally{}
	for key := range p.watcher.missed {
		t := tallies[key.alarm]
		t.add(p.reader.series[key.child])
		tallies[key.alarm] = t
	}
	return tallies
}
