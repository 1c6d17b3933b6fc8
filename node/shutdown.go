package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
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

// lastHolder remembers who lacked what this host had committed when it led
// last. If this host stops then, the others wait for it: it must start first.
//
// It goes on knowing after a group has lost its quorum, which is how a pair that
// is stopped one box after the other ends.
type lastHolder struct {
	groups func() []consensus.Status
	mu     struct {
		sync.Mutex
		behind map[id.Group][]id.UUID
	}
}

// sampleEvery is how often to look: far more often than a leader that has lost
// its quorum needs to notice that.
const sampleEvery = 100 * time.Millisecond

// run looks until ctx ends.
func (l *lastHolder) run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, sampleEvery) {
		l.note(l.groups())
	}
	return nil
}

// note takes what this host sees of its groups now.
func (l *lastHolder) note(groups []consensus.Status) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.behind == nil {
		l.mu.behind = map[id.Group][]id.UUID{}
	}
	for i := range groups {
		switch s := &groups[i]; {
		case s.Role == consensus.RoleMaster:
			l.mu.behind[s.Group] = lacking(s)
		case !s.Leader.IsZero(): // it holds all that was acknowledged
			delete(l.mu.behind, s.Group)
		}
	}
}

// lacking is the data replicas that have not confirmed everything committed.
func lacking(s *consensus.Status) (behind []id.UUID) {
	for _, m := range s.Members {
		if !m.Witness && !m.Learner && m.Replica != s.Self && m.Match < s.Commit {
			behind = append(behind, m.UUID)
		}
	}
	return behind
}

// others returns the names of the replicas that lack entries, sorted, and the number of
// groups in which one does.
func (l *lastHolder) others(name func(id.UUID) string) (names []string, groups int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, list := range l.mu.behind {
		if len(list) > 0 {
			groups++
		}
		for _, u := range list {
			names = append(names, name(u))
		}
	}
	slices.Sort(names)
	return slices.Compact(names), groups
}

// say tells an operator, once this host leads nothing any more, that it must
// start first, if that matters.
func (l *lastHolder) say(log *slog.Logger, name func(id.UUID) string) {
	l.note(l.groups())
	names, groups := l.others(name)
	if len(names) == 0 {
		return
	}
	log.Warn("start this host first: it holds rows that others lack, they will wait for it",
		"others", strings.Join(names, ", "), "groups", groups)
}

// nameOf is how operators know a directory.
func (n *Node) nameOf(u id.UUID) string {
	if d, ok := n.host.View().DnodeOf(u); ok {
		return fmt.Sprintf("dnode %d (%s)", d.ID, d.EndPoint)
	}
	return u.Short()
}
