package valuealarm

import (
	"context"
	"maps"
)

// This file feeds the history and the rows of some series to their machines.

// A replay reads some series of a pass from one time on. Each pass has one for the window, and one for each group of debts.
type replay struct {
	pass     *pass
	reader   *reader
	start    instant
	previous map[string]map[string]*track // the tracks that it replaces; nil for the window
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
	if t := r.pass.watcher.tracks[child][u.alarm.Name]; t != nil {
		return t
	}

	t := r.pass.watcher.addTrack(child, u.alarm.Name, "", u.initialState())
	old := r.previous[child][u.alarm.Name]
	if old != nil {
		t.label, t.chatter = old.label, old.chatter
	}
	r.rewind(t, u)
	if old != nil && old.knownHeldSince < r.start { // no row before from has changed, so this saves lookBack
		t.machine.heldSince, t.knownHeldSince = old.knownHeldSince, old.knownHeldSince
	}

	if r.previous == nil {
		return t
	}
	// A FOR that has lost its first rows to KEEP would end later than it did.
	t.machine.frozenBefore = max(r.pass.revisedAt[child], min(r.pass.keptFrom.add(u.timing.delay), u.timing.presentAt))
	t.machine.removedAt = r.pass.removedAt[child]
	if d := r.pass.watcher.noted[child]; d != nil {
		for _, a := range d.arrivals {
			if a.storedAt > u.watchedSince {
				t.machine.arrived = append(t.machine.arrived, a.rows)
			}
		}
	}
	return t
}

// rewind resets a track to its settled position.
func (r *replay) rewind(t *track, u *rule) {
	if t.machine.settled.phase == raised { // lookBack skips most raised series, so the FOR may have begun before held
		t.machine.settled.heldSince = 0
	}
	t.machine = newMachine(&u.timing, t.machine.settled, r.start-1)
	t.rule, t.knownHeldSince = u, t.machine.heldSince
	t.isOut, t.recorded, t.resumeAt = false, nil, 0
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
	}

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

func (r *replay) observeRow(t *track, b *batch, row int) {
	s, isOut := t.rule.sample(b, row)
	t.isOut = isOut

	// A series that still sends rows has not ended, however old the value that SILENT watches is.
	isIgnored := t.machine.state == t.rule.initialState() && s.at != 0 && s.at <= t.machine.since
	if isIgnored && b.times[row] > t.machine.since {
		t.machine.since = s.at - 1
	} else if s.at == t.machine.last.at { // the row lacks the field that SILENT watches
		return
	}
	if b.series[row].firstNewAt == s.at { // punctual rows have no notes, but lie in the window
		t.machine.arrived = append(t.machine.arrived, period{max(s.at, t.machine.timing.frozenBefore, r.pass.watcher.windowStart), r.pass.now})
	}

	known := len(t.machine.events)
	t.machine.observe(s)
	if len(t.machine.events) > known {
		r.reader.memory.Charge(int64(len(t.machine.events)-known) * eventBytes)
		r.pass.postponeTrips(t, known)
	}
}

// lookBack finds the start of FOR for the series of b whose condition already holds, although no pass has seen it
// begin. That follows a failover, a backlog or CREATE ALARM.
func (r *replay) lookBack(ctx context.Context, u *rule, b *batch) error {
	starts := map[string]instant{}
	for _, row := range u.when.Matches(b.Batch, r.pass.matches) {
		name, at := b.series[row].name, b.times[row]
		t := r.pass.watcher.tracks[name][u.alarm.Name]
		if t.machine.needsHeldSince() && t.machine.heldSince == at && t.knownHeldSince != at && u.timing.delay > 0 && u.timing.due(at) >= u.timing.oldestDue {
			starts[name] = at.add(-u.timing.delay)
		}
	}

	for _, group := range groupByAge(starts, r.start) {
		for _, name := range group.names {
			r.pass.watcher.tracks[name][u.alarm.Name].machine.heldSince = 0
		}
		_, err := r.reader.scan(ctx, isIn("tbname", group.names), group.replayFrom, r.start, func(older *batch) error {
			when := u.when.Eval(older.Batch)
			for row, s := range older.series {
				t, at := r.pass.watcher.tracks[s.name][u.alarm.Name], older.times[row]
				mayBeRetired := t.machine.phase != raised && t.machine.phase != gone
				isCurrent := !mayBeRetired || at > t.machine.since || at == t.machine.last.at // FOR starts again after CLEAR ALARM
				if isCurrent && at < r.start {
					t.machine.hold(at, truthAt(when, row))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
