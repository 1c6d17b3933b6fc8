package valuealarm

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file feeds the history and the rows of some series to their machines.

// A replay reads some series of a pass from one time on. Each pass has one for the window, and one for each group of debts.
type replay struct {
	pass   *pass
	reader *reader // that of the pass

	// start is the time from which rows and events are read one by one: watcher.windowStart, or the start of the debts.
	// Invariant: it is a whole number of milliseconds.
	start instant
	// previous has the tracks that the replay of debts replaces, by child table and alarm. It is nil for the window.
	previous map[string]map[string]*track
}

// run replays the series that both filters select, in the history and in the table.
func (r *replay) run(ctx context.Context, historyFilter, tableFilter string) error {
	if err := r.pass.service.changesIn(ctx, historyFilter, period{r.start, r.pass.now}, r.recall); err != nil {
		return err
	}
	all, err := r.reader.scan(ctx, tableFilter, r.start, r.pass.now, func(b *batch) error { return r.observe(ctx, b) })
	if err != nil {
		return err
	}
	maps.Copy(r.reader.series, all)
	return nil
}

// recall gives a change of the history to its track. The history is read in each pass, because CLEAR ALARM on any
// host may have added to it.
func (r *replay) recall(c change) {
	u := r.pass.rules[c.alarm]
	if u == nil || !c.isOf(u.alarm) {
		return
	}
	t := r.trackOf(c.child, u)
	t.label = c.series
	if t.machine.recall(c.state) {
		t.recorded = append(t.recorded, c)
		r.reader.memory.Charge(eventBytes)
	}
}

// trackOf returns a track, and creates it if necessary.
func (r *replay) trackOf(child string, u *rule) *track {
	w, name := r.pass.watcher, u.alarm.Name
	if t := w.tracks[child][name]; t != nil {
		return t
	}

	t := w.addTrack(child, name, "", u.initialState())
	r.rewind(t, u)
	if r.previous == nil {
		return t
	}

	if old := r.previous[child][name]; old != nil {
		t.label, t.chatter = old.label, old.chatter
		if old.knownHeldSince < r.start { // no row before r.start has changed, so this saves lookBack
			t.machine.heldSince, t.knownHeldSince = old.knownHeldSince, old.knownHeldSince
		}
	}
	r.limitChanges(&t.machine, child, u)
	return t
}

// limitChanges tells the machine for a debt which events of its series it may change (A2).
func (r *replay) limitChanges(m *machine, child string, u *rule) {
	p := r.pass

	// A FOR that has lost its first rows to KEEP would end later than it did.
	completeFrom := min(p.keptFrom.add(u.timing.delay), u.timing.presentAt)
	m.frozenBefore = max(p.revisedAt[child], completeFrom)
	m.removedAt = p.removedAt[child]

	if d := p.watcher.noted[child]; d != nil {
		for _, a := range d.arrivals {
			if a.storedAt > u.watchedSince {
				m.arrived = append(m.arrived, a.rows)
			}
		}
	}
}

// rewind resets a track to its settled position.
func (r *replay) rewind(t *track, u *rule) {
	settled := t.machine.settled
	if settled.phase == raised { // lookBack skips most raised series, so the FOR may have begun before heldSince
		settled.heldSince = 0
	}

	t.machine = newMachine(&u.timing, settled, r.start-1)
	t.rule, t.knownHeldSince = u, settled.heldSince
	t.isOut, t.recorded, t.resumeAt, t.firstRowAt = false, nil, 0, 0
	r.reader.memory.Charge(trackBytes)
}

// observe feeds a batch to the machines. Conditions are evaluated by column, and only a series for which one holds
// gets a track. A row of any other series therefore costs a few nanoseconds for each alarm.
func (r *replay) observe(ctx context.Context, b *batch) error {
	for _, u := range r.pass.rules {
		r.pass.matches = u.when.Matches(b.Batch, r.pass.matches)
		var previous *series
		for _, row := range r.pass.matches {
			if s := b.series[row]; s != previous {
				r.trackOf(s.name, u)
				previous = s
			}
		}
		u.results = results{} // of the previous batch

		if b.settled && u.timed >= 0 {
			if err := r.findFirstRows(ctx, u, b); err != nil {
				return err
			}
		}
	}

	// Each track gets all rows of its series, also those for which WHEN fails.
	var previous *series
	var tracks []*track
	var newest instant
	for row, s := range b.series {
		if s != previous {
			previous, newest = s, r.pass.newestKnown(s.name)
			tracks = tracks[:0]
			for _, t := range r.pass.watcher.tracks[s.name] {
				tracks = append(tracks, t)
			}
		}
		if s.firstNewAt == 0 && b.times[row] > newest {
			s.firstNewAt = b.times[row]
		}
		for _, t := range tracks {
			r.observeRow(t, b, row)
		}
	}

	for _, u := range r.pass.rules {
		if b.settled && !u.timing.silent {
			if err := r.lookBack(ctx, u, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// observeRow feeds one row to the machine of a track.
func (r *replay) observeRow(t *track, b *batch, row int) {
	m := &t.machine
	s, isOut := t.rule.sample(b, row)
	t.isOut = isOut

	// A series that the alarm has ignored may return with another field first. Its silence counts from that row.
	if t.rule.outlives(s.at, b.times[row]) && m.phase != raised {
		t.firstRowAt = cmp.Or(t.firstRowAt, b.times[row])
	}
	if t.rule.outlives(s.at, b.times[row]) && t.firstRowAt > instantOf(t.rule.alarm.Created) {
		s.at, s.isReturn = t.firstRowAt, true
	}

	// A series that still sends rows has not ended, however old the value that SILENT watches is.
	isIgnored := m.state == t.rule.initialState() && s.at != 0 && s.at <= m.since
	if isIgnored && b.times[row] > m.since {
		m.since = s.at - 1
	} else if s.at == m.last.at { // the row lacks the field that SILENT watches
		return
	}

	// Punctual rows have no notes, but count as arrived too. They lie in the window.
	if b.series[row].firstNewAt == s.at {
		from := max(s.at, m.timing.frozenBefore, r.pass.watcher.windowStart)
		m.arrived = append(m.arrived, period{from, r.pass.now})
	}

	known := len(m.events)
	m.observe(s)
	if len(m.events) > known {
		r.reader.memory.Charge(int64(len(m.events)-known) * eventBytes)
		r.pass.postponeTrips(t, known)
	}
}

// findFirstRows sets track.firstRowAt for the series of b that need it. b has the last sample of each series before r.start.
func (r *replay) findFirstRows(ctx context.Context, u *rule, b *batch) error {
	tracks := map[string]*track{}
	for row, s := range b.series {
		t := r.pass.watcher.tracks[s.name][u.alarm.Name]
		if t != nil && t.machine.phase != raised && u.outlives(s.valueTimes[u.timed], b.times[row]) {
			tracks[s.name] = t
		}
	}
	if len(tracks) == 0 {
		return nil
	}

	table := r.reader.table
	conditions := where(isIn("tbname", slices.Collect(maps.Keys(tracks))), r.reader.timeCondition(">", u.endedBefore()))
	statement := fmt.Sprintf("SELECT tbname, FIRST(%s) FROM %s %s PARTITION BY tbname",
		quoteName(table.schema.Columns[0].Name), table.name, conditions)
	return r.pass.service.Query(ctx, statement, func(row []col.Value) {
		if t := tracks[row[0].Text]; t != nil && !row[1].IsNull() {
			t.firstRowAt = instantIn(table.precision, row[1].Int)
		}
	})
}

// lookBack finds the start of FOR for the series of b whose condition already holds, although no pass has seen it
// begin. That follows a failover, a backlog or CREATE ALARM. b has the last sample of each series before r.start.
func (r *replay) lookBack(ctx context.Context, u *rule, b *batch) error {
	trackOf := func(child string) *track { return r.pass.watcher.tracks[child][u.alarm.Name] }

	// If WHEN has held for a whole FOR before that sample, it does not matter for how much longer.
	starts := map[string]instant{}
	for _, row := range u.when.Matches(b.Batch, r.pass.matches) {
		child, at := b.series[row].name, b.times[row]
		t := trackOf(child)
		isGuessed := t.machine.heldSince == at && t.knownHeldSince != at
		matters := t.machine.needsHeldSince() && u.timing.delay > 0 && u.timing.due(at) >= u.timing.oldestDue
		if isGuessed && matters {
			starts[child] = at.add(-u.timing.delay)
		}
	}

	holdAgain := func(older *batch) error {
		when := u.when.Eval(older.Batch)
		for row, s := range older.series {
			m, at := &trackOf(s.name).machine, older.times[row]

			// FOR starts again after CLEAR ALARM. A row has then already turned the phase retired into normal.
			mayBeRetired := m.phase != raised && m.phase != gone
			isCurrent := !mayBeRetired || at > m.since || at == m.last.at
			if isCurrent && at < r.start {
				m.hold(at, truthAt(when, row))
			}
		}
		return nil
	}
	for _, group := range groupByAge(starts, r.start) {
		for _, child := range group.names {
			trackOf(child).machine.heldSince = 0
		}
		if _, err := r.reader.scan(ctx, isIn("tbname", group.names), group.replayFrom, r.start, holdAgain); err != nil {
			return err
		}
	}
	return nil
}
