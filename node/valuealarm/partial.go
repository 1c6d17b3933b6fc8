package valuealarm

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file finds the series in which an alarm may miss a fault. They give the alarm the status partial.

const (
	// maxLead is how far a row may lie in the future. A row counts only when its time has come, so a clock that is
	// ahead delays every alert of its series by as much.
	maxLead = time.Minute

	// A reason names up to maxExamples series for each cause, with up to exampleBytes each.
	maxExamples  = 5
	exampleBytes = 128
	reasonBytes  = 2048

	seePartialRules = "; see tnode help reference/value-alarms#partial-rules"
)

// blindSpots describes the series in which an alarm may miss a fault. The zero value means that there are none.
type blindSpots struct {
	Series int    // their number
	Future int    // how many of them have rows from the future
	Reason string // names the causes, the first series and the remedy
}

// A tally counts series, and keeps those with the first names.
type tally struct {
	count    int
	examples []*series
}

func (t *tally) add(s *series) {
	t.count++
	i, _ := slices.BinarySearchFunc(t.examples, s, func(a, b *series) int { return strings.Compare(a.name, b.name) })
	t.examples = slices.Insert(t.examples, i, s)
	t.examples = t.examples[:min(len(t.examples), maxExamples)]
}

// describe returns a text such as "2 series (tank=north; tank=south)".
func (t *tally) describe(r *reader) string {
	var labels []string
	for _, s := range t.examples {
		labels = append(labels, sql.Truncate(r.label(s), exampleBytes))
	}
	slices.Sort(labels)
	if t.count > len(labels) {
		labels = append(labels, "and others")
	}
	return fmt.Sprintf("%d series (%s)", t.count, strings.Join(labels, "; "))
}

// findBlindSpots returns the blind spots of each rule, by name.
func (p *pass) findBlindSpots(ctx context.Context) (map[string]blindSpots, error) {
	future, err := p.reader.futureValues(ctx, p.reader.series)
	if err != nil {
		return nil, err
	}
	incomplete := map[string]*series{}
	for child, s := range p.reader.series {
		if s.lastRowAt != 0 && slices.ContainsFunc(s.values, sql.Value.IsNull) {
			incomplete[child] = s
		}
	}

	ahead := p.reader.tally(p.rules, future, (*rule).readsAny)
	lacking := p.reader.tally(p.rules, incomplete, func(u *rule, s *series) bool {
		isCounted := future[s.name] != nil && u.readsAny(future[s.name])
		return !isCounted && u.lacksSome(s) && !p.isRetired(u, s)
	})

	spots := map[string]blindSpots{}
	for name := range p.rules {
		spots[name] = p.reader.describeBlindSpots(ahead[name], lacking[name])
	}
	return spots, nil
}

// describeBlindSpots describes the series that have rows from the future, and those that lack a field.
func (r *reader) describeBlindSpots(ahead, lacking tally) blindSpots {
	var reasons []string
	if ahead.count > 0 {
		reasons = append(reasons, "rows are over a minute in the future in "+ahead.describe(r)+
			", and raise no alarm until their time has come: correct the clock or time zone of the sender, "+
			"and then export and delete those rows, which would mix with the new ones")
	}
	if lacking.count > 0 {
		reasons = append(reasons, "some fields of the rule have no value in "+lacking.describe(r)+", so it may miss a fault there")
	}
	if len(reasons) == 0 {
		return blindSpots{}
	}
	return blindSpots{
		Series: ahead.count + lacking.count,
		Future: ahead.count,
		Reason: strings.Join(reasons, "; ") + seePartialRules,
	}
}

// futureValues returns those of all series that have rows more than maxLead ahead, with only the values of those rows.
func (r *reader) futureValues(ctx context.Context, all map[string]*series) (map[string]*series, error) {
	future := map[string]*series{}
	find := func(child string) *series {
		if all[child] == nil {
			return nil
		}
		s := r.newSeries(all[child].tags)
		alloc.Put(r.memory, future, child, s)
		return s
	}

	// The pass may have begun long ago, so its own time would make punctual rows look early.
	ahead := where(r.timeCondition(">", r.service.now().add(maxLead)))
	return future, r.eachRow(ctx, find, "LAST(%s)", ahead, func(*series) error { return nil })
}

// tally counts for each rule the candidates that match, unless their tags rule its condition out.
func (r *reader) tally(rules map[string]*rule, candidates map[string]*series, matches func(*rule, *series) bool) map[string]tally {
	tallies := map[string]tally{}
	count := func(b *batch) error {
		for name, u := range rules {
			u.results = results{} // of the previous batch
			t := tallies[name]
			for row, s := range b.series {
				if !matches(u, s) {
					continue
				}
				if _, isOut := u.sample(b, row); !isOut {
					t.add(s)
				}
			}
			tallies[name] = t
		}
		return nil
	}

	b := r.newBatch()
	for _, s := range candidates {
		_ = b.add(s, count) // count does not fail
	}
	_ = b.flush(count)
	return tallies
}

// missingFields returns how many fields of u have no value in a series.
func (u *rule) missingFields(s *series) (missing int) {
	for _, i := range u.fields {
		if s.values[i].IsNull() {
			missing++
		}
	}
	return missing
}

// readsAny reports whether u reads one of the values of a series. SILENT without a field reads every row.
func (u *rule) readsAny(s *series) bool {
	return len(u.fields) == 0 || u.missingFields(s) < len(u.fields)
}

// lacksSome reports whether a series has values in some fields of u, but not in all. One that has none is another kind
// of device, and its first value would count.
func (u *rule) lacksSome(s *series) bool {
	missing := u.missingFields(s)
	return missing > 0 && missing < len(u.fields)
}

// isRetired reports whether a series has ended or been retired, and has had no row since.
func (p *pass) isRetired(u *rule, s *series) bool {
	last := u.initialState()
	if t := p.watcher.tracks[s.name][u.alarm.Name]; t != nil {
		last = t.machine.state
	}
	return last.phase == retired && s.lastRowAt <= last.since
}
