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
//	handshake    name of the pipe, and the sending host    the receiving host, in memory
//
// A stream repeats its handshake periodically, so a recent one means that it is connected.
// Streams.mu guards the handshakes. No delivery depends on them, so they may be discarded.

const (
	// maxHandshakes limits the handshakes that a host remembers. At the limit it discards those of
	// the database that has the most; active streams soon repeat theirs.
	maxHandshakes = 4096
	// connectedTimeout is how long a stream counts as connected after a handshake: several intervals.
	connectedTimeout = 20 * time.Second
	// waitingTimeout is how long a stream stays listed after a handshake for a database that was
	// dropped here. It is longer than the pause between the retries of such a stream.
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

// handshake is the last HandshakeRequest of a stream at one host.
type handshake struct {
	Stream     op.StreamID
	Pipe, From string // name of the pipe, and endpoint of the sending host
	Cluster    id.Cluster
	At         time.Time
	Database   string

	keepMinutes int64 // KEEP at the source
}

// RecordHandshake records a handshake from an authorized stream of another cluster.
func (s *Streams) RecordHandshake(h replication.HandshakeRequest) {
	h.Stream.Sink = s.host.Origin()
	hs := handshake{h.Stream, sanitize(h.Pipe, sql.MaxPipeName), sanitize(h.From, maxEndPoint), h.Cluster, s.host.Now(), sanitize(h.Database, sql.MaxDatabaseName), h.Options.KeepMinutes}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.handshakes) >= maxHandshakes {
		discardBusiest(s.mu.handshakes)
	}
	s.mu.handshakes[incomingKey{hs.Database, hs.Stream}] = hs
}

// discardBusiest deletes the handshakes of the database that has the most.
func discardBusiest(handshakes map[incomingKey]handshake) {
	counts, busiest := map[string]int{}, ""
	for key := range handshakes {
		counts[key.database]++
		if counts[key.database] > counts[busiest] {
			busiest = key.database
		}
	}
	maps.DeleteFunc(handshakes, func(key incomingKey, _ handshake) bool { return key.database == busiest })
}

// SourceKeep returns the KEEP of the cluster that feeds db, if that is shorter than the KEEP of db. It
// returns zero otherwise, or if this host has had no handshake. Of several sources, the shortest counts.
func (s *Streams) SourceKeep(db meta.Database) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	latest := map[id.Cluster]handshake{}
	for _, hs := range s.mu.handshakes {
		if hs.Database == db.Name && hs.At.After(latest[hs.Cluster].At) {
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
	checkpoints, handshakes := map[incomingKey]incomingCheckpoint{}, map[incomingKey]handshake{}
	for _, r := range s.reports {
		for _, cp := range r.Incoming {
			key := incomingKey{cp.Database, cp.Stream}
			if was := checkpoints[key]; cmp.Or(cmp.Compare(cp.Index, was.Index), cp.At.Compare(was.At)) > 0 {
				checkpoints[key] = cp
			}
		}
		for _, hs := range r.Handshakes {
			if key := (incomingKey{hs.Database, hs.Stream}); hs.At.After(handshakes[key].At) {
				handshakes[key] = hs
			}
		}
	}
	for key, hs := range handshakes { // a stream that waits for a dropped database has no checkpoint here
		if _, exists := s.view.Database(hs.Database); !exists && checkpoints[key].Database == "" && now.Sub(hs.At) < waitingTimeout {
			checkpoints[key] = incomingCheckpoint{Stream: key.stream, Database: hs.Database}
		}
	}
	for key, cp := range checkpoints {
		hs := handshakes[key]
		list = append(list, client.PipeSource{
			Pipe: hs.Pipe, Cluster: clusterName(hs.Cluster), From: hs.From, Database: cp.Database, Vgroup: uint32(cp.Stream.Group),
			Current: uint64(cp.Index), Delivered: cp.At, Connected: now.Sub(hs.At) < connectedTimeout,
		})
	}
	slices.SortFunc(list, func(a, b client.PipeSource) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Pipe, b.Pipe), cmp.Compare(a.Database, b.Database),
			cmp.Compare(a.Vgroup, b.Vgroup), a.Delivered.Compare(b.Delivered))
	})
	return list
}
