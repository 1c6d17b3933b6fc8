package valuealarm

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file is the interface to package delivery, which turns events into messages.

// The values of Event.State.
const (
	Raised  = string(raised)
	Cleared = string(normal)
	Gone    = string(gone)
	Retired = string(retired)
	Dropped = string(dropped)

	Acknowledged = string(acknowledged)
)

// These durations of the evaluation also concern messages.
const (
	Window  = window  // an event can be this much older than the pass that finds it, without a late row
	MinRest = minRest // the shortest time between two passes
)

// An Event is a row of the history. docs/reference/value-alarms.md describes its columns.
type Event struct {
	Alarm, Child           string
	At                     time.Time
	State                  string
	Series, Reading, Trend string

	// Ack is the last acknowledgement of the trip that the event begins, or nil. Only Latest sets it.
	Ack *Event

	// Only an event that is passed to an Outbox has these.
	Late   bool      // it was found more than lateAlert after its time
	OverAt time.Time // the end of a trip that was over before its late start was found; otherwise zero
}

// An Outbox decides who is told of events.
type Outbox interface {
	// Recipients returns the names of the targets that get the events of an alarm at once.
	Recipients(alarm string) []string
	// Rows returns the alerts for some events of one alarm, as results of OutboxRow. The events of a series are adjacent.
	// urgent means that the alerts are within the rate limits.
	Rows(events []Event, urgent bool) []ingest.TableRows
}

// OutboxRow returns rows of a target in OutboxTable.
func OutboxRow(target string, columns []string, values []col.Value) ingest.TableRows {
	return ingest.TableRows{
		Table:      childName("outbox", target),
		SuperTable: "outbox",
		TagNames:   []string{"target"},
		TagValues:  []col.Value{text(target)},
		Columns:    columns,
		Values:     values,
	}
}

func (c change) event() Event {
	return Event{
		Alarm: c.alarm, Child: c.child, At: c.since.time(), State: string(c.phase),
		Series: c.series, Reading: c.reading, Trend: c.trend,
	}
}

// outboxRows returns the alerts for n.
func (s *Service) outboxRows(n *news) []ingest.TableRows {
	events := make([]Event, len(n.reports))
	for i, r := range n.reports {
		events[i] = r.event()
		events[i].Late = r.late
		if r.endedAt != 0 {
			events[i].OverAt = r.endedAt.time()
		}
	}
	return s.Outbox.Rows(events, n.urgent)
}

// Latest returns the last event of each series of some alarms, the oldest first. An alarm that does not exist has none.
func (s *Service) Latest(ctx context.Context, alarms ...string) (events []Event, _ error) {
	view, filter := s.Host.View(), isIn("alarm", alarms)
	var latest []change
	err := s.eachLatest(ctx, filter, func(c change) {
		if a, _ := view.Alarm(c.alarm); c.isOf(a) {
			latest = append(latest, c)
		}
	})
	if err != nil {
		return nil, err
	}
	acks, err := s.acksOf(ctx, filter, latest)

	for _, c := range latest {
		e := c.event()
		if ack, ok := acks[c.key()]; ok {
			e.Ack = new(ack.event())
		}
		events = append(events, e)
	}
	slices.SortFunc(events, func(a, b Event) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Series, b.Series)) })
	return events, err
}

// AwaitsFirstPass reports whether this host has yet to evaluate an alarm, as just after a failover. Its history may then be outdated.
func (s *Service) AwaitsFirstPass(alarm string) bool {
	_, exists := s.Host.View().Alarm(alarm)
	evaluates := exists && s.Leads()

	s.mu.Lock()
	defer s.mu.Unlock()
	_, hasPassed := s.failures[alarm]
	return evaluates && !hasPassed
}
