package pipes

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file tracks the requests that this cluster refuses. A host remembers the last refusal for each database.
// It ends when any host accepts such a request of the same stream, or when the source stops trying.

// A Refusal describes a request that will fail until an operator acts. Before a login, only
// the address and the failure are known.
type Refusal struct {
	Address  string
	Failure  replication.Failure
	Database string
	Stream   op.StreamID
	Interval time.Duration // from a handshake
	Site     bool          // the pipe has no removals
	Rows     bool          // the request was a delivery with data
	At       time.Time     // set by RecordRefusal
}

// RecordRefusal records a request of user for the databases that it affects.
func (s *Streams) RecordRefusal(user string, r Refusal) {
	databases := r.affected(s.host.View(), user)
	r.At, r.Stream.Sink = s.host.Now(), s.host.Origin()
	r.Failure.Text = sanitize(r.Failure.Text, maxReason)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r.Database = range databases {
		s.mu.refusals[r.Database] = r
	}
}

// affected returns the databases to which r is attributed. A site must not raise the alarm of another one, so the
// name in a request counts only if its account has or had a right there. An account without any database may
// belong to each site that has no account, as after a restore without --users.
func (r Refusal) affected(view *meta.View, user string) []string {
	account, _ := view.User(user)
	_, exists := view.Database(r.Database)
	known := exists || slices.Contains(view.DroppedNames, r.Database)
	entitled := account.MayUpload(r.Database) || view.LostReplicate(user, r.Database)
	if known && entitled {
		return []string{r.Database}
	}
	var own, orphans []string
	uploaders := view.Uploaders()
	for _, db := range view.Databases {
		switch {
		case db.NoReplicate:
		case slices.Contains(uploaders[db.Name], user):
			own = append(own, db.Name)
		case db.SourceIsSite && len(uploaders[db.Name]) == 0:
			orphans = append(orphans, db.Name)
		}
	}
	if len(own) > 0 {
		return own
	}
	return orphans
}

// expired reports whether the source has stopped trying. A stopped stream retries once per contact, or once a minute.
func (r Refusal) expired(view *meta.View, now time.Time) bool {
	db, _ := view.Database(r.Database)
	db.SourceInterval = cmp.Or(r.Interval, db.SourceInterval)
	retired := db.NoReplicate && r.Failure.Login
	return retired || now.Sub(r.At) > connectedFor(db)+time.Minute
}

// endedBy reports whether c shows that the cause of r is gone.
func (r Refusal) endedBy(c contact) bool {
	switch {
	case r.Failure.Login:
		return c.Database == r.Database && c.At.After(r.At)
	case c.Stream != r.Stream:
		return false
	case r.Failure.Table != "": // the stream continues without that table, and resyncs once the conflict is resolved
		return c.Resynced.After(r.At)
	case r.Rows: // handshakes and heartbeats succeed meanwhile
		return c.Accepted.After(r.At)
	}
	return c.At.After(r.At)
}

// refusals returns the newest refusal of each database that has not ended.
func (s clusterStatus) refusals(now time.Time) map[string]Refusal {
	active := map[string]Refusal{}
	for _, host := range s.reports {
		for _, r := range host.Refusals {
			ended := slices.ContainsFunc(s.reports, func(other report) bool { return slices.ContainsFunc(other.Contacts, r.endedBy) })
			if !ended && !r.expired(s.view, now) && r.At.After(active[r.Database].At) {
				active[r.Database] = r
			}
		}
	}
	return active
}

// refusalFindings returns a finding for each refused site, and for each other refused source that has an interval.
func (s clusterStatus) refusalFindings(now time.Time) (found []alarm.Finding) {
	for name, r := range s.refusals(now) {
		if db, _ := s.view.Database(name); r.Site || r.Failure.Login || silentAfter(db) > 0 {
			found = append(found, alarm.Finding{
				Code: alarm.SiteRefused, Object: "database " + name,
				Description: "this cluster refuses requests of its site" + meta.ReasonPrefix + "from " + r.Address + ": " + r.Failure.Text,
				Action: "correct the cause, which root can read in this alarm; the site retries by itself. " +
					"After a restore of this cluster, run tnode restore --users",
			})
		}
	}
	return found
}
