package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file applies SetArbitrator. The command records the arbitrator, but changes the members only
// of groups that are still being created. Plan replaces the witnesses of the other groups
// (plan_members.go). Until then, an arbitrator at a previous end point stays in View.Former.

func (c SetArbitrator) apply(v *View, now time.Time) Result {
	if c.EndPoint != "" {
		if err := checkEndPoint(c.EndPoint); err != nil {
			return rejectWith(err)
		}
	}
	was, next := v.Arbitrator, Arbitrator{EndPoint: c.EndPoint, UUID: c.UUID, Since: now, Configured: c.Configured}
	if c.EndPoint != "" && (c.UUID.IsZero() || c.UUID == was.UUID) {
		// A new address does not imply a new directory.
		next.UUID, next.Since = was.UUID, was.Since
	}
	v.Arbitrator = next
	if was.EndPoint != next.EndPoint {
		v.Former = append(v.Former, was)
		undrain(v, 0)
	}
	pruneFormerArbitrators(v)
	bindWitnesses(v)
	return Result{}
}

// pruneFormerArbitrators removes the former arbitrators that no longer belong to any group.
func pruneFormerArbitrators(v *View) {
	v.Former = slices.DeleteFunc(v.Former, func(a Arbitrator) bool {
		return a.UUID.IsZero() || a.UUID == v.Arbitrator.UUID || !hasWitness(v, a.UUID)
	})
	if len(v.Former) == 0 {
		v.Former = nil // equal states must have equal encodings
	}
}

// hasWitness reports whether an arbitrator's directory is a member of any group.
func hasWitness(v *View, u id.UUID) bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		return slices.ContainsFunc(g.Members, func(m Member) bool { return m.Witness && m.UUID == u })
	})
}

// bindWitnesses fills in the arbitrator's UUID in groups that were placed before it first
// responded. If the cluster no longer has an arbitrator, it removes their witnesses instead. These
// groups have no replicas yet.
func bindWitnesses(v *View) {
	for i := range v.Groups {
		g := &v.Groups[i]
		unbound := func(m Member) bool { return m.Witness && m.UUID.IsZero() }
		if g.State != Creating || !slices.ContainsFunc(g.Members, unbound) {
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
