package plan

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file converts the View and the hosts' reports to the input of package balance. The reports are
// in Facts, the mnode master's unreplicated observations. A round is a series of moves that evens out
// the load. The functions modify neither the View nor the Facts.

// balanceInput returns the input to package balance for round r. A moving group appears on its target
// hosts. Some leaders and replicas are pinned, which means that they must not move to even out the load.
//
// A leader is pinned if its group is outside the round's scope, or if a recent request to transfer it
// has had no effect. A replica is pinned in these cases:
//
//   - It is the target of a move and does not exist yet.
//   - Its database is in the trash.
//   - It was added during this round. This makes every round end.
//   - It was added within the cooldown, and the round is automatic.
func (f *Facts) balanceInput(now time.Time, v *meta.View, r meta.BalanceRound) balance.Cluster {
	c := f.balanceCluster(v)
	for i := range c.Groups {
		out := &c.Groups[i]
		g, _ := v.Group(out.ID)
		report, leader, _ := f.leader(now, v, g)
		out.Leader = leader.ID
		out.LeaderPinned = !r.Includes(g) || f.Balance.inCooldown(now, f.Balance.transferRequestedAt(report))
		if g.IsMoving() && !slices.Contains(out.Hosts, out.Leader) {
			out.Leader = out.Hosts[0] // the leader is moving away: assume that this host takes over
		}

		for _, n := range out.Hosts {
			m, exists := g.MemberOnDnode(n)
			added := int(m.Replica) > len(g.Founders) // the initial members have the lowest IDs
			addedInRound := added && !m.Created.Before(r.Since)
			addedRecently := added && f.Balance.inCooldown(now, m.Created)
			if !exists || v.InTrash(g.ID) || addedInRound || r.Automatic() && addedRecently {
				out.Pinned = append(out.Pinned, n)
			}
		}
	}
	return c
}

// remainingMoves returns the remaining moves of round r.
func (f *Facts) remainingMoves(now time.Time, v *meta.View, r meta.BalanceRound) []balance.Move {
	if r.Leaders {
		return balance.PlanLeaders(f.balanceInput(now, v, r))
	}
	return balance.Plan(f.balanceInput(now, v, r))
}

func (f *Facts) layout(v *meta.View) *balance.Layout { return balance.NewLayout(f.balanceCluster(v)) }

// balanceCluster converts the remaining dnodes and their groups to the input of package balance. Sizes
// change slowly, so it uses the last report regardless of its age.
func (f *Facts) balanceCluster(v *meta.View) (c balance.Cluster) {
	twoSites := len(v.Sites()) == 2
	for _, d := range v.Dnodes {
		if d.CanHoldReplicas() {
			c.Hosts = append(c.Hosts, balance.Host{
				ID:         d.ID,
				Site:       d.Labels.Site,
				Rack:       d.Labels.Rack,
				Disk:       f.disk(d.ID),
				Drained:    v.Drained(d.ID),
				LeaderRank: v.LeaderRank(d),
				Unlabeled:  twoSites && d.Labels.Site == "",
			})
		}
	}

	for _, g := range v.Groups {
		if g.State != meta.Dropping {
			c.Groups = append(c.Groups, f.balanceGroup(v, g))
		}
	}
	return c
}

func (f *Facts) disk(n id.Host) balance.Disk {
	r := f.Hosts[n].Report
	return balance.Disk{DiskBytes: r.DiskBytes, FreeBytes: r.FreeBytes}
}

// balanceGroup returns the target hosts and the size of g. It takes the size from the replica that
// has been measured longest, because the figures of a new replica are unreliable.
func (f *Facts) balanceGroup(v *meta.View, g meta.Group) balance.Group {
	best := Usage{Watched: -1}
	for _, m := range g.DataMembers() {
		r := f.Hosts[m.Dnode].Report
		if report, has := r.Group(g.ID); has && !m.Joining && report.Self == m.Replica && report.Watched > best.Watched {
			best = report.Usage
		}
	}

	out := balance.Group{ID: g.ID, Hosts: g.Move.Hosts, Size: balance.Size{Bytes: best.Bytes, WrittenPerSecond: best.WrittenPerSecond}}
	if !g.IsMoving() {
		out.Hosts = meta.HostsOf(slices.DeleteFunc(g.DataMembers(), v.MustLeave))
	}
	return out
}
