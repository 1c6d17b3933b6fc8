package meta

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file combines View.Failovers and View.Blackouts into the rows that operators see.
//
// A new leader cannot always tell when an outage began: it may have been down itself. And service can return
// without any election. Blackouts supply both facts. They are stored separately, because the reports of the
// two kinds arrive in any order.

// MinBlackout is the length from which a Blackout is reported by itself. It exceeds a failover, and the restart of
// a single host's process.
const MinBlackout = 15 * time.Second

// A Blackout is a period in which no host knew a master of the metadata. Package node/health/alerts finds them.
type Blackout struct {
	From   time.Time // the last time with a master, which hosts note about once a second; it is the unique key
	Until  time.Time
	Master id.Host // afterwards
}

// length returns the duration of b.
func (b Blackout) length() time.Duration { return b.Until.Sub(b.From) }

// middle tells the events at the start of b from those at its end, although both times are approximate.
func (b Blackout) middle() time.Time { return b.From.Add(b.length() / 2) }

// outageCauses are the causes of a leader change that can follow a time without a leader.
var outageCauses = []consensus.Cause{
	consensus.CauseSilent, consensus.CauseKilled, consensus.CauseStopped, consensus.CauseFrozen,
	consensus.CausePartitioned, consensus.CauseDiskHung, consensus.CauseStart, consensus.CauseNoQuorum,
}

// endsWith reports whether f ended the outage of b for its groups. A host that resumes takes its former master
// for alive, so the election may come after b.Until.
func (b Blackout) endsWith(f Failover) bool {
	beganInTime := f.LastContact.Before(b.Until.Add(time.Second))
	return beganInTime && f.At.After(b.middle()) && slices.Contains(outageCauses, f.Cause)
}

// A FailoverRow is a leader change, a blackout, or a leader change that ended a blackout.
type FailoverRow struct {
	Failover          // without an election, it has only To, From, At and LastContact
	Blackout Blackout // zero if there was none
}

// FailoverRows returns the last MaxFailovers rows of SHOW FAILOVERS, newest first.
func (v *View) FailoverRows() []FailoverRow {
	rows := make([]FailoverRow, len(v.Failovers))
	for i, f := range v.Failovers {
		rows[len(rows)-1-i].Failover = f
	}

	for _, b := range v.Blackouts {
		isExplained := false
		for i, r := range rows {
			if b.endsWith(r.Failover) {
				rows[i].Blackout, isExplained = b, true
			}
		}
		if isExplained || b.length() < MinBlackout {
			continue
		}

		// The rows are not sorted by time, because a clock may have been wrong.
		place := slices.IndexFunc(rows, func(r FailoverRow) bool { return r.At.Before(b.Until) })
		if place < 0 {
			place = len(rows)
		}
		rows = slices.Insert(rows, place, FailoverRow{Failover{From: b.Master, To: b.Master, At: b.Until, LastContact: b.Until}, b})
	}
	return rows[:min(len(rows), MaxFailovers)]
}

// hadElection reports whether r is a leader change, and not only a blackout.
func (r FailoverRow) hadElection() bool { return r.Name != consensus.Leadership{} }

// Times is like Failover.Times, but counts from the start of the blackout if the new leader has not seen that.
func (r FailoverRow) Times() (began time.Time, detection, firstWrite time.Duration) {
	began, detection, firstWrite = r.Failover.Times()
	sawStart := !began.IsZero() && began.Before(r.Blackout.middle()) // its own time is then more exact
	if sawStart || r.Blackout.From.IsZero() {
		return began, detection, firstWrite
	}

	unseen := r.LastContact.Sub(r.Blackout.From)
	if r.FirstWrite > 0 {
		firstWrite = unseen + r.FirstWrite
	}
	return r.Blackout.From, unseen + r.Detection, firstWrite
}

// CauseName returns the cause as users see it.
func (r FailoverRow) CauseName() string {
	if !r.hadElection() {
		return "blackout"
	}
	return r.Cause.String()
}

// Info returns a user-visible explanation of the cause.
func (r FailoverRow) Info() string {
	if r.hadElection() {
		return r.Failover.Info()
	}
	return "no host served for about " + printable.Duration(r.Blackout.length()) + ", and the master has not changed"
}
