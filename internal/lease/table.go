package lease

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A Table holds the mnode leader's timers. The zero value is ready for use. It is not safe for
// concurrent use. Rules such as L2 are in lease.go.
//
//	unseen ── first request in the term ──▶ running ── released, or found expired ──▶ revoked
//	                                         ▲   │
//	                                         └───┘ renewed
type Table struct {
	term   id.Term
	timers map[uint64]*timer // by token
}

type timer struct {
	expiry  time.Time
	revoked bool // a Swap may be in the log
	wanted  bool // a candidate that is not drained has asked since the last renewal
}

// Step handles r at the monotonic time now. If it returns a Swap, the caller must propose it, and
// the result replaces the Reply. The zero Reply grants nothing.
//
// records must be at least as new as in the previous call. Unless r is a release, the caller must
// have received r, read its term, confirmed its leadership and read records, in that order (L2).
func (t *Table) Step(now time.Time, term id.Term, records []Record, r Request) (Reply, *Swap) {
	if term < t.term {
		return Reply{}, nil
	}
	if term > t.term || t.timers == nil {
		// The former leader may have renewed any lease, so each timer starts again with a whole duration (L3).
		t.term, t.timers = term, map[uint64]*timer{}
	}

	swap := &Swap{Name: r.Name, Term: term}
	if !r.Release {
		swap.Holder = r.Holder
	}
	current := Find(records, r.Name)
	if current.Token == 0 {
		if r.Release {
			return Reply{}, nil
		}
		return Reply{}, swap
	}

	timer, holds := t.timerOf(now, records, current), current.Holder == r.Holder
	switch {
	case holds && !r.Release && !timer.revoked:
		reply := Reply{Token: current.Token, Yield: r.Drained && timer.wanted}
		timer.expiry, timer.wanted = now.Add(current.Holder.Duration), false
		return reply, nil
	case !holds && now.Before(timer.expiry):
		timer.wanted = timer.wanted || !r.Release && !r.Drained
		return Reply{Wait: timer.expiry.Sub(now)}, nil
	}

	// The lease is released, expired or already revoked. The Swap may commit, so renewals must end.
	timer.revoked, swap.Previous = true, current.Token // L4
	return Reply{}, swap
}

// timerOf returns the timer of current. When it starts one, it deletes those without a record.
func (t *Table) timerOf(now time.Time, records []Record, current Record) *timer {
	if t.timers[current.Token] == nil {
		maps.DeleteFunc(t.timers, func(token uint64, _ *timer) bool {
			return !slices.ContainsFunc(records, func(r Record) bool { return r.Token == token })
		})
		t.timers[current.Token] = &timer{expiry: now.Add(current.Holder.Duration)}
	}
	return t.timers[current.Token]
}

// Find returns the record with this name, or the zero Record.
func Find(records []Record, name string) Record {
	if i := slices.IndexFunc(records, func(r Record) bool { return r.Name == name }); i >= 0 {
		return records[i]
	}
	return Record{}
}
