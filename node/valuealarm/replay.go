package valuealarm

import (
	"context"
	"maps"
)

// This file feeds the history and the rows of some series to their machines.

// A replay reads some series of a pass from one time on. Each pass has one for the window, and one for each group of debts.
type replay struct {
	*pass
	from     int64
	previous map[string]map[string]*track // the tracks that it replaces; nil for the window
}

// run replays the series that both filters select, in the history and in the table.
func (r *replay) run(ctx context.Context, historyFilter, tableFilter string) error {
	if err := r.changesIn(ctx, historyFilter, period{r.from, r.now}, r.recall); err != nil {
		return err
	}
	all, err := r.reader.scan(ctx, tableFilter, r.from, r.now, func(b *batch) error { return r.observe(ctx, b) })
	if err != nil {
		return err
	}
	maps.Copy(r.reader.series, all)
	return nil
}

// recall gives a change of the history to its track. The history is read in each pass, because CLEAR ALARM on any
// host may have added to it.
func (r *replay) recall(c change) {
	u := r.rules[c.alarm]
	if u == nil || !c.isOf(u.Alarm) {
		return
	}
	t := r.trackOf(c.child, u)
	t.label = c.series
	if t.recall(c.state) {
		t.recorded = append(t.recorded, c)
		r.reader.memory.Charge(eventBytes)
	}
}

// trackOf returns a track, and creates it if necessary.
func (r *replay) trackOf(child string, u *rule) *track {
	if t := r.tracks[child][u.Name]; t != nil {
		return t
	}

	t := r.addTrack(child, u.Name, "", u.initialState())
	old := r.previous[child][u.Name]
	if old != nil {
		t.label, t.chatter = old.label, old.chatter
	}
	r.rewind(t, u)
	if old != nil && old.heldThen < r.from { // no row before from has changed, so this saves lookBack
		t.held, t.heldThen = old.heldThen, old.heldThen
	}

	if r.previous == nil {
		return t
	}
	// A FOR that has lost its first rows to KEEP would end later than it did.
	t.revised = max(r.revised[child], min(r.keptFrom+u.delay, u.present))
	t.removed = r.removed[child]
	if d := r.noted[child]; d != nil {
		for _, a := range d.arrivals {
			if a.at > u.watchedSince {
				t.arrived = append(t.arrived, a.rows)
			}
		}
	}
	return t
}

// rewind resets a track to its settled position.
func (r *replay) rewind(t *track, u *rule) {
	if t.settled.phase == raised { // lookBack skips most raised series, so the FOR may have begun before held
		t.settled.held = 0
	}
	t.machine = newMachine(&u.timing, t.settled, r.from-1)
	t.rule, t.heldThen = u, t.held
	t.isOut, t.recorded, t.resumeAt = false, nil, 0
	r.reader.memory.Charge(trackBytes)
}

// observe feeds a batch to the machines. Conditions are evaluated by column, and only a series for which one holds
// gets a track. A row of any other series therefore costs a few nanoseconds for each alarm.
func (r *replay) observe(ctx context.Context, b *batch) error {
	for _, u := range r.rules {
		r.matches = u.when.Matches(b.Batch, r.matches)
		var previous *series
		for _, row := range r.matches {
			if s := b.series[row]; s != previous {
				r.trackOf(s.name, u)
				previous = s
			}
		}
		u.results = results{} // of the previous batch
	}

	var previous *series
	var tracks []*track
	var newest int64
	for row, s := range b.series {
		if s != previous {
			previous, newest = s, r.newestKnown(s.name)
			tracks = tracks[:0]
			for _, t := range r.tracks[s.name] {
				tracks = append(tracks, t)
			}
		}
		if s.firstNew == 0 && b.times[row] > newest {
			s.firstNew = b.times[row]
		}
		for _, t := range tracks {
			r.observeRow(t, b, row)
		}
	}

	for _, u := range r.rules {
		if b.settled && !u.silent {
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
	isIgnored := t.state == t.rule.initialState() && s.at != 0 && s.at <= t.since
	if isIgnored && b.times[row] > t.since {
		t.since = s.at - 1
	} else if s.at == t.last.at { // the row lacks the field that SILENT watches
		return
	}
	if b.series[row].firstNew == s.at { // punctual rows have no notes, but lie in the window
		t.arrived = append(t.arrived, period{max(s.at, t.frozen, r.pass.from), r.now})
	}

	known := len(t.events)
	t.observe(s)
	if len(t.events) > known {
		r.reader.memory.Charge(int64(len(t.events)-known) * eventBytes)
		r.postponeTrips(t, known)
	}
}

// lookBack finds the start of FOR for the series of b whose condition already holds, although no pass has seen it
// begin. That follows a failover, a backlog or CREATE ALARM.
func (r *replay) lookBack(ctx context.Context, u *rule, b *batch) error {
	starts := map[string]int64{}
	for _, row := range u.when.Matches(b.Batch, r.matches) {
		name, at := b.series[row].name, b.times[row]
		t := r.tracks[name][u.Name]
		if t.needsHeld() && t.held == at && t.heldThen != at && u.delay > 0 && u.due(at) >= u.oldest {
			starts[name] = at - u.delay
		}
	}

	for _, group := range groupByAge(starts, r.from) {
		for _, name := range group.names {
			r.tracks[name][u.Name].held = 0
		}
		_, err := r.reader.scan(ctx, isIn("tbname", group.names), group.from, r.from, func(older *batch) error {
			when := u.when.Eval(older.Batch)
			for row, s := range older.series {
				t, at := r.tracks[s.name][u.Name], older.times[row]
				mayBeRetired := t.phase != raised && t.phase != gone
				isCurrent := !mayBeRetired || at > t.since || at == t.last.at // FOR starts again after CLEAR ALARM
				if isCurrent && at < r.from {
					t.hold(at, truthAt(when, row))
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
