package senders

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file builds the rows of SHOW SENDERS from the lists of all hosts, and from the totals.

// A Sender is one row of SHOW SENDERS. An age is status.Never if there was no such event.
type Sender struct {
	Key
	WriteAge      time.Duration
	RowsPerSecond float64
	CeilingUsed   float64  `json:",omitzero"` // the share of its ceiling that it has used in the last minute; see Table.Paced
	Telegraf      Telegraf `json:",omitzero"`
	Rejected      int64
	Changed       int64 `json:",omitzero"` // stored values that it has replaced
	FailureAge    time.Duration
	Reason        string // of the last failure
	State         string `json:"-"`
}

// The values of Sender.State, the most urgent first.
const (
	StateSilent  = "silent"  // it has stored no row within MAX_SILENCE of its database
	StateFailing = "failing" // it has failed recently, and has stored no row since
	StateIdle    = "idle"    // it has stored no row recently, and no MAX_SILENCE applies
	StateActive  = "active"
)

// List returns the senders that an account may see, sorted by their keys. A super user sees all senders, and any other
// account its own, because a reason can quote a sample. Of a host that is down or has restarted, only the last writes remain.
func (t *Table) List(ctx context.Context, account string) []Sender {
	remote := fetch(ctx, t.config, MethodList, rpc.Raw(account))
	merged := map[Key]Sender{}
	for _, s := range slices.Concat(slices.Concat(remote...), t.localList(account), t.lastWrites(account)) {
		if other, ok := merged[s.Key]; ok {
			s.add(other)
		}
		merged[s.Key] = s
	}

	list := mergePartialRows(slices.SortedFunc(maps.Values(merged), func(a, b Sender) int {
		return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.Address, b.Address), cmp.Compare(a.Database, b.Database))
	}))
	view := t.config.View()
	for i, s := range list {
		db, _ := view.Database(s.Database)
		user, _ := view.User(s.Account)
		list[i].State = cmp.Or(s.State, s.stateIn(db, user))
	}
	return list
}

// mergePartialRows gives each collector one row. It merges each row that lacks a part of its key into the first row that completes it.
func mergePartialRows(list []Sender) []Sender {
	var kept []Sender
	for i, s := range list {
		later := list[i+1:] // an empty part of a key sorts first
		j := -1
		if s.Address == "" || s.Database == "" {
			j = slices.IndexFunc(later, func(other Sender) bool { return other.completes(s) })
		}
		if j < 0 {
			kept = append(kept, s)
			continue
		}

		whole := &later[j]
		whole.add(s)
		whole.Database, whole.State = cmp.Or(whole.Database, s.Database), cmp.Or(whole.State, s.State)
	}
	return kept
}

// completes reports whether s is evidently the same collector as partial.
func (s Sender) completes(partial Sender) bool {
	switch {
	case s.Account != partial.Account:
		return false
	case partial.Address == "": // the account has never written, and s shows why
		return s.WriteAge == status.Never && (s.Database == "" || s.Database == partial.Database)
	}
	// A failed login names no database. Rows have been stored since, as after the password was corrected.
	return s.Address == partial.Address && s.WriteAge < partial.FailureAge
}

// stateIn returns the State of a sender with the account u to db. Each of the two is zero if it does not exist.
func (s Sender) stateIn(db meta.Database, u meta.User) string {
	silence := s.WriteAge - status.ArrivalDelay - db.SourceInterval // a pipe holds rows back for its interval
	hasLimit := db.MaxSilence > 0 && s.WriteAge != status.Never
	isOverdue := hasLimit && silence > db.MaxSilence
	switch {
	case isOverdue && maySend(u, db.Name): // otherwise the sender was retired, which also clears NO_DATA
		return StateSilent
	case s.FailureAge < min(s.WriteAge, status.ArrivalWindow):
		return StateFailing
	case isOverdue, !hasLimit && silence > status.ArrivalWindow:
		return StateIdle
	}
	return StateActive
}

// maySend reports whether u may store rows in at least one table of a database, directly or through a pipe.
func maySend(u meta.User, database string) bool {
	return u.Super || slices.ContainsFunc(u.Grants, func(g meta.Grant) bool {
		return (g.Database == database || g.Database == "") && g.Privileges()&^(sql.Read|sql.Acknowledging) != 0
	})
}

// lastWrites returns the senders in the totals that an account may see. They include every account that NO_DATA
// names. One that has never written has no address.
func (t *Table) lastWrites(account string) (visible []Sender) {
	view := t.config.View()
	viewer, _ := view.User(account)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for database, d := range t.mu.databases {
		db, _ := view.Database(database)
		for name, a := range d.accounts {
			if !viewer.Super && name != account {
				continue
			}

			for address, written := range a.addresses {
				hasMoved := a.written.Sub(written) > movedAfter
				if age := now.Sub(written); age <= expiry || !hasMoved {
					visible = append(visible, Sender{Key: Key{name, address, database}, WriteAge: age, FailureAge: status.Never})
				}
			}

			isAwaited := db.MaxSilence > 0 && !a.expected.IsZero() && len(a.addresses) == 0
			if isAwaited && now.Sub(a.expected)-status.ArrivalDelay > db.MaxSilence {
				k := Key{Account: name, Database: database}
				visible = append(visible, Sender{Key: k, WriteAge: status.Never, FailureAge: status.Never, State: StateSilent})
			}
		}
	}
	return visible
}

// add includes another host's record of the same sender.
func (s *Sender) add(other Sender) {
	isNewer := other.WriteAge < s.WriteAge
	if other.Telegraf.Version != "" && (isNewer || s.Telegraf.Version == "") {
		s.Telegraf = other.Telegraf
	}
	s.WriteAge = min(s.WriteAge, other.WriteAge)
	s.RowsPerSecond += other.RowsPerSecond
	s.CeilingUsed += other.CeilingUsed
	s.Rejected += other.Rejected
	s.Changed += other.Changed
	if other.FailureAge < s.FailureAge {
		s.FailureAge, s.Reason = other.FailureAge, other.Reason
	}
}

// ServeList implements MethodList.
func (t *Table) ServeList(_ context.Context, account rpc.Raw) ([]Sender, error) {
	return t.localList(string(account)), nil
}

func (t *Table) localList(account string) (visible []Sender) {
	viewer, _ := t.config.View().User(account)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	entries := slices.Collect(maps.Values(t.mu.senders))
	for _, recent := range t.mu.unknown {
		entries = append(entries, recent...)
	}
	for _, e := range entries {
		if viewer.Super || e.key.Account == account {
			visible = append(visible, Sender{
				Key: e.key, WriteAge: ageOf(e.stored.last, now), RowsPerSecond: e.stored.perSecond(now),
				Rejected: e.rejected, Changed: e.changed, FailureAge: ageOf(e.failed, now), Reason: e.reason, Telegraf: e.telegraf,
				CeilingUsed: e.paced.perSecond(now) / float64(time.Second.Microseconds()),
			})
		}
	}
	return visible
}
