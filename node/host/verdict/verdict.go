// Package verdict decides whether a host must stop when a peer rejects its data directory as stale (R35, R42 and R59 in
// docs/internals/quorum.md). Such a rejection is a verdict. The package uses no clock, goroutine or I/O.
//
// A data host's verdict always counts. An arbitrator is not trusted, but it may be the only machine that remembers the
// later state of two hosts that were reverted together. Its verdict therefore counts only while the process awaits it:
//
//	           an arbitrator admits the process                    each of them admits the process,
//	starting ──────────────────────────────────▶ awaits the ──────────────────────────────────────▶ awaits none
//	awaits all                                   arbitrator        or a View no longer lists it          ▲
//	    │                                        and its spare                                           │
//	    └────────────────────────────────────────────┴──────── a View needs no arbitrator ───────────────┘
//
// One arbitrator's admission cannot speak for another: a spare that was reverted with the hosts has forgotten as much as they have.
package verdict

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A Judge holds what one process has learned about its arbitrators. The zero value describes a process that is starting.
// It is not safe for concurrent use.
//
// Invariant: after the start, only a directory that the host has dialled ever since, as its arbitrator or its spare, is awaited.
// The status shows such a directory as offline. A hostile arbitrator therefore cannot look healthy, and save a verdict for later.
type Judge struct {
	started bool
	awaited []id.UUID // empty until started; after that it only shrinks
}

// Dials reports whether a host stays connected to the arbitrator and the spare of v. It does so in three cases:
//
//   - An arbitrator is a member of a group.
//   - The cluster secret is being rotated, so the arbitrator must learn the new one.
//   - tnode recover was run on this host. While this host is connected, the arbitrator permits no other host to recover (R35).
func Dials(v *meta.View, recovered bool) bool {
	rotatingSecret := v.Cluster.Former != peer.Secret{}
	return v.NeedsArbitrator() || rotatingSecret || recovered
}

// Observe must be called with the host's first View and each later one. recovered is the argument of Dials.
func (j *Judge) Observe(v *meta.View, recovered bool) {
	switch {
	case v.Cluster.ID == 0: // the host has no metadata yet
	case !Dials(v, recovered):
		j.started, j.awaited = true, nil
	default:
		j.awaited = slices.DeleteFunc(j.awaited, func(u id.UUID) bool { return u != v.Arbitrator.UUID && u != v.Spare.UUID })
	}
}

// Admit records that a peer has accepted this process. v is the host's current View.
func (j *Judge) Admit(v *meta.View, by peer.Remote) {
	if by.Role != peer.Arbitrator {
		return
	}
	if !j.started {
		j.started, j.awaited = true, []id.UUID{v.Arbitrator.UUID, v.Spare.UUID}
	}
	j.awaited = slices.DeleteFunc(j.awaited, func(u id.UUID) bool { return u == by.UUID })
}

// A Verdict is a rejection, with the circumstances in which it arrives.
type Verdict struct {
	By         peer.Remote
	Cause      peer.StaleCause
	Overridden bool      // an operator has overridden the verdict of By with --trust-directory
	Self       id.UUID   // the rejected directory
	Connected  []id.UUID // the data hosts that are connected to it
}

// A Decision is the answer to a Verdict.
type Decision uint8

// The decisions.
const (
	Stop    Decision = iota // the directory is stale
	Ignore                  // the sender has no say
	Refuted                 // the verdict is false or too late, so the operator should check the arbitrator
)

// Decide answers a verdict. v is the host's current View.
func (j *Judge) Decide(v *meta.View, x Verdict) Decision {
	switch {
	// A replaced arbitrator stays a peer until it confirms its retirement, which a hostile one never does.
	case x.Overridden, v.HasReplaced(x.By.UUID):
		return Ignore
	case x.By.Role == peer.Member:
		return Stop
	case !j.started, slices.Contains(j.awaited, x.By.UUID):
		return Stop
	// A directory can be replaced only while no process uses it. But tnode recover can give up a running host.
	case x.Cause == peer.Abandoned && !othersAccept(v, x):
		return Stop
	}
	return Refuted
}

// othersAccept reports whether there are other data hosts, and all are connected. A host that has continued without
// this one would reject it. A dnode that has not joined has no directory, so it cannot have continued.
func othersAccept(v *meta.View, x Verdict) bool {
	others := slices.DeleteFunc(v.CurrentDnodes(), func(d meta.Dnode) bool { return d.UUID.IsZero() || d.UUID == x.Self })
	isAway := func(d meta.Dnode) bool { return !slices.Contains(x.Connected, d.UUID) }
	return len(others) > 0 && !slices.ContainsFunc(others, isAway)
}
