package valuealarm

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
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

// A cause is a reason for which an alarm may miss a fault.
type cause struct {
	title                string // identifies its warning
	fact, effect, remedy string
}

// The causes. Only fieldMissing sends no warning, because a table may well hold different kinds of devices.
var (
	clockAhead = cause{
		title:  "rows from the future",
		fact:   "rows are over a minute in the future",
		effect: "and raise no alarm until their time has come",
		remedy: "correct the clock or time zone of the sender, and then export and delete those rows, which would mix with the new ones",
	}
	tripOverdue = cause{
		title:  "rows over a day late",
		fact:   "a trip has arrived over a day late",
		effect: "and is missing from the alerts and the history",
		remedy: "look at the older rows of those series in Trends, and correct the connection or the clock of the sender",
	}
	fieldsApart = cause{
		title:  "fields in different series",
		fact:   "the fields of the rule are apart",
		effect: "and no series has all that WHEN needs, so it can never hold",
		remedy: "make the collector send those fields with the same tags, or give each field an alarm of its own",
	}
	fieldMissing = cause{fact: "some fields of the rule have no value", effect: "so it may miss a fault there"}

	causes = []cause{clockAhead, tripOverdue, fieldsApart, fieldMissing}
)

// blindSpots describes the series in which an alarm may miss a fault. The zero value means that there are none.
type blindSpots struct {
	Series int    // their number; a series with an overdue trip may count twice
	Future int    // how many of them have rows from the future
	Reason string // names the causes, the first series and the remedy
}

// A tally counts series, and keeps those with the first names.
type tally struct {
	count    int
	examples []*series
	newestAt instant // the time of their newest row
}

func (t *tally) add(s *series) {
	t.count++
	t.newestAt = max(t.newestAt, s.lastRowAt)
	i, _ := slices.BinarySearchFunc(t.examples, s, func(a, b *series) int { return strings.Compare(a.name, b.name) })
	t.examples = slices.Insert(t.examples, i, s)
	t.examples = t.examples[:min(len(t.examples), maxExamples)]
}

// describe returns a text such as "2 series (tank=north; tank=south)".
func (t *tally) describe(r *reader) string {
	var labels []string
	for _, s := range t.examples {
		labels = append(labels, printable.Truncate(r.label(s), exampleBytes))
	}
	slices.Sort(labels)
	if t.count > len(labels) {
		labels = append(labels, "and others")
	}
	return fmt.Sprintf("%d series (%s)", t.count, strings.Join(labels, "; "))
}

// findBlindSpots returns the blind spots of each rule, by name, and updates the warnings.
func (p *pass) findBlindSpots(ctx context.Context) (_ map[string]blindSpots, err error) {
	defer alloc.Recover(&err)
	future, err := p.reader.futureValues(ctx, p.reader.series)
	if err != nil {
		return nil, err
	}
	err = p.examineOverdue(ctx) // the other series and causes still count after its error

	incomplete := map[string]*series{}
	for child, s := range p.reader.series {
		if s.lastRowAt != 0 && slices.ContainsFunc(s.values, col.Value.IsNull) {
			incomplete[child] = s
		}
	}

	isAhead := func(u *rule, s *series) bool { return future[s.name] != nil && u.readsAny(future[s.name]) }
	ahead := p.reader.tally(p.rules, future, (*rule).readsAny)
	lacking := p.reader.tally(p.rules, incomplete, func(u *rule, s *series) bool {
		return !isAhead(u, s) && u.lacksSome(s) && !p.isRetired(u, s)
	})
	missed := p.tallyMissed()

	spots := map[string]blindSpots{}
	for name, u := range p.rules {
		tallies := map[cause]tally{clockAhead: ahead[name], tripOverdue: missed[name], fieldMissing: lacking[name]}
		if lacking[name].count > 0 && p.hasFieldsApart(u, lacking[name].newestAt) {
			tallies[fieldsApart], tallies[fieldMissing] = lacking[name], tally{}
		}
		spots[name] = p.reader.describeBlindSpots(tallies)
		p.warn(u, tallies)
	}
	return spots, err
}

// describeBlindSpots describes the series of each cause.
func (r *reader) describeBlindSpots(tallies map[cause]tally) blindSpots {
	spots := blindSpots{Future: tallies[clockAhead].count}
	var reasons []string
	for _, c := range causes {
		if t := tallies[c]; t.count > 0 {
			reason := c.fact + " in " + t.describe(r) + ", " + c.effect
			if c.remedy != "" {
				reason += ": " + c.remedy
			}
			reasons = append(reasons, reason)
			spots.Series += t.count
		}
	}

	if len(reasons) > 0 {
		spots.Reason = printable.Truncate(strings.Join(reasons, "; "), reasonBytes-len(seePartialRules)) + seePartialRules
	}
	return spots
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
	r.eachInScope(rules, candidates, matches, func(u *rule, s *series) {
		t := tallies[u.alarm.Name]
		t.add(s)
		tallies[u.alarm.Name] = t
	})
	return tallies
}

// eachInScope visits each rule with the candidates that match, unless their tags rule its condition out.
func (r *reader) eachInScope(
	rules map[string]*rule, candidates map[string]*series, matches func(*rule, *series) bool, visit func(*rule, *series),
) {
	visitBatch := func(b *batch) error {
		for _, u := range rules {
			u.results = results{} // of the previous batch
			for row, s := range b.series {
				if !matches(u, s) {
					continue
				}
				if _, isOut := u.sample(b, row); !isOut {
					visit(u, s)
				}
			}
		}
		return nil
	}

	b := r.newBatch()
	for _, s := range candidates {
		_ = b.add(s, visitBatch) // visitBatch does not fail
	}
	_ = b.flush(visitBatch)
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
