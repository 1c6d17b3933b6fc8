package history

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file turns the store into a client.History. It does not change the store.

// maxSteps limits the steps of a response to about one for each pixel of a chart.
const maxSteps = 750

// A calendar dates records, which must be passed from the newest to the oldest.
//
// A record keeps the date that the clock showed, if that is within the reach of the history. Otherwise
// the clock has jumped, or the record is too old. It is then dated by the monotonic clock, from a newer
// record of the same process.
type calendar struct {
	now     time.Time
	anchors map[uint32]moment // by process, the last moment passed to date that was plausible
}

func newCalendar(now moment) calendar {
	return calendar{now: time.UnixMilli(now.UnixMilli), anchors: map[uint32]moment{now.Process: now}}
}

// date returns the time of m, and false if that is unknown.
func (c calendar) date(m moment) (time.Time, bool) {
	at := time.UnixMilli(m.UnixMilli)
	if age := c.now.Sub(at); age >= 0 && age <= Span {
		c.anchors[m.Process] = m
		return at, true
	}
	anchor, ok := c.anchors[m.Process]
	return time.UnixMilli(anchor.UnixMilli).Add(m.since(anchor)), ok
}

// A column holds the values of all series at one time. It has no hosts if it marks a gap.
type column struct {
	at      time.Time
	process uint32
	hosts   []hostStats
}

// query returns the history between from and to, without the failovers.
func (s *store) query(now moment, from, to time.Time) client.History {
	h := client.History{From: from, To: to, Now: time.UnixMilli(now.UnixMilli), Times: []int64{}}
	tier := 0
	for tier < len(tiers)-1 && h.Now.Sub(from) > tiers[tier].step*time.Duration(tiers[tier].capacity) {
		tier++
	}
	pointStep := tiers[tier].step
	h.Step = (to.Sub(from)/maxSteps/pointStep + 1) * pointStep
	columns := columnsOf(s.dated(now, tier), from, to, pointStep, h.Step)
	for _, c := range columns {
		h.Times = append(h.Times, c.at.UnixMilli())
	}
	h.Series = seriesOf(columns)
	h.Alarms, h.AlarmsSince = s.alarmsBetween(now, from, to)
	return h
}

// dated returns the points of a tier that have a date, in the order of their dates.
func (s *store) dated(now moment, tier int) (points []column) {
	dates := newCalendar(now)
	for _, x := range slices.Backward(s.points[tier].records) {
		if at, ok := dates.date(x.value.at); ok {
			points = append(points, column{at, x.value.at.Process, x.value.hosts})
		}
	}
	slices.SortFunc(points, func(a, b column) int { return a.at.Compare(b.at) })
	return points
}

// columnsOf merges the points between from and to into at most one column for each step. It marks a gap
// where the host has restarted or missed samples, however briefly.
func columnsOf(points []column, from, to time.Time, pointStep, step time.Duration) (columns []column) {
	maxSpacing := pointStep + interval*3/2
	var previous column // the point before p
	interrupted := false
	for _, p := range points {
		if p.at.After(to) {
			break
		}
		if !previous.at.IsZero() {
			interrupted = interrupted || p.process != previous.process || p.at.Sub(previous.at) > maxSpacing
		}

		last := len(columns) - 1
		switch {
		case p.at.Before(from):
			interrupted = false
		case last >= 0 && p.at.Truncate(step).Equal(columns[last].at.Truncate(step)):
			columns[last].hosts = mergeHosts(columns[last].hosts, p.hosts)
		case interrupted && last < 0:
			// A gap is a column without hosts.
			columns = append(columns, column{at: from.Add(-time.Millisecond)}, p)
			interrupted = false
		case interrupted:
			columns = append(columns, column{at: columns[last].at.Add(p.at.Sub(columns[last].at) / 2)}, p)
			interrupted = false
		default:
			columns = append(columns, p)
		}
		previous = p
	}

	if len(columns) > 0 && to.Sub(previous.at) > maxSpacing {
		columns = append(columns, column{at: to})
	}
	return columns
}

// maxShownHosts bounds a response if hosts have often been replaced. The newest hosts are shown.
const maxShownHosts = 2 * maxHosts

func seriesOf(columns []column) []client.HistorySeries {
	// The columns are read backwards, so that the most recent hosts are shown if there are too many.
	seen := map[id.Host]bool{}
	for _, c := range slices.Backward(columns) {
		for _, h := range c.hosts {
			if len(seen) < maxShownHosts {
				seen[h.Dnode] = true
			}
		}
	}

	all := []client.HistorySeries{}
	for m, name := range metricNames {
		for _, dnode := range slices.Sorted(maps.Keys(seen)) {
			series := client.HistorySeries{
				Metric: name,
				Dnode:  uint32(dnode),
				Mean:   make([]*float32, len(columns)),
				Max:    make([]*float32, len(columns)),
			}
			for i, c := range columns {
				for _, h := range c.hosts {
					if s := h.Stats[m]; h.Dnode == dnode && s.Count > 0 {
						series.Mean[i], series.Max[i] = new(s.Mean), new(s.Max)
					}
				}
			}
			all = append(all, series)
		}
	}
	return all
}

// alarmsBetween returns the alarms that were raised at some time between from and to, newest first.
// completeSince is set if the store is full, and its oldest alarm began after from.
func (s *store) alarmsBetween(now moment, from, to time.Time) (_ []client.PastAlarm, completeSince time.Time) {
	dates := newCalendar(now)
	lastSample := s.lastSamples()
	for tier := range s.points {
		for _, x := range slices.Backward(s.points[tier].records) {
			dates.date(x.value.at) // an alarm may be older than Span, so it needs the anchors of the points
		}
	}

	list := []client.PastAlarm{}
	for i, x := range slices.Backward(s.alarms.records) {
		a := x.value
		since, ok := dates.date(a.since)
		state, until := "cleared", since.Add(a.lasted)
		if a.lasted == 0 && a.since.Process == now.Process {
			state, until = "active", dates.now
			since = until.Add(-now.since(a.since))
		} else if a.lasted == 0 {
			// The process ended while the alarm was raised. Its last sample is the best estimate of that time.
			last := cmp.Or(lastSample[a.since.Process], a.since)
			state, until = "interrupted", since.Add(max(0, last.since(a.since)))
		}

		if ok && i == 0 && len(s.alarms.records) >= alarmCapacity && since.After(from) {
			completeSince = since
		}
		if ok && !since.After(to) && !until.Before(from) {
			list = append(list, client.PastAlarm{
				Code: a.code, Level: alarm.Code(a.code).Level().String(), Object: a.object, Description: a.description,
				Since: since, State: state, Until: until,
			})
		}
	}

	slices.SortStableFunc(list, func(a, b client.PastAlarm) int { return b.Since.Compare(a.Since) })
	return list, completeSince
}
