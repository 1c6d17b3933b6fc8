package valuealarm

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file runs one pass; doc.go lists its steps.

const (
	// The memory that is charged for a track, and for an event with its row.
	trackBytes = 512
	eventBytes = 1024

	// A series causes seriesBurst urgent alerts at once, and then one in each seriesInterval. The same goes for an
	// alarm as a whole. Other alerts wait in the outbox, which combines them.
	seriesBurst    = 6
	seriesInterval = 5 * time.Minute
	alarmBurst     = 20
	alarmInterval  = time.Minute
)

// A pass belongs to the goroutine of its watcher.
type pass struct {
	*watcher
	reader  *reader
	now     int64
	rules   map[string]*rule // by name, without those that do not compile
	matches []int32          // a buffer
}

func (p *pass) run(ctx context.Context) error {
	settleAt := max(p.from, p.now-int64(lateness))
	for _, a := range p.alarms {
		u, err := p.reader.compile(a)
		if err != nil {
			p.report(a, err)
			continue
		}
		u.outages, u.floor, u.settleAt = p.outages, p.from-1, settleAt
		p.rules[a.Name] = u
	}

	if err := p.rewind(ctx); err != nil {
		return err
	}
	if err := p.reader.scan(ctx, "", p.from, p.now, func(b *batch) error { return p.replay(ctx, b) }); err != nil {
		return err
	}

	if err := p.checkCurrent(ctx); err != nil {
		return err
	}
	if err := p.record(ctx); err != nil {
		return err
	}
	p.from = settleAt
	for _, u := range p.rules {
		p.report(u.Alarm, nil)
	}
	return nil
}

// checkCurrent returns an error if the pass must not be recorded. Its conditions would have misread a column that has
// got another type, and it would withdraw the ends that DROP ALARM has written.
func (p *pass) checkCurrent(ctx context.Context) error {
	current, err := p.openTable(ctx, p.name)
	if err != nil {
		return err
	}
	if current.schema.Fingerprint() != p.schema.Fingerprint() || current.precision != p.precision {
		return errors.New("the columns of the table have just changed")
	}

	view := p.Host.View()
	for _, a := range p.alarms {
		if stored, _ := view.Alarm(a.Name); !stored.Created.Equal(a.Created) {
			return errors.New("an alarm of the table has just been dropped")
		}
	}
	return nil
}

// rewind resets each track to its settled state, and gives it the history since then. That is read each time,
// because CLEAR ALARM on any host may have added to it.
func (p *pass) rewind(ctx context.Context) error {
	for _, tracks := range p.tracks {
		for name, t := range tracks {
			if u := p.rules[name]; u != nil {
				p.start(t, u)
			} else {
				delete(tracks, name)
			}
		}
	}

	return p.changesIn(ctx, p.name, period{p.from, p.now}, func(c change) {
		u := p.rules[c.alarm]
		if u == nil || !c.isOf(u.Alarm) {
			return
		}
		t := p.trackOf(c.child, u)
		t.label = c.series
		t.recorded = append(t.recorded, c)
		if c.phase == retired {
			t.retirements = append(t.retirements, c.since)
		}
		p.reader.memory.Charge(eventBytes)
	})
}

func (p *pass) start(t *track, u *rule) {
	t.machine = newMachine(&u.timing, t.settled)
	t.rule, t.before = u, t.phase
	t.series, t.recorded = nil, nil
	p.reader.memory.Charge(trackBytes)
}

// trackOf returns a track, and creates it if necessary. A new one is retired until it sees a row that is recent enough.
func (p *pass) trackOf(child string, u *rule) *track {
	t := p.tracks[child][u.Name]
	if t == nil {
		t = p.addTrack(child, u.Name, "", state{retired, u.endedBefore()})
		p.start(t, u)
	}
	return t
}

// replay feeds a batch to the machines. Conditions are evaluated by column, and only a series for which one holds
// gets a track. A row of any other series therefore costs a few nanoseconds for each alarm.
func (p *pass) replay(ctx context.Context, b *batch) error {
	for _, u := range p.rules {
		p.matches = u.when.Matches(b.Batch, p.matches)
		for _, row := range p.matches {
			p.trackOf(b.series[row].name, u)
		}
		u.whenResults, u.untilResults = nil, nil // of the previous batch
	}

	for row, s := range b.series {
		for _, t := range p.tracks[s.name] {
			known := len(t.events)
			t.observe(t.rule.sample(b, row))
			t.series = s
			p.reader.memory.Charge(int64(len(t.events)-known) * eventBytes)
		}
	}

	for _, u := range p.rules {
		if b.settled && !u.silent {
			if err := p.lookBack(ctx, u, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// lookBack finds the start of FOR for the series of b whose condition already holds, although no pass has seen it
// begin. That follows a failover, a backlog or CREATE ALARM.
func (p *pass) lookBack(ctx context.Context, u *rule, b *batch) error {
	var names []string
	for _, row := range u.when.Matches(b.Batch, p.matches) {
		if name := b.series[row].name; p.tracks[name][u.Name].state == (state{pending, u.floor}) {
			names = append(names, text(name).SQL())
		}
	}
	if len(names) == 0 {
		return nil
	}

	since := map[string]int64{}
	filter := "tbname IN (" + strings.Join(names, ", ") + ")"
	err := p.reader.scan(ctx, filter, p.from-u.delay, p.from, func(older *batch) error {
		results := u.when.Eval(older.Batch)
		for row, s := range older.series {
			switch {
			case older.times[row] > u.floor: // the replay has it
			case !isTrue(results, row):
				delete(since, s.name)
			case since[s.name] == 0:
				since[s.name] = older.times[row]
			}
		}
		return nil
	})

	for name, at := range since {
		p.tracks[name][u.Name].enter(pending, at)
	}
	return err
}

// record writes the alerts, the changes of the history and the uptime, in this order (A3).
func (p *pass) record(ctx context.Context) error {
	var history []ingest.TableRows
	alerts := map[string]*news{}
	for _, child := range slices.Sorted(maps.Keys(p.tracks)) {
		for name, t := range p.tracks[child] {
			t.finish(p.now)
			for _, c := range t.corrections(child) {
				history = append(history, c.row())
			}
			if changes := t.news(child, p.now); len(changes) > 0 {
				alerts[name] = alerts[name].with(changes, take(&t.chatter, seriesBurst, seriesInterval))
			}
			if t.isIdle() {
				delete(p.tracks[child], name)
			}
		}
		if len(p.tracks[child]) == 0 {
			delete(p.tracks, child)
		}
	}

	var rows []ingest.TableRows
	for name, n := range alerts {
		n.urgent = n.urgent && take(p.buckets[name], alarmBurst, alarmInterval)
		rows = append(rows, p.outboxRows(n)...)
	}
	rows = append(rows, history...)

	p.uptime.to = p.watcher.now()
	if len(rows) > 0 {
		if err := p.write(ctx, rows); err != nil {
			return err
		}
	}
	return p.uptimes.add(p.name, p.uptime)
}

// take takes a token from a bucket that holds up to burst, and gains one in each interval.
func take(b *rate.Bucket, burst, interval time.Duration) bool {
	now := time.Now()
	if b.Debt(now) > (burst-1)*interval {
		return false
	}
	b.Take(now, interval)
	return true
}
