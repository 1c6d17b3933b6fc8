package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds SetArbitrator, which adds, replaces or removes the cluster's arbitrator in an
// unpublished View that the caller owns. An arbitrator is identified by the UUID of its data
// directory, and not by its address (end point). Its membership in a group is called a witness.
//
// Replacing the witness of a running group needs a Raft membership change, which package plan
// arranges later. Until then the group may need the old arbitrator's vote, so an arbitrator at a
// previous end point stays in View.Former, and the hosts stay connected to it. The command itself
// changes only the witnesses of groups that have no replicas yet (bindWitnesses).

// SetArbitrator records the end point and the directory of the current arbitrator. If that was the
// spare, the two exchange their roles.
type SetArbitrator struct {
	EndPoint   string  // empty: none
	UUID       id.UUID // zero: keep the recorded UUID, if any
	Configured string  `json:",omitempty"` // see Arbitrator.Configured
}

func (c SetArbitrator) apply(v *meta.View, now time.Time) meta.Result {
	if c.EndPoint != "" {
		if err := CheckEndPoint(c.EndPoint); err != nil {
			return RejectWith(err)
		}
	}

	was, next := v.Arbitrator, meta.Arbitrator{EndPoint: c.EndPoint, UUID: c.UUID, Since: now, Configured: c.Configured}
	if c.EndPoint != "" && (c.UUID.IsZero() || c.UUID == was.UUID) {
		// A new address does not imply a new directory.
		next.UUID, next.Since = was.UUID, was.Since
	}
	v.Arbitrator = next

	assignSpare(v, was)
	if was.EndPoint != next.EndPoint {
		v.Former = append(v.Former, was)
		undrain(v, 0) // zero means the arbitrator
	}

	pruneFormerArbitrators(v)
	bindWitnesses(v)
	return meta.Result{}
}

// pruneFormerArbitrators removes the former arbitrators that no longer belong to any group.
func pruneFormerArbitrators(v *meta.View) {
	v.Former = slices.DeleteFunc(v.Former, func(a meta.Arbitrator) bool {
		return a.UUID.IsZero() || a.UUID == v.Arbitrator.UUID || !hasWitness(v, a.UUID)
	})
	if len(v.Former) == 0 {
		v.Former = nil // equal states must have equal encodings
	}
}

// hasWitness reports whether an arbitrator's directory is a member of any group.
func hasWitness(v *meta.View, u id.UUID) bool {
	return slices.ContainsFunc(v.Groups, func(g meta.Group) bool {
		return slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Witness && m.UUID == u })
	})
}

// bindWitnesses fills in the arbitrator's UUID in groups that were placed before it first
// responded. If the cluster no longer has an arbitrator, it removes their witnesses instead. These
// groups have no replicas yet.
func bindWitnesses(v *meta.View) {
	for i := range v.Groups {
		g := &v.Groups[i]
		unbound := func(m meta.Member) bool { return m.Witness && m.UUID.IsZero() }
		if g.State != meta.Creating || !slices.ContainsFunc(g.Members, unbound) {
			continue
		}

		if v.Arbitrator.EndPoint == "" {
			g.Members = slices.DeleteFunc(g.Members, unbound)
		}
		for k := range g.Members {
			if m := &g.Members[k]; unbound(*m) {
				m.UUID = v.Arbitrator.UUID
			}
		}
		g.Founders = slices.Clone(g.Members)
	}
}
