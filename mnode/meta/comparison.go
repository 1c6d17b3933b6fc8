package meta

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Comparison is the state of the periodic comparison of replicas (package node/health/compare). A pass
// reads every vgroup once.
type Comparison struct {
	Pass    uint64 // counts the passes that have begun
	Running bool   `json:",omitzero"`
	ID      uint64 `json:",omitzero"` // the Job of the running pass
	// Elapsed is how long the cluster has been trying to complete a pass. It is a sum of monotonic
	// times, so a wrong clock does not affect it.
	Elapsed time.Duration `json:",omitzero"`
	Ended   time.Time     `json:",omitzero"` // end of the last pass
	Passed  time.Time     `json:",omitzero"` // end of the last pass that found no difference
}

// ComparisonProgress is how far the current pass has read a vgroup.
type ComparisonProgress struct {
	Done  bool   `json:",omitzero"`
	Table uint64 `json:",omitzero"` // ID of the next table
	From  int64  `json:",omitzero"` // next timestamp of that table
}

// A Difference names two replicas of a vgroup that hold different data. The zero value means none.
type Difference struct {
	Replicas [2]id.Replica
	Table    string // the first table that differs
}

// DataVoters returns the members that hold all data and vote.
func (g Group) DataVoters() []Member {
	return slices.DeleteFunc(g.DataMembers(), func(m Member) bool { return m.Joining })
}

// DifferingHosts returns the two hosts of g.Difference. It returns nil if there is no difference, or
// one of the replicas has been removed.
func (g Group) DifferingHosts() []id.Host {
	members := slices.DeleteFunc(g.DataMembers(), func(m Member) bool { return !slices.Contains(g.Difference.Replicas[:], m.Replica) })
	if len(members) < 2 {
		return nil
	}
	return HostsOf(members)
}

// ComparableGroups returns the vgroups that serve clients and have several replicas.
func (v *View) ComparableGroups() (list []Group) {
	for _, g := range v.Groups {
		if g.State == Formed && len(g.DataVoters()) > 1 && v.Serves(g) {
			list = append(list, g)
		}
	}
	return list
}

// UncomparedGroups returns the ComparableGroups that the current pass has yet to finish.
func (v *View) UncomparedGroups() []Group {
	return slices.DeleteFunc(v.ComparableGroups(), func(g Group) bool { return g.Compared.Done })
}
