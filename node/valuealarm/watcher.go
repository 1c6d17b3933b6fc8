package valuealarm

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file decides when the passes over a table run, and where they start.

const (
	// lateness is how long after its time a row still counts as if it had been punctual: the promised minute,
	// and a margin for the duration of a pass.
	lateness = 75 * time.Second
	// maxCatchUp bounds the replay after a time in which no host has evaluated.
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
	*Service
	alarms  []meta.Alarm
	buckets map[string]*rate.Bucket // limit the urgent alerts of each alarm

	// load sets these fields.
	table
	from    int64                        // the start of the next replay
	tracks  map[string]map[string]*track // by child table and alarm; nil if load must run
	outages []period
	uptime  period // the current one, up to the end of the last pass
}

// run runs passes until ctx ends.
func (w *watcher) run(ctx context.Context) {
	w.watching.Add(1)
	defer w.watching.Add(-1)
	defer w.forget(w.alarms)
	for rest := time.Duration(0); loop.Pause(ctx, rest) == nil; {
		began := time.Now()
		err := w.runPass(ctx)
		if err != nil && ctx.Err() == nil {
			w.tracks = nil // a write may or may not have happened
			for _, a := range w.alarms {
				w.report(a, err)
			}
		}
		rest = min(max(time.Since(began)*restFactor*time.Duration(w.watching.Load()), minRest), maxRest)
	}
}

func (w *watcher) runPass(ctx context.Context) error {
	now := w.now()
	interrupted := now < w.uptime.to || now-w.uptime.to >= int64(minOutage)
	if w.tracks == nil || interrupted {
		if err := w.load(ctx, now); err != nil {
			return err
		}
	}

	return w.withReader(ctx, w.table, func(r *reader) error {
		p := &pass{watcher: w, reader: r, now: now, rules: map[string]*rule{}}
		return p.run(ctx)
	})
}

// load derives the state of w from the history (A2).
func (w *watcher) load(ctx context.Context, now int64) (err error) {
	if w.table, err = w.openTable(ctx, w.alarms[0].Table); err != nil {
		return err
	}
	if err := w.createHistory(ctx); err != nil {
		return err
	}
	if err := w.loadUptime(ctx, now); err != nil {
		return err
	}

	w.tracks = map[string]map[string]*track{}
	return w.lastChanges(ctx, sourceIs(w.name), w.from, func(c change) {
		if c.phase != normal && slices.ContainsFunc(w.alarms, c.isOf) {
			w.addTrack(c.child, c.alarm, c.series, c.state)
		}
	})
}

// loadUptime sets w.uptime and w.outages, and lets the replay continue where the last watcher has stopped.
func (w *watcher) loadUptime(ctx context.Context, now int64) error {
	uptimes, err := w.readUptimes(ctx, w.name, now)
	if err != nil {
		return err
	}

	var stopped int64
	if len(uptimes) > 0 {
		stopped = min(uptimes[len(uptimes)-1].to, now)
	}
	earliest := max(now-int64(maxCatchUp), w.alarms[0].Created.UnixNano())
	w.from = min(max(stopped, earliest), now) - int64(lateness)
	w.from -= w.from % int64(time.Millisecond)

	if now-stopped >= int64(minOutage) {
		uptimes = append(uptimes, period{from: now})
	}
	w.uptime = uptimes[len(uptimes)-1]
	w.outages = nil
	for i, next := range uptimes[1:] {
		w.outages = append(w.outages, period{uptimes[i].to, next.from})
	}
	return nil
}

func (w *watcher) addTrack(child, alarm, label string, start state) *track {
	if w.tracks[child] == nil {
		w.tracks[child] = map[string]*track{}
	}
	t := &track{machine: machine{settled: start}, label: label}
	w.tracks[child][alarm] = t
	return t
}
