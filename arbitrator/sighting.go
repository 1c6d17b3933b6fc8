package arbitrator

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// sighting serves peer.CallSighting.
func (s *Server) sighting(ctx context.Context, from peer.Remote, body []byte) ([]byte, error) {
	if err := s.checkEnrolled(from); err != nil {
		return nil, err
	}
	var request peer.SightingRequest
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, fmt.Errorf("read %s: %w", peer.CallSighting, err)
	}

	seen := peer.Sighting{Heard: time.Since(s.store.LastContact(from.Cluster, request.Host)) < request.Within}
	err := s.inLoop(ctx, func() {
		// Heartbeats continue while this disk hangs, but the leader cannot commit.
		if s.disk().writable() {
			seen.Leads = s.machine.leasedGroups(time.Since(s.started), from.Cluster, request.Host)
		}
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(seen)
}

// leasedGroups returns the groups of cluster c in which a host has a lease, in any order. Only a healthy leader
// requests one (R26). A lease that has just expired still counts, so that one late heartbeat changes no alarm.
func (m *Machine) leasedGroups(now time.Duration, c id.Cluster, host id.UUID) (groups []id.Group) {
	cl := m.clusters[c]
	if cl == nil {
		return nil
	}

	for g, replicas := range cl.groups {
		rep := activeRecord(replicas)
		if rep == nil || rep.Tainted || rep.leaseFrom != host {
			continue
		}
		if rep.leaseUntil > 0 && now < rep.leaseUntil+heartbeatTimeout {
			groups = append(groups, g)
		}
	}
	return groups
}
