package pipes

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file builds the rows of SHOW REPLICATION SOURCES, which lists the streams that other
// clusters send to this one. A stream replicates one vgroup of the source cluster. Pipes are
// defined only at their source, so clusterStatus.sources derives the list from two records:
//
//	record       contents                                  kept by
//	checkpoint   last entry received of the source's log   each receiving vgroup, durably
//	contact      pipe, sending host, lag and bytes         the receiving host, in memory
//
// A stream repeats its handshake periodically, so a recent contact means that it is connected.
// Streams.mu guards the contacts. No delivery depends on them, so they may be discarded.

const (
	// maxContacts limits the contacts that a host remembers. At the limit it discards those of
	// the database that has the most; active streams soon repeat theirs.
	maxContacts = 4096
	// waitingTimeout is how long a stream stays listed after a handshake for a database that was
	// dropped here, in addition to Interval.Contact. The sum exceeds the pause between its retries.
	waitingTimeout = 3 * time.Minute
	maxEndPoint    = 134 // characters that are kept of the sender's endpoint
)

// incomingKey identifies an incoming stream. A source chooses its own StreamID, so only the database keeps
// it from posing as the source of another one.
type incomingKey struct {
	database string
	stream   op.StreamID
}

// incomingCheckpoint is the checkpoint of an incoming stream at one vgroup.
type incomingCheckpoint struct {
	Stream   op.StreamID
	Database string
	Index    id.Index  // last entry received from the source's log
	At       time.Time // time of the last delivery
}

// contact is what one host remembers of the requests of an incoming stream.
type contact struct {
	Stream   op.StreamID
	Database string
	At       time.Time      // of the last handshake or delivery
	First    time.Time      `json:",omitzero"`  // of the first one that this host remembers
	Lag      *time.Duration `json:",omitempty"` // as of that request
	Bytes    int64          `json:",omitzero"`  // of all deliveries, compressed

	// Accepted is the time of the last delivery with data that has succeeded, and Resynced that of the last one in a resync.
	Accepted, Resynced time.Time         `json:",omitzero"`
	Health             client.SiteHealth `json:",omitzero"`
	Account            string            `json:",omitzero"` // that sent Health

	// These are from the last handshake. They are zero if this host has had only deliveries.
	Pipe, From  string // name of the pipe, and endpoint of the sending host
	Cluster     id.Cluster
	Interval    time.Duration `json:",omitzero"`
	Vgroups     int           `json:",omitzero"` // of the database at the source; each has a stream
	keepMinutes int64         // KEEP at the source
}

// RecordHandshake records a handshake from an authorized stream of another cluster.
func (s *Streams) RecordHandshake(account string, h replication.HandshakeRequest) {
	h.Stream.Sink = s.host.Origin()
	s.recordContact(account, h.Stream, h.Database, h.Lag, h.Health, func(c *contact) {
		c.Pipe = sanitize(h.Pipe, sql.MaxPipeName)
		c.From = sanitize(h.From, maxEndPoint)
		c.Cluster = h.Cluster
		c.Interval = h.Interval
		c.Vgroups = h.Options.Vgroups
		c.keepMinutes = h.Options.KeepMinutes
	})
}

// RecordDelivery records a delivery that has succeeded, and the size of its compressed body.
func (s *Streams) RecordDelivery(r replication.DeliveryRequest, bytes int) {
	s.recordContact(r.Client.User, r.Stream, r.Database, r.Lag, r.Health, func(c *contact) {
		c.Bytes += int64(bytes)
		if len(r.Payload) > 0 {
			c.Accepted = c.At
		}
		if r.ResyncCutoff != 0 {
			c.Resynced = c.At
		}
	})
}

// recordContact records a request of a stream. update runs under the lock.
func (s *Streams) recordContact(
	account string, stream op.StreamID, database string, lag *time.Duration, health *replication.Health, update func(*contact),
) {
	key, now := incomingKey{sanitize(database, sql.MaxDatabaseName), stream}, s.host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	c, known := s.mu.contacts[key]
	if !known && len(s.mu.contacts) >= maxContacts {
		discardBusiest(s.mu.contacts)
	}
	c.Stream, c.Database = stream, key.database
	c.At, c.Lag = now, lag
	c.First = cmp.Or(c.First, now)
	if health != nil {
		c.Health, c.Account = checkedHealth(health, now), account
	}
	update(&c)
	s.mu.contacts[key] = c
}

// discardBusiest deletes the contacts of the database that has the most.
func discardBusiest(contacts map[incomingKey]contact) {
	counts, busiest := map[string]int{}, ""
	for key := range contacts {
		counts[key.database]++
		if counts[key.database] > counts[busiest] {
			busiest = key.database
		}
	}
	maps.DeleteFunc(contacts, func(key incomingKey, _ contact) bool { return key.database == busiest })
}

// SourceKeep returns the KEEP of the cluster that feeds db, if that is shorter than the KEEP of db. It
// returns zero otherwise, or if this host has had no handshake. Of several sources, the shortest counts.
func (s *Streams) SourceKeep(db meta.Database) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	latest := map[id.Cluster]contact{}
	for _, hs := range s.mu.contacts {
		if hs.Database == db.Name && hs.Cluster != 0 && hs.At.After(latest[hs.Cluster].At) {
			latest[hs.Cluster] = hs
		}
	}
	shortest := db.Options.KeepMinutes
	for _, hs := range latest {
		shortest = min(shortest, hs.keepMinutes)
	}
	if shortest == db.Options.KeepMinutes {
		return 0
	}
	return time.Duration(shortest) * time.Minute
}

// incomingCheckpoints lists the streams that have delivered to v. origin is this cluster's current ID
// in streams. It changes with tnode recover, so streams from before a recovery are left out.
func incomingCheckpoints(origin id.Cluster, database string, v *vnode.Vnode) (list []incomingCheckpoint) {
	for stream, r := range v.StreamCheckpoints() {
		if stream.Sink == origin && r.LastDelivery != 0 {
			list = append(list, incomingCheckpoint{stream, database, r.Index, r.LastDelivery.Time()})
		}
	}
	return list
}

// sources returns one row per incoming stream. It uses the stream's newest checkpoint, because a
// vgroup that received no rows in recent batches is updated later.
func (s clusterStatus) sources(now time.Time) (list []client.PipeSource) {
	checkpoints, handshakes := map[incomingKey]incomingCheckpoint{}, map[incomingKey]contact{}
	lastContact := map[incomingKey]time.Time{}
	for _, r := range s.reports {
		for _, cp := range r.Incoming {
			key := incomingKey{cp.Database, cp.Stream}
			if was := checkpoints[key]; cmp.Or(cmp.Compare(cp.Index, was.Index), cp.At.Compare(was.At)) > 0 {
				checkpoints[key] = cp
			}
		}
		for _, hs := range r.Contacts {
			key := incomingKey{hs.Database, hs.Stream}
			if hs.At.After(lastContact[key]) {
				lastContact[key] = hs.At
			}
			if hs.Cluster != 0 && hs.At.After(handshakes[key].At) {
				handshakes[key] = hs
			}
		}
	}

	for key, hs := range handshakes { // a stream that waits for a dropped database has no checkpoint here
		retrying := now.Sub(hs.At) < waitingTimeout+replication.Interval(hs.Interval).Contact()
		if _, exists := s.view.Database(hs.Database); !exists && checkpoints[key].Database == "" && retrying {
			checkpoints[key] = incomingCheckpoint{Stream: key.stream, Database: hs.Database}
		}
	}

	for key, cp := range checkpoints {
		hs := handshakes[key]
		db, _ := s.view.Database(cp.Database)
		list = append(list, client.PipeSource{
			Pipe: hs.Pipe, Cluster: clusterName(hs.Cluster), From: hs.From, Database: cp.Database, Vgroup: uint32(cp.Stream.Group),
			Current: uint64(cp.Index), Delivered: cp.At, Connected: now.Sub(lastContact[key]) < connectedFor(db),
		})
	}
	slices.SortFunc(list, func(a, b client.PipeSource) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Pipe, b.Pipe), cmp.Compare(a.Database, b.Database),
			cmp.Compare(a.Vgroup, b.Vgroup), a.Delivered.Compare(b.Delivered))
	})
	return list
}
