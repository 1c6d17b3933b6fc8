package arbitrator

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file tracks the hosts that reject the arbitrator's data directory as stale, that is,
// restored from an old copy (R30 in docs/internals/quorum.md). The server's loop owns this state.

const (
	// refusalTTL is how long a refusal counts as recent. It exceeds the 10 s after which a
	// host that found this directory stale reconnects and refuses it again.
	refusalTTL = 30 * time.Second
	// connectGracePeriod is the longest time that hosts, including refusing ones, need to connect
	// after this process starts.
	connectGracePeriod = 12 * time.Second
)

// staleRefusals records when each host last refused this directory as stale (R30). It is used only for
// status output; the machine handles the effect on votes.
type staleRefusals map[id.Cluster]map[id.UUID]time.Time

// record notes a refusal. To bound memory, it clears a cluster's map when that is full. Hosts that
// still refuse are recorded again when they reconnect.
func (r staleRefusals) record(c id.Cluster, host id.UUID, now time.Time) {
	if r[c] == nil || len(r[c]) >= maxHostsPerCluster {
		r[c] = make(map[id.UUID]time.Time)
	}
	r[c][host] = now
}

// isRecent reports whether host has refused this directory within refusalTTL.
func (r staleRefusals) isRecent(c id.Cluster, host id.UUID, now time.Time) bool {
	at, ok := r[c][host]
	return ok && now.Sub(at) < refusalTTL
}

// inEffect reports whether cluster c still considers this directory stale. That is the case if a
// disconnected host has refused it, and either the refusal is recent or that host's directory is still
// in hosts. Connected hosts are ignored, because a host that refuses does not stay connected.
func (r staleRefusals) inEffect(c id.Cluster, hosts map[id.Host]KnownHost, connected map[id.UUID]bool, now time.Time) bool {
	for host := range r[c] {
		if !connected[host] && r.isRecent(c, host, now) {
			return true
		}
	}
	for _, m := range hosts {
		if _, refused := r[c][m.UUID]; refused && !connected[m.UUID] {
			return true
		}
	}
	return false
}
