package node

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// giveWayEvery is how often a host with damaged replicas looks for one that can lead
// them.
const giveWayEvery = 5 * time.Second

// giveWay lets another host answer as long as replicas of this one lack rows that they
// can't fetch, as their disk takes nothing, say. Where nobody else is well this host
// leads on.
func (n *Node) giveWay(ctx context.Context) error {
	for loop.Pause(ctx, giveWayEvery) == nil {
		damaged := n.lackingRows()
		if len(damaged) == 0 {
			continue
		}
		for _, t := range toGive(damaged, n.groups.Statuses(), n.well()) {
			n.log.Warn("this host's disk is damaged: another one is to lead", "group", t.Group, "to", t.to.UUID.Short())
			if err := n.groups.Transfer(ctx, t.Group, t.to.Replica); err != nil && ctx.Err() == nil {
				n.log.Warn("it can't be handed over now", "group", t.Group, "err", err)
			}
		}
	}
	return nil
}

// gift is a group that this host leads, and the member that is to lead it.
type gift struct {
	consensus.Status
	to consensus.MemberStatus
}

// toGive is what a host gives away that has damaged groups, to hosts that are well. With
// two data hosts everything follows the metadata (R44), so that goes first, and alone:
// what is handed over before would come back.
func toGive(damaged []id.Group, led []consensus.Status, well []id.UUID) []gift {
	led = slices.DeleteFunc(slices.Clone(led), func(s consensus.Status) bool { return s.Role != consensus.RoleMaster })
	if slices.ContainsFunc(led, func(s consensus.Status) bool { return s.Group == id.Mnode }) {
		damaged = []id.Group{id.Mnode}
	}
	var list []gift
	for _, s := range led {
		to := slices.IndexFunc(s.Members, func(m consensus.MemberStatus) bool {
			return m.Role == consensus.RoleSlave && !m.Witness && !m.Learner && slices.Contains(well, m.UUID)
		})
		// Without an arbitrator the library sees to it that the other one has everything.
		safe := s.Mode == consensus.ModeSync || s.Feed == consensus.FeedNone
		if slices.Contains(damaged, s.Group) && safe && to >= 0 {
			list = append(list, gift{s, s.Members[to]})
		}
	}
	return list
}

// well is the directories of the hosts that are there and find nothing wrong with
// their disks.
func (n *Node) well() []id.UUID {
	v := n.host.View()
	var list []id.UUID
	for _, row := range n.host.Overview().Dnodes {
		if d, ok := v.Dnode(row.ID); ok && row.Status == host.DnodeReady && !ails(row) {
			list = append(list, d.UUID)
		}
	}
	return list
}

func ails(d host.DnodeRow) bool {
	return slices.ContainsFunc(d.Findings, alarm.Finding.DiskFails)
}
