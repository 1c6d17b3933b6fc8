package arbitrator

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides, inside Machine.Step, whether tnode recover may let one host continue without
// the others (R35 in docs/internals/quorum.md). Hosts are identified by the UUIDs of their data
// directories. Permission is refused while another host is connected. It is durable before it is
// granted, and a cluster has at most one survivor at a time.
//
// The danger is a split brain, in which hosts A and B both continue alone. It is prevented as
// follows:
//
//  1. A requests a recovery, and lists the arbitrator's replicas that its WAL names as members.
//  2. The arbitrator stores A as the survivor, retires all vote records of the cluster and grants
//     the request.
//  3. If B requests a recovery too, it lists replicas that are now retired, and is refused.
//  4. A new host C joins A, and the cluster enrols new replicas. That expires A's permission.
//     Either A or C can list the new replicas in a later request, but B still cannot.

// A Survivor is the host of a cluster that was last granted a forced recovery, that is, permission
// to continue without the other hosts (R35).
type Survivor struct {
	Cluster   id.Cluster
	Directory id.UUID
	Dnode     id.Host // the dnode of Directory; for messages only
	At        uint64  // Unix seconds by that host's clock; for messages only
	// Expired is true if a replica has been enrolled since. The cluster then has a leader
	// again, and the permission has expired.
	Expired bool
	// Superseded is the previous survivor if an operator declared it lost, and zero otherwise. It
	// is refused if it serves again.
	Superseded id.UUID
}

// ConnectedHost is a host that is connected to the arbitrator.
type ConnectedHost struct {
	Directory id.UUID
	Dnode     id.Host
}

// maxRecoveryRequestGap is the longest gap between two requests that does not restart a
// recoveryWait. Connections are checked only on a request, so a longer gap could hide another host.
const maxRecoveryRequestGap = time.Second

// recoveryWait tracks how long one host has repeated its request with no other host connected. It
// must do so for Config.RecoveryWait, because a healthy host may just be reconnecting.
type recoveryWait struct {
	by          id.UUID       // the requesting host
	since, last time.Duration // its first and its latest request
}

// elapsed records a request from by and reports whether its requests have spanned wait.
func (w *recoveryWait) elapsed(now time.Duration, by id.UUID, wait time.Duration) bool {
	if w.by != by || now-w.last > maxRecoveryRequestGap {
		*w = recoveryWait{by: by, since: now}
	}
	w.last = now
	return now-w.since >= wait
}

// handleRecovery responds to a forced recovery request (R35). If it grants the request, one Write
// stores the survivor and retires all vote records of the cluster, and the response waits until
// that Write is durable.
func (m *Machine) handleRecovery(now time.Duration, r *Received, req *peer.RecoveryRequest) {
	if r.To != m.self || req.Witness != m.self {
		return // the handshake already rules this out
	}

	c := m.cluster(r.Cluster)
	answer, group := m.decideRecovery(now, c, r, req)
	// A repeated request needs no Write, unless a crash cut the first one short and left records that
	// are not retired.
	if answer.Permission == peer.Permitted && (!c.permitted(r.From) || c.live > 0) {
		m.setSurvivor(c, c.survivor.next(r, req))
		m.retireAll(c)
		m.reports = append(m.reports, Report{Message: "forced recovery of a host permitted", Args: []any{
			"cluster", uint64(c.id), "host", uint32(req.Dnode), "directory", r.From.Short(), "others_lost", req.OthersLost,
		}})
	}

	if answer.Permission == peer.Permitted {
		answer.Directory = c.survivor.Superseded // also for a repeated request
	}
	m.sendWhenDurable(&c.pendingResponses, c.id, r.From, peer.Message{
		Kind:             peer.KindRecoveryResponse,
		Group:            group,
		RecoveryResponse: &answer,
	})
}

// decideRecovery returns the response to a forced recovery request, and updates c.recoveryWait. The first
// row that matches applies:
//
//	another host is connected                            OtherAlive
//	the sender has not waited for Config.RecoveryWait    RetryLater
//	an operator has declared the other hosts lost        Permitted
//	the sender has a permission that has not expired     Permitted
//	it lists replicas, and all of them can still vote    Permitted
//	it lists none, and there has never been a survivor   Permitted
//	the last survivor is another host                    OtherContinued
//	it lists none, and its own permission has expired    LeftBehind
//	it lists a replica that cannot vote                  LeftBehind
//
// The second result is the group of that replica in the last row, and zero otherwise.
func (m *Machine) decideRecovery(now time.Duration, c *cluster, r *Received, req *peer.RecoveryRequest) (peer.RecoveryResponse, id.Group) {
	if len(r.Others) > 0 {
		c.recoveryWait = recoveryWait{}
		return peer.RecoveryResponse{Permission: peer.OtherAlive, Directory: r.Others[0].Directory, Dnode: r.Others[0].Dnode}, 0
	}
	if !c.recoveryWait.elapsed(now, r.From, m.cfg.RecoveryWait) {
		return peer.RecoveryResponse{Permission: peer.RetryLater}, 0
	}

	if req.OthersLost || c.permitted(r.From) {
		return peer.RecoveryResponse{Permission: peer.Permitted}, 0
	}
	// Find the first listed replica that cannot vote, or -1. If there is one, the cluster may have
	// continued without the sender.
	firstInvalid := slices.IndexFunc(req.Replicas, func(s peer.WitnessReplica) bool {
		rep := c.record(s.Group, s.Replica)
		return rep == nil || rep.Retired || rep.Tainted // a tainted record may have missed a forced recovery
	})

	s := c.survivor
	switch {
	case firstInvalid < 0 && (len(req.Replicas) > 0 || s.Directory.IsZero()):
		return peer.RecoveryResponse{Permission: peer.Permitted}, 0
	case !s.Directory.IsZero() && s.Directory != r.From:
		return peer.RecoveryResponse{Permission: peer.OtherContinued, Directory: s.Directory, Dnode: s.Dnode, At: s.At}, 0
	case firstInvalid < 0: // this host was the survivor, and others have joined it since
		return peer.RecoveryResponse{Permission: peer.LeftBehind}, 0
	}
	return peer.RecoveryResponse{Permission: peer.LeftBehind}, req.Replicas[firstInvalid].Group
}

// next returns the Survivor that succeeds s when r.From is granted permission, possibly again.
func (s Survivor) next(r *Received, req *peer.RecoveryRequest) Survivor {
	n := Survivor{Cluster: r.Cluster, Directory: r.From, Dnode: req.Dnode, At: req.At}
	switch {
	case s.Directory == r.From:
		n.Superseded = s.Superseded
	case req.OthersLost:
		n.Superseded = s.Directory
	}
	return n
}

// permitted reports whether directory already has permission. A host asks again if it was
// interrupted or the response was lost.
func (c *cluster) permitted(directory id.UUID) bool {
	return c.survivor.Directory == directory && !c.survivor.Expired
}

// setSurvivor adds survivor s to this Step's Write. It drops pending responses, which may grant permission
// to another host.
func (m *Machine) setSurvivor(c *cluster, s Survivor) {
	m.dropResponses(&c.pendingResponses)
	m.survivors = slices.DeleteFunc(m.survivors, func(x Survivor) bool { return x.Cluster == c.id })
	m.survivors = append(m.survivors, s)
	c.survivor, c.due, m.write = s, m.lastWrite+1, true
}

// expirePermission marks the survivor's permission as expired, because the cluster's leader has enrolled a
// replica.
func (m *Machine) expirePermission(c *cluster) {
	if s := c.survivor; !s.Directory.IsZero() && !s.Expired {
		s.Expired = true
		m.setSurvivor(c, s)
	}
}

// retireAll turns every record of a cluster into a tombstone. This adds no records, so it needs no
// budget.
func (m *Machine) retireAll(c *cluster) {
	for _, g := range slices.Sorted(maps.Keys(c.groups)) {
		for _, rep := range c.groups[g] {
			if !rep.Retired {
				m.makeTombstone(c, rep)
			}
		}
	}
}
