package core

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// configuration is who belongs to a group from one entry of its log on.
//
// Invariant: the voters change only with a committed entry, or with a copy of the
// state after one. Each voter and learner is bound to one directory (R29).
type configuration struct {
	index    id.Index // of the entry that made it
	state    *raftpb.ConfState
	members  map[id.Replica]Member // those that are leaving, too
	voters   [2][]id.Replica       // incoming, and outgoing while joint
	learners []id.Replica

	proposed id.Index               // last change that was proposed here
	unknown  map[id.Replica]id.UUID // who spoke as a replica that members lacks
}

func newConfiguration(index id.Index, members ...Member) configuration {
	c := configuration{index: index, members: map[id.Replica]Member{}, unknown: map[id.Replica]id.UUID{}}
	c.bind(members)
	return c
}

// bind notes which directories hold members.
func (c *configuration) bind(members []Member) {
	for _, mem := range members {
		c.members[mem.Replica] = mem
		delete(c.unknown, mem.Replica)
	}
}

// set takes over who votes, and returns the members that it leaves out.
func (c *configuration) set(cs *raftpb.ConfState) (gone []id.Replica) {
	c.state = cs
	c.voters = [2][]id.Replica{replicas(cs.Voters), replicas(cs.VotersOutgoing)}
	c.learners = replicas(cs.Learners)
	for _, r := range replicas(cs.LearnersNext) {
		if !in(c.learners, r) {
			c.learners = append(c.learners, r)
		}
	}
	for r, mem := range c.members {
		mem.Learner = in(c.learners, r)
		c.members[r] = mem
		if !mem.Learner && !in(c.voters[0], r) && !in(c.voters[1], r) {
			delete(c.members, r)
			gone = append(gone, r)
		}
	}
	return gone
}

func replicas(ids []uint64) []id.Replica {
	list := make([]id.Replica, len(ids))
	for i, r := range ids {
		list[i] = id.Replica(r)
	}
	slices.Sort(list)
	return list
}

// alone reports whether there is one voter only.
func (c *configuration) alone() bool { return len(c.voters[0]) == 1 && len(c.voters[1]) == 0 }

// joint reports whether a change of members has begun and not ended.
func (c *configuration) joint() bool { return len(c.voters[1]) > 0 }

// list returns the members in order.
func (c *configuration) list() []Member {
	return slices.SortedFunc(maps.Values(c.members), func(a, b Member) int { return int(a.Replica) - int(b.Replica) })
}

// dataVoters lists the voters with data, of both halves of a joint
// configuration, in order.
func (c *configuration) dataVoters() []id.Replica {
	var list []id.Replica
	for _, half := range c.voters {
		for _, r := range half {
			if !c.members[r].Witness && !slices.Contains(list, r) {
				list = append(list, r)
			}
		}
	}
	slices.Sort(list)
	return list
}

// dataMembers lists the members with data, learners too, in order.
func (c *configuration) dataMembers() []id.Replica {
	var list []id.Replica
	for r, mem := range c.members {
		if !mem.Witness {
			list = append(list, r)
		}
	}
	slices.Sort(list)
	return list
}

// quorum reports whether the voters for which ok holds are a majority of every
// half of the configuration.
func (c *configuration) quorum(ok func(Member) bool) bool {
	for _, half := range c.voters {
		n := 0
		for _, r := range half {
			if ok(c.members[r]) {
				n++
			}
		}
		if len(half) > 0 && n <= len(half)/2 {
			return false
		}
	}
	return true
}

func in(list []id.Replica, r id.Replica) bool { return slices.Contains(list, r) }
