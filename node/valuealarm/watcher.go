package valuealarm

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
)

// This file decides when the passes over a table run, and where they start.

const (
	// window is how far back each pass replays all series: the age at which the vnodes note a row as late, and a margin
	// for their clocks.
	window      = apply.LateAfter + clockMargin
	clockMargin = 15 * time.Second
	// maxCatchUp bounds the window after a time in which no host has evaluated. The rest becomes a debt.
	maxCatchUp = 10 * time.Minute

	// After a pass, a watcher rests restFactor times as long as it took, multiplied by the number of watchers.
	// maxRest keeps the promise of an alert within 15 s.
	restFactor = 40
	minRest    = 2 * time.Second
	maxRest    = 8 * time.Second

	// minOutage is the shortest time between two passes that SILENT does not count.
	minOutage = maxRest + 4*time.Second
)

// A watcher evaluates the alarms of one table. It belongs to the goroutine of run.
type watcher struct {
	service    *Service
	alarms     []meta.Alarm        // all have the same table; a change starts a new watcher
	buckets    map[string]*buckets // limit the urgent alerts of each alarm, by name
	deliveries *deliveries
	hurries    bool // the next pass should follow soon

	overdue  map[string][]arrival  // by child table, the overdue rows that no pass has examined yet
	missed   map[missedKey]instant // when the overdue rows arrived that show a trip
	warnings map[warningKey]warning

	// The other fields are a cache, which load derives from the database alarm_log (A3).
	table table

	// windowStart is the time from which the next pass replays all series.
	// Invariant: it is a whole number of milliseconds, and only load moves it back.
	windowStart instant
	// tracks is indexed by child table and alarm. It is nil if load must run.
	// Invariant: between passes, each series that is raised just before windowStart has a track, whose settled state says so.
	tracks map[string]map[string]*track

	uptime     period   // the current time without an outage, up to the end of the last pass
	outages    []period // the gaps between the stored uptimes, in ascending order
	upgradedAt instant  // the end of the last evaluation without notes, or zero

	// cursors says up to which entry the notes of each vgroup have been read. It is nil until the first pass.
	cursors map[id.Group]hlc.Timestamp
	// notesReadAt is the start of the last pass, or after load the stored replayedUpTo. It stands in for a missing cursor.
	// Invariant: each late row that was stored before this time has been replayed, or is covered by a debt.
	notesReadAt instant
	// noted has the debts for the changes that the vnodes have noted. doubted has those for the time that the notes do
	// not cover. They are many and seldom change an event, so they are paid after the noted ones. A series can be in both.
	noted, doubted debts
	// replayedUpTo is the time before which all stored rows have been replayed. The table uptime keeps it for the next watcher.
	// Invariant: after a pass, it is the minimum of notesReadAt and the aroseAfter of all debts.
	replayedUpTo instant
}

func newWatcher(s *Service, alarms []meta.Alarm, d *deliveries) *watcher {
	w := &watcher{
		service: s, alarms: alarms, deliveries: d, buckets: map[string]*buckets{},
		overdue: map[string][]arrival{}, missed: map[missedKey]instant{}, warnings: map[warningKey]warning{},
	}
	for _, a := range alarms {
		w.buckets[a.Name] = &buckets{}
	}
	return w
}

// deliveries is what this host has seen of the senders of a table. It outlasts a load and a change of the table's alarms,
// but not a failover. It belongs to the table's running watcher.
type deliveries struct {
	senders        map[string]*sender // by child table; nil until the first pass
	passedAt       instant            // the time of the last pass
	lateness       time.Duration      // of the table; it stands in for that of a sender without deliveries
	measuringSince instant            // the time of the first pass
}

// run runs passes until ctx ends.
func (w *watcher) run(ctx context.Context) {
	w.service.watching.Add(1)
	defer w.service.watching.Add(-1)
	defer w.service.forget(w.alarms)
	for rest := time.Duration(0); loop.Pause(ctx, rest) == nil; {
		began := time.Now()
		err := w.runPass(ctx)
		if err != nil && ctx.Err() == nil {
			w.tracks = nil // a write may or may not have happened
			for _, a := range w.alarms {
				w.service.report(a, blindSpots{}, err)
			}
		}
		rest = min(max(time.Since(began)*restFactor*time.Duration(w.service.watching.Load()), minRest), maxRest)
		if w.hurries && err == nil {
			rest = minRest
		}
	}
}

// runPass runs one pass. After a pause or a step back of the clock, another host may have evaluated, so it loads first.
func (w *watcher) runPass(ctx context.Context) error {
	now := w.service.now()
	interrupted := now < w.uptime.to || now.sub(w.uptime.to) >= minOutage
	if w.tracks == nil || interrupted {
		if err := w.load(ctx, now); err != nil {
			return err
		}
	}

	return w.service.withReader(ctx, w.table, func(r *reader) error {
		p := &pass{service: w.service, watcher: w, deliveries: w.deliveries, reader: r, now: now, rules: map[string]*rule{}}
		return p.run(ctx)
	})
}

// load derives the state of w from the history (A3).
func (w *watcher) load(ctx context.Context, now instant) (err error) {
	if w.table, err = w.service.openTable(ctx, w.alarms[0].Table); err != nil {
		return cmp.Or(w.endIfDropped(ctx, err), err)
	}
	if err := w.service.createHistory(ctx); err != nil {
		return err
	}
	if err := w.service.addColumns(ctx); err != nil {
		return err
	}
	if err := w.loadUptime(ctx, now); err != nil {
		return err
	}

	w.tracks = map[string]map[string]*track{}
	w.cursors, w.noted, w.doubted = nil, debts{}, debts{}
	return w.service.lastChanges(ctx, sourceIs(w.table.name), w.windowStart, func(c change) {
		if c.phase != normal && slices.ContainsFunc(w.alarms, c.isOf) {
			w.addTrack(c.child, c.alarm, c.series, c.state)
		}
	})
}

// endIfDropped ends the raised series as gone, if cause says that the table does not exist.
func (w *watcher) endIfDropped(ctx context.Context, cause error) error {
	code := outcome.Coded(cause).Code
	if code != errcode.NoTable && code != errcode.NoDatabase {
		return nil
	}

	for _, a := range w.alarms {
		if _, err := w.service.end(ctx, a, gone, "its table was dropped", func(string) bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

// loadUptime lets the passes continue where the last watcher has stopped.
func (w *watcher) loadUptime(ctx context.Context, now instant) error {
	uptimes, err := w.service.readUptimes(ctx, w.table.name, now)
	if err != nil {
		return err
	}

	// Uptimes can overlap, because a former leader may finish a pass beside the new one.
	var last uptime
	w.outages = nil
	for i, next := range uptimes {
		if i > 0 && next.from > last.to {
			w.outages = append(w.outages, period{last.to, next.from})
		}

		next.to = min(next.to, now)
		if next.replayedUpTo == 0 {
			w.upgradedAt = next.to
		}
		if next.to >= last.to {
			last = next
		}
	}

	switch {
	case now.sub(last.to) >= minOutage:
		w.uptime = period{from: now}
		if len(uptimes) > 0 {
			w.outages = append(w.outages, period{last.to, now})
		}
	case last.replayedUpTo == 0: // the old row must stay as it is, because it gives upgradedAt
		w.uptime = period{from: max(last.to, last.from+1)}
	default:
		w.uptime = last.period
	}

	// No alarm needs the rows that were stored before it.
	firstStored := now
	for _, a := range w.alarms {
		firstStored = min(firstStored, storedAt(a))
	}
	w.notesReadAt = min(max(cmp.Or(last.replayedUpTo, last.to), firstStored), now)
	w.windowStart = max(w.notesReadAt, now.add(-maxCatchUp)).add(-window).wholeMillis()

	if w.deliveries.senders == nil {
		w.deliveries.passedAt, w.deliveries.lateness = max(last.to, firstStored), last.lateness
	}
	return nil
}

// storedAt returns when the present definition of an alarm was stored, as far as that is known.
func storedAt(a meta.Alarm) instant {
	if a.Stored.IsZero() {
		return instantOf(a.Created)
	}
	return instantOf(a.Stored)
}

// addTrack adds a track that has only its settled state. replay.rewind completes it.
func (w *watcher) addTrack(child, alarm, label string, start state) *track {
	if w.tracks[child] == nil {
		w.tracks[child] = map[string]*track{}
	}
	t := &track{machine: machine{settled: position{state: start}}, label: label}
	w.tracks[child][alarm] = t
	return t
}
