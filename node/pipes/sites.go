package pipes

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file sums up the incoming streams (incoming.go) by database, and decides when a source is
// late or silent. A hub has one database for each site, so the result is its list of sites.
//
// The interval and the vgroups of a source are in the metadata, and its last deliveries are in the checkpoints.
// Both are replicated, so a source stays silent across a restart or a failover.
//
// Each vgroup of the source has a stream of its own, which may run on another host. The source is only as
// current as the stream that has been quiet for longest.

// connectedFor returns how long the source of db counts as connected after a contact.
func connectedFor(db meta.Database) time.Duration {
	contact := replication.Interval(db.SourceInterval).Contact()
	return contact + max(contact/5, 15*time.Second) // for a slow link and a few retries
}

// minSilence is twice the longest Interval.Contact. A short interval does not lower it: one full batch may take a
// quarter of an hour on a thin link, and a restart keeps only heartbeats, which may be ten minutes apart.
const minSilence = time.Hour

// silentAfter returns the time without contact that raises NO_DATA, or zero for never. A source that
// is no site and has no interval raises none: it has no way to announce that its pipe was dropped.
func silentAfter(db meta.Database) time.Duration {
	if db.SourceInterval == 0 && !db.SourceIsSite {
		return 0
	}
	return max(minSilence, db.MaxSilence)
}

// sourceRecords holds what all hosts know about the source of one database.
type sourceRecords struct {
	lastContact time.Time
	named       contact                 // the newest contact that has the names from a handshake
	clusters    map[id.Cluster]contact  // the same for each source, if there are several
	streams     map[op.StreamID]contact // the newest contact of each stream, or else the time of its checkpoint
	bytes       int64
	health      []client.SiteHealth // see shareHealth
	shown       client.SiteHealth   // in the previous result
}

// sourceRecords groups the reports by database.
func (s clusterStatus) sourceRecords() map[string]*sourceRecords {
	all := map[string]*sourceRecords{}
	seen := func(database string, at time.Time) *sourceRecords {
		if all[database] == nil {
			all[database] = &sourceRecords{clusters: map[id.Cluster]contact{}, streams: map[op.StreamID]contact{}}
		}
		x := all[database]
		if at.After(x.lastContact) {
			x.lastContact = at
		}
		return x
	}

	for _, row := range s.previous { // a vgroup reports no checkpoints during an election
		if db, _ := s.view.Database(row.Database); row.LastContact.After(db.Created) {
			seen(row.Database, row.LastContact).shown = row.Health
		}
	}

	for _, r := range s.reports {
		for _, c := range r.Contacts {
			x := seen(c.Database, c.At)
			x.bytes += c.Bytes
			if !c.Health.At.IsZero() {
				c.Health.Site = c.site()
				x.health = append(x.health, c.Health)
			}
			if c.At.After(x.streams[c.Stream].At) {
				x.streams[c.Stream] = c
			}
			if c.Cluster != 0 && c.At.After(x.named.At) {
				x.named = c
			}
			if c.Cluster != 0 && c.At.After(x.clusters[c.Cluster].At) {
				x.clusters[c.Cluster] = c
			}
		}
	}

	// A checkpoint also proves contact, and unlike the contacts in memory it survives a restart.
	for _, r := range s.reports {
		for _, cp := range r.Incoming {
			x := seen(cp.Database, cp.At)
			if c := x.streams[cp.Stream]; cp.At.After(c.At) {
				c.Stream, c.At = cp.Stream, cp.At
				x.streams[cp.Stream] = c
			}
		}
	}

	shareHealth(s.view, all)
	return all
}

// incoming returns a row for each database that a pipe feeds or has fed, the worst first. REPLICATE 0 retires a source,
// and so does the removal of its generated account.
func (s clusterStatus) incoming(now time.Time) (list []client.IncomingDatabase) {
	records, refusals := s.sourceRecords(), s.refusals(now)
	for _, db := range s.view.Databases {
		x, contacted := records[db.Name]
		_, refused := refusals[db.Name]
		_, hasAccount := s.view.User(db.SourceAccount)
		removed := db.SourceAccount != "" && !hasAccount
		expected := contacted || silentAfter(db) > 0
		hasSource := refused || expected && !removed
		if db.NoReplicate || !hasSource {
			continue
		}

		x = cmp.Or(x, &sourceRecords{})
		row := client.IncomingDatabase{
			Database: db.Name, Pipe: x.named.Pipe, Cluster: clusterName(x.named.Cluster), From: x.named.From, State: client.SourceLate,
			LastContact: x.lastContact, Bytes: x.bytes, IntervalSeconds: int64(db.SourceInterval.Seconds()),
		}

		streams := x.currentStreams(db, s.started)
		// A request for a resync clears the time in the checkpoints, and a restart then loses it.
		quietSince := cmp.Or(x.lastContact, s.started)
		if len(streams) > 0 {
			quietSince = slices.MinFunc(streams, compareContacts).At
		}
		silence := min(now.Sub(quietSince), now.Sub(db.Created)) // it may just have been restored
		switch limit := silentAfter(db); {
		case limit > 0 && silence > limit:
			row.State = client.SourceSilent
		case refused:
			row.State = client.SourceRefused
		case contacted && silence < connectedFor(db):
			row.State = client.SourceConnected
		}

		if len(x.health) > 0 {
			row.Health = slices.MaxFunc(x.health, compareHealth)
		}
		if lag, known := lagOf(streams, now); known {
			row.LagSeconds = new(int64(lag.Seconds()))
		}
		list = append(list, row)
	}

	slices.SortStableFunc(list, func(a, b client.IncomingDatabase) int {
		return cmp.Or(urgency(b)-urgency(a), cmp.Compare(lagHours(b), lagHours(a)))
	})
	return list
}

// urgency ranks a source by the worse of its state and its health. Being late is normal for a ship.
func urgency(x client.IncomingDatabase) int {
	order := []string{client.SourceLate, alarm.Warning.String(), client.SourceRefused, client.SourceSilent, alarm.Critical.String()}
	return max(slices.Index(order, x.State), slices.Index(order, x.Health.Level))
}

// lagHours is coarse, so that healthy sources keep their order.
func lagHours(x client.IncomingDatabase) int64 { return *cmp.Or(x.LagSeconds, new(int64)) / 3600 }

// currentStreams returns the last contact of each stream that should be running. It ignores a source that was
// not connected at the last contact, such as a replaced one. started is when this host began to record contacts.
func (x *sourceRecords) currentStreams(db meta.Database, started time.Time) (list []contact) {
	for _, source := range x.clusters {
		if x.lastContact.Sub(source.At) < connectedFor(db) {
			list = append(list, x.streamsOf(source)...)
		}
	}
	if len(list) > 0 || len(x.streams) == 0 {
		return list
	}
	// There has been no handshake since a restart.
	newest := slices.MaxFunc(slices.Collect(maps.Values(x.streams)), compareContacts)
	return x.streamsOf(contact{Stream: newest.Stream, Vgroups: db.SourceVgroups, First: started})
}

// streamsOf returns the streams of the pipe of a handshake. It takes the newest ones, because the streams of
// vgroups that the source has split make no more contact. One further entry stands for any that have made none.
func (x *sourceRecords) streamsOf(source contact) (list []contact) {
	for stream, c := range x.streams {
		if stream.Source == source.Stream.Source && stream.Pipe == source.Stream.Pipe {
			list = append(list, c)
		}
	}
	if len(list) < source.Vgroups {
		return append(list, contact{At: source.First})
	}
	slices.SortFunc(list, compareContacts)
	return list[len(list)-max(source.Vgroups, 1):]
}

func compareContacts(a, b contact) int { return a.At.Compare(b.At) }

// lagOf returns the largest lag of streams, including the time since each has reported it.
func lagOf(streams []contact, now time.Time) (lag time.Duration, known bool) {
	for _, c := range streams {
		if c.Lag == nil {
			return 0, false
		}
		lag = max(lag, *c.Lag+max(now.Sub(c.At), 0))
	}
	return lag, len(streams) > 0
}
