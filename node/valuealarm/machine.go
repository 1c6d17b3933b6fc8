package valuealarm

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file is the state machine of one alarm for one series. It uses no clock and no I/O. Times are Unix nanoseconds.
//
//	                            WHEN holds               FOR has passed
//	retired ── a row ──▶ normal ─────────▶ pending ────────────────────▶ raised ── CLEAR ALARM ──▶ retired
//	                      ▲ ▲                 │                            │
//	                      │ └── WHEN fails ───┘                            │
//	                      └────────── WHEN fails, and UNTIL holds ─────────┘
//
// With SILENT, each row leads to pending instead of normal, and so starts FOR again. CLEAR ALARM with WHERE leads
// to retired from every phase.

// A phase is a state of the diagram. An event is named after the phase that it enters.
type phase string

const (
	normal  phase = "cleared"
	pending phase = "pending"
	raised  phase = "raised"
	retired phase = "retired"
	// withdrawn replaces an event of the history that late rows have disproved. No machine enters it.
	withdrawn phase = "withdrawn"
)

type state struct {
	phase phase
	since int64
}

// A sample is a row of a series, after each field has been given its last value.
type sample struct {
	at          int64
	when, until bool
	values      []sql.Value // of the fields that the alarm reads
}

// An event is a start or an end of an alarm.
type event struct {
	state
	cause sample // the last one up to the event
}

// A period is the time from from to to.
type period struct{ from, to int64 }

// timing is what the machines of one alarm share during a pass.
type timing struct {
	delay   int64 // FOR
	silent  bool
	outages []period // in ascending order; only SILENT skips them

	floor    int64 // the last instant before the replayed rows; an older sample takes effect then
	settleAt int64 // the next pass replays the rows from this time on
}

// due returns the end of a FOR that has begun at start.
func (t *timing) due(start int64) int64 {
	end := start + t.delay
	for _, o := range t.outages {
		if t.silent && o.to > start && o.from < end {
			end += o.to - max(o.from, start)
		}
	}
	return end
}

// A machine replays samples in time order. The first may be older than floor, and stands for all older rows.
type machine struct {
	*timing
	state
	settled     state   // the state just before settleAt
	retirements []int64 // the times of CLEAR ALARM that advance has not reached, in ascending order

	last   sample
	events []event
}

func newMachine(t *timing, start state) machine {
	return machine{timing: t, state: start, settled: start}
}

// observe applies the next sample. It does not retain s.values.
func (m *machine) observe(s sample) {
	m.advance(s.at)
	s.values = append(m.last.values[:0], s.values...)
	m.last = s

	at := max(s.at, m.floor)
	if m.phase == retired {
		if s.at <= m.since {
			return
		}
		m.enter(normal, at)
	}

	switch {
	case m.silent:
		m.endSilence(s.at)
	case m.phase == normal && s.when && m.delay == 0:
		m.emit(raised, at)
	case m.phase == normal && s.when:
		m.enter(pending, at)
	case m.phase == pending && !s.when:
		m.enter(normal, at)
	case m.phase == raised && !s.when && s.until:
		m.emit(normal, at)
	}
}

// endSilence applies a row to a SILENT alarm.
func (m *machine) endSilence(row int64) {
	if m.phase == raised {
		if m.due(row) <= m.floor { // the row is too old to end it
			return
		}
		m.emit(normal, max(row, m.floor))
	}
	m.enter(pending, row)
}

// advance applies all that happens before t without a row.
func (m *machine) advance(t int64) {
	for len(m.retirements) > 0 && m.retirements[0] < t {
		m.raiseBefore(m.retirements[0])
		m.emit(retired, m.retirements[0])
		m.retirements = m.retirements[1:]
	}
	m.raiseBefore(t)
}

// raiseBefore raises a pending alarm if FOR ends before t. A condition that fails exactly then raises nothing, so
// no two events have the same time.
func (m *machine) raiseBefore(t int64) {
	if m.phase != pending {
		return
	}
	if at := max(m.due(m.since), m.floor); at < t {
		m.emit(raised, at)
	}
}

// finish ends the replay at now. A series without any sample was dropped or has expired, which ends its alarm.
func (m *machine) finish(now int64) {
	if m.last.at == 0 {
		if m.phase == raised {
			m.emit(normal, m.floor)
		}
		m.enter(normal, m.floor)
	}
	m.advance(now + 1)
}

func (m *machine) enter(p phase, at int64) {
	m.state = state{p, at}
	if at < m.settleAt {
		m.settled = m.state
	}
}

// emit is like enter, for a change that belongs in the history.
func (m *machine) emit(p phase, at int64) {
	m.enter(p, at)
	cause := m.last
	cause.values = slices.Clone(cause.values)
	m.events = append(m.events, event{m.state, cause})
}
