package alerts

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// CheckInterval is the interval between alarm checks.
const CheckInterval = time.Second

// Monitor polls for findings, logs each alarm when it is raised or cleared, and publishes the
// active alarms. Check supplies the findings; alarm.Board decides how long a finding
// must last to become an alarm.
type Monitor struct {
	Check        func() ([]alarm.Finding, status.Overview)
	ElectionTime time.Duration // the longest expected duration of an election
	Log          *slog.Logger
	// OnChange, if set, receives the active alarms whenever one has been raised or cleared.
	OnChange func([]alarm.Alarm)
	// Backdate, if set, returns a copy of the alarms in which those that have outlasted a restart have their original Since.
	Backdate func([]alarm.Alarm) []alarm.Alarm

	state    atomic.Pointer[status.AlarmState]
	observed atomic.Pointer[[]alarm.Alarm]
}

// observedAlarms is like Alarms, without Backdate. Notifications need that: an effect waits for its cause
// to be raised by this process (alarm.Alarm.AwaitsCause).
func (m *Monitor) observedAlarms() []alarm.Alarm {
	if list := m.observed.Load(); list != nil {
		return *list
	}
	return nil
}

// Alarms returns the active alarms, most urgent first.
func (m *Monitor) Alarms() []alarm.Alarm { return m.State().Alarms }

// State returns the result of the last check. It is safe for concurrent use.
func (m *Monitor) State() status.AlarmState {
	if o := m.state.Load(); o != nil {
		return *o
	}
	return status.AlarmState{}
}

// Run checks for alarms every CheckInterval until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	board := alarm.Board{MaxElectionTime: m.ElectionTime}
	var catchUp status.CatchUp
	for range loop.NowAndEvery(ctx, CheckInterval) {
		now := time.Now()
		found, overview := m.Check()
		mode := overview.WorstMode()
		changes := board.Step(now, found)
		for _, c := range mergeObjects(changes) {
			m.logChange(now, c)
		}
		if len(changes) > 0 && m.OnChange != nil {
			m.OnChange(board.Raised())
		}

		observed := board.Raised()
		m.observed.Store(&observed)
		next := &status.AlarmState{Alarms: observed, Mode: mode, Since: now, Trend: catchUp.Step(now, overview)}
		if m.Backdate != nil {
			next.Alarms = m.Backdate(observed)
		}
		if prev := m.state.Load(); prev != nil && prev.Mode == mode {
			next.Since = prev.Since
		}
		m.state.Store(next)
	}
	return nil
}

// mergeObjects makes one change of those that differ only in their object and start time. One fault would otherwise
// be logged for each database.
func mergeObjects(changes []alarm.Change) (merged []alarm.Change) {
	for _, c := range changes {
		if i := slices.IndexFunc(merged, c.HasTextOf); i >= 0 {
			merged[i].Object += ", " + c.Object
		} else {
			merged = append(merged, c)
		}
	}
	return merged
}

// logChange logs that an alarm was raised or cleared.
func (m *Monitor) logChange(now time.Time, c alarm.Change) {
	if !c.Raised {
		m.Log.Info("alarm cleared", "code", c.Code, "object", c.Object, "duration", now.Sub(c.Since).Round(time.Second))
		return
	}
	log := m.Log.Info
	switch c.Level {
	case alarm.Critical:
		log = m.Log.Error
	case alarm.Warning:
		log = m.Log.Warn
	}
	log("alarm raised", "code", c.Code, "object", c.Object, "description", c.Description, "action", c.Action)
}
