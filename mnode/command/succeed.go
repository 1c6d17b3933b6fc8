package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// successionInterval is the least time between two successions of a dnode. A disk that forgets more often needs a person.
const successionInterval = 7 * 24 * time.Hour

// SucceedDnode binds the dnode of the directory Stale to the directory Successor, which has no replica yet (R62 in
// docs/internals/quorum.md). The planner then replaces its replicas like those of a lost disk. The proposer must
// have confirmed that the leaders have all rows.
type SucceedDnode struct{ Stale, Successor id.UUID }

// Check returns the error with which c would be rejected.
func (c SucceedDnode) Check(v *meta.View, now time.Time) error {
	d, known := v.DnodeOf(c.Stale)
	_, isTaken := v.DnodeOf(c.Successor)
	switch {
	case !known || c.Stale.IsZero() || isTaken || c.Successor.IsZero():
		return meta.Errorf(errcode.NoDnode, "it is a copy from before the host was last replaced")
	case d.Dropped || d.Dropping || d.Restoring:
		return meta.Errorf(errcode.Conflict, "an operator is removing or replacing it")
	case !d.Succeeded.IsZero() && now.Sub(d.Succeeded) < successionInterval:
		return meta.Errorf(errcode.Conflict,
			"it was already replaced within the last week; unless somebody has restored it, its disk probably loses writes")
	}

	for _, g := range v.Groups {
		if _, isMember := g.MemberByUUID(c.Stale); !isMember || g.State != meta.Formed {
			continue
		}
		if !v.HasOtherVoter(g, d.ID) {
			return meta.Errorf(errcode.Conflict, "it has the only copy of vgroup %d", g.ID)
		}
		if slices.Contains(g.DifferingHosts(), d.ID) {
			return meta.Errorf(errcode.Conflict, "the replicas of vgroup %d differ, and either may be right", g.ID)
		}
	}
	return nil
}

func (c SucceedDnode) apply(v *meta.View, now time.Time) meta.Result {
	if err := c.Check(v, now); err != nil {
		return RejectWith(err)
	}
	d, _ := v.DnodeOf(c.Stale)
	p := mutableDnode(v, d.ID)
	p.UUID, p.Succeeded, p.OfflineSince = c.Successor, now, time.Time{}
	return meta.Result{Number: uint64(d.ID)}
}
