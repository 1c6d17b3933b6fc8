package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// minReplacementInterval limits how often one host's replica of a group is replaced. A replica that
// stops again has a cause that copying does not remove.
const minReplacementInterval = 24 * time.Hour

// AbandonReplica declares a stopped replica in the directory UUID lost, so that the planner replaces it like
// one on a replaced disk (R23). The proposer must have confirmed that the leader has all rows.
//
// The member is bound to a UUID that no directory has. Its host thereby ceases to be a member, and may
// receive a new replica. Raft keeps the old binding until it removes the member.
type AbandonReplica struct {
	Group   id.Group
	Replica id.Replica
	UUID    id.UUID
}

// Check returns the error with which c would be rejected.
func (c AbandonReplica) Check(v *meta.View, now time.Time) error {
	g, known := v.Group(c.Group)
	if !known || g.State != meta.Formed {
		return meta.Errorf(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	}

	m, member := g.MemberByUUID(c.UUID)
	switch {
	case !member || m.Replica != c.Replica:
		return meta.Errorf(errcode.Conflict, "group %d has no replica %d in that directory", c.Group, c.Replica)
	case !v.HasOtherVoter(g, m.Dnode):
		return meta.Errorf(errcode.Conflict, "there is no other copy")
	case slices.Contains(g.DifferingHosts(), m.Dnode):
		return meta.Errorf(errcode.Conflict, "the replicas differ, and either may be right")
	case ReplacedRecently(g, m.Dnode, now):
		return meta.Errorf(errcode.Conflict, "it was already replaced within the last day")
	}
	return nil
}

// ReplacedRecently reports whether the replica of g on a host was replaced too recently to be replaced again.
func ReplacedRecently(g meta.Group, dnode id.Host, now time.Time) bool {
	return slices.ContainsFunc(g.Replacements, func(r meta.Replacement) bool {
		return r.Dnode == dnode && now.Sub(r.At).Abs() < minReplacementInterval
	})
}

func (c AbandonReplica) apply(v *meta.View, now time.Time) meta.Result {
	if err := c.Check(v, now); err != nil {
		return RejectWith(err)
	}

	g := mutableGroup(v, c.Group)
	m := &g.Members[slices.IndexFunc(g.Members, func(m meta.Member) bool { return m.Replica == c.Replica })]
	others := slices.DeleteFunc(slices.Clone(g.Replacements), func(r meta.Replacement) bool { return r.Dnode == m.Dnode })
	g.Replacements = append(others, meta.Replacement{Dnode: m.Dnode, At: now})

	for i := range m.UUID {
		m.UUID[i] ^= 0xff
	}
	return meta.Result{}
}
