package delivery

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host   Host
	Engine *query.Engine
	Alarms *valuealarm.Service

	Leads      func() bool            // reports whether this host leads the mnode
	Targets    func() []notify.Target // of this host
	ConsoleURL string                 // of this host
	// WriteCSV is the function of package node/api/rest.
	WriteCSV func(ctx context.Context, w *csvformat.Writer, result *query.Result, zone *time.Location, afterCell func() error) error

	Now  func() time.Time // the cluster's clock
	Zone *time.Location   // the cluster's time zone
	Log  *slog.Logger
}

// A Service composes the messages of a host. It has no goroutine. It is safe for concurrent use, except that the calls
// of NextAlert for one target must not overlap.
type Service struct {
	Config

	mu           sync.Mutex
	lastQueuedAt time.Time          // see uniqueNow
	agendas      map[string]*agenda // by target
}

// An agenda saves queries for one target. It belongs to the running call of NextAlert, and may be lost at any time (D1).
type agenda struct {
	pausedUntil time.Time // no search for reminders and no report starts earlier
	dueAlarms   []string  // those for which the last search has found a reminder
	failures    int       // the attempts at the due report that have failed for a passing reason
}

// New returns a Service.
func New(c Config) *Service { return &Service{Config: c, agendas: map[string]*agenda{}} }

// Recipients implements valuealarm.Outbox.
func (s *Service) Recipients(alarm string) (names []string) {
	for _, t := range s.Targets() {
		if t.GetsAtOnce(alarm) {
			names = append(names, t.Name())
		}
	}
	return names
}

// NextAlert implements notify.Outbox. A report may take reportTimeout, but its target gets nothing else.
func (s *Service) NextAlert(ctx context.Context, name string, except []string) (*notify.ValueAlert, error) {
	targets := s.Targets()
	i := slices.IndexFunc(targets, named(name))
	if i < 0 {
		return nil, nil
	}
	target := targets[i]
	if target.Rule.IsReport() {
		return s.nextReport(ctx, target, s.agendaOf(name, targets), except)
	}
	if _, exists := s.Host.View().Database(meta.AlarmDatabase); !exists {
		return nil, nil
	}

	alert, err := s.nextQueued(ctx, name, except)
	wantsReminders := target.Rule.After != 0 || target.Rule.Repeat != 0
	if alert == nil && err == nil && wantsReminders {
		alert, err = s.nextReminder(ctx, target, s.agendaOf(name, targets), except)
	}
	if alert != nil {
		s.addContext(alert)
	}
	return alert, err
}

// addContext adds the definition of the alarm and the links to the console.
func (s *Service) addContext(alert *notify.ValueAlert) {
	view := s.Host.View()
	if a, ok := view.Alarm(alert.Alarm); ok {
		alert.Lines = append(alert.Lines, "", string(a.Text))
	}

	alert.Trend = s.ConsoleURL + "/" + alert.Trend
	isActive := alert.State == raised && !alert.Past || alert.State == reminder
	if isActive && view.Level.Has(level.Eighth) {
		alert.Acknowledge = s.ConsoleURL + "/#alarms"
	}
}

func named(name string) func(notify.Target) bool {
	return func(t notify.Target) bool { return t.Name() == name }
}

// agendaOf returns the agenda of one of targets. Adding one removes those of former targets.
func (s *Service) agendaOf(name string, targets []notify.Target) *agenda {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.agendas[name] == nil {
		maps.DeleteFunc(s.agendas, func(other string, _ *agenda) bool { return !slices.ContainsFunc(targets, named(other)) })
		s.agendas[name] = &agenda{}
	}
	return s.agendas[name]
}

// dueBy returns the time up to which this host sends what is due. While one of the leader's targets fails, the other hosts
// stand in for all targets. They give the leader a head start, or each message would regularly arrive twice.
func (s *Service) dueBy(headStart time.Duration) time.Time {
	if s.Leads() {
		return s.Now()
	}
	return s.Now().Add(-headStart)
}

// uniqueNow returns an increasing time, because a row replaces another with the same timestamp.
func (s *Service) uniqueNow() time.Time {
	now := s.Now().Truncate(time.Millisecond)

	s.mu.Lock()
	defer s.mu.Unlock()
	if !now.After(s.lastQueuedAt) {
		now = s.lastQueuedAt.Add(1)
	}
	s.lastQueuedAt = now
	return now
}
