package plan

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file chooses the members of a group for reconcileMembers: the host of a missing replica, the
// joining members to promote and the voters to remove. A departing voter stays until its replacement has
// caught up, and the leader is never removed. The parameter report is the status from the group's
// leader, and target is the wanted number of data replicas.
//
// A joining member is a Raft learner until it is promoted. A learner host (Dnode.Learner) is
// different: its replicas are never promoted, and sites.go adds them. A member's directory is lost
// if its dnode was dropped or now has another data directory, as after a disk replacement.
// Like all of the planner, this code only reads the View and the Facts: the hosts' reports and the
// results of earlier actions, which the mnode leader keeps in memory.

// caughtUpEntries is the maximum lag, in entries, at which a joining member is promoted (R23 in
// docs/internals/quorum.md).
const caughtUpEntries = 50

// stayingMembers returns the data members that will remain in g, including joining ones.
func (p *planner) stayingMembers(g meta.Group) []meta.Member {
	return slices.DeleteFunc(g.DataMembers(), p.view.MustLeave)
}

// targetReplicas returns the number of data replicas that g should have now. For a vgroup that is its
// database's REPLICA. The mnode group grows to NumOfMnodes, limited by the available hosts, but does
// not shrink if NumOfMnodes is lowered. With two sites, mnodesPerSite decides.
func (p *planner) targetReplicas(g meta.Group) int {
	if g.ID != id.Mnode {
		return p.view.DesiredReplicas(g)
	}
	if g.IsMoving() {
		return len(g.Move.Hosts)
	}
	if n := p.mnodesPerSite(g); n > 0 {
		return 2 * n
	}

	available := len(p.stayingMembers(g))
	for _, d := range p.view.CurrentDnodes() {
		if p.canAddReplica(g, d) || p.needsRebuild(g, d) {
			available++
		}
	}
	voting := slices.DeleteFunc(p.stayingMembers(g), func(m meta.Member) bool { return m.Joining })
	return min(max(p.facts.NumOfMnodes, len(voting)), available)
}

// canAddReplica reports whether d may be given a replica of g now: it has none, or only a lost one,
// and it is ready for voters.
func (p *planner) canAddReplica(g meta.Group, d meta.Dnode) bool {
	taken := slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Dnode == d.ID && !p.view.DirectoryLost(m) })
	return !taken && p.facts.readyForVoters(p.now, d)
}

// eligibleWhenReady reports whether d is not ready now, but could take a replica of g once it is.
func (p *planner) eligibleWhenReady(g meta.Group, d meta.Dnode) bool {
	taken := slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Dnode == d.ID })
	return !taken && d.CanHoldReplicas() && !d.Restoring && !p.facts.readyForVoters(p.now, d)
}

// needsRebuild reports whether d has lost its replica of g and has no replacement member yet.
func (p *planner) needsRebuild(g meta.Group, d meta.Dnode) bool {
	lost := false
	for _, m := range g.Members {
		switch {
		case m.Witness || m.Dnode != d.ID:
		case !p.view.DirectoryLost(m):
			return false
		case !m.Leaving:
			lost = true
		}
	}
	return lost && !d.Dropping && !d.Learner
}

// addMissingReplica adds one member to a group with fewer than target replicas, and reports whether it did. It
// prefers a dnode that has lost its replica; otherwise package balance chooses the host. If a site's last
// replica must leave, its replacement is added in that site, even beyond the target.
func (p *planner) addMissingReplica(g meta.Group, target int) bool {
	requiredSite := p.vacatedSite(g, meta.HostsOf(p.stayingMembers(g)))
	missing := len(p.stayingMembers(g)) < target
	if !missing && requiredSite == "" {
		return false
	}

	var hosts []id.Host
	for _, d := range p.view.CurrentDnodes() {
		rebuild := missing && p.needsRebuild(g, d)
		if !rebuild && requiredSite != "" && d.Labels.Site != requiredSite {
			continue
		}
		if rebuild && !p.canAddReplica(g, d) {
			p.addTask(g, "add replica", "waiting for dnode %d to report", d.ID)
			return false // it has only just joined
		}
		if rebuild {
			hosts = []id.Host{d.ID}
			break
		}
		if p.canAddReplica(g, d) {
			hosts = append(hosts, d.ID)
		}
	}

	if len(hosts) == 0 && requiredSite != "" {
		p.awaitSite(g, requiredSite)
		return false
	}
	if len(hosts) == 0 {
		if offline := slices.IndexFunc(p.view.CurrentDnodes(), func(d meta.Dnode) bool { return p.eligibleWhenReady(g, d) }); offline >= 0 {
			d := p.view.CurrentDnodes()[offline]
			if r, _ := p.facts.FreshReport(p.now, d.ID); r.UnwritableFor > 0 {
				p.addTask(g, "add replica", "dnode %d cannot write to its disk: see SHOW ALARMS and the log of that host", d.ID)
				return false
			}
			p.addTask(g, "add replica", "dnode %d (%s) is offline: the replica of group %d will be added when it is back online",
				d.ID, d.EndPoint, g.ID)
			return false
		}
		p.addTask(g, "add replica", "no other dnode is available for a replica of group %d: bring one back online, or %s",
			g.ID, alarm.AddHost)
		return false
	}

	if p.throttledEvacuation(g, target) && !p.tryStartEvacuation() {
		p.addTask(g, "add replica", evacuationThrottledReason)
		return false
	}

	group := p.facts.balanceGroup(p.view, g)
	group.Hosts = meta.HostsOf(p.stayingMembers(g))
	d, _ := p.view.Dnode(p.layout().Place(group, 1, candidates(hosts))[0])
	p.addAction(Propose{command.AddMember{Group: g.ID, Dnode: d.ID, UUID: d.UUID, As: g.NextReplica}})
	return true
}

// chooseVoters returns the members that should vote in g now. If ready is false, some of them are not
// prepared yet, and chooseVoters has planned the steps that prepare them.
//
// For example, a group has the target 2 and replicas on A and B. Its leader A is being dropped, and C
// is joining. Successive plans return:
//
//	C is still copying data  A, B and the witness: A stays, to keep two data voters
//	C has caught up          not ready: A is asked to transfer leadership to B
//	B leads                  B, C and the witness
//
// The witness is the arbitrator's vote, which an even number of data voters needs.
func (p *planner) chooseVoters(g meta.Group, report GroupReport, leader meta.Dnode, target int) (want []meta.Member, ready bool) {
	keep, leave := p.partitionMembers(g, report, leader, target)

	// Departing members stay until enough replacements have caught up (R23).
	stillNeeded := min(max(target-len(keep), 0), len(leave))
	keep, leave = append(keep, leave[:stillNeeded]...), leave[stillNeeded:]
	if g.IsMoving() && len(leave) > 0 && !p.remainingInSync(g, report, keep) {
		return nil, false
	}

	// A voter leaves only if its site keeps an up-to-date one. Until then, only the witness may change.
	upToDate := slices.DeleteFunc(slices.Clone(keep), func(m meta.Member) bool { return !m.Joining && !inSync(report, m) })
	current := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Joining })
	if site := p.uncoveredSite(g, leave, meta.HostsOf(upToDate)); site != "" {
		p.awaitSite(g, site)
		keep, leave = current, nil
	}
	if len(keep) < target && p.unbalancesSites(current, keep) {
		keep, leave = current, nil // promote the new members in pairs, one from each site (S1)
	}

	isLeader := func(m meta.Member) bool { return m.UUID == leader.UUID }
	if i := slices.IndexFunc(leave, isLeader); i >= 0 { // R21: never remove the leader
		if to, ok := p.successor(keep, report); ok {
			p.addTask(g, "remove replica", "waiting for dnode %d to transfer leadership of group %d", leader.ID, g.ID)
			p.addAction(Transfer{Group: g.ID, Leader: leader.UUID, To: to.Replica})
			return nil, false
		}
		keep = append(keep, leave[i]) // no voter can take over yet
	}

	if len(keep)%2 == 1 || p.view.Arbitrator.EndPoint == "" {
		return keep, len(keep) > 0
	}

	witness, ok := p.ensureWitness(g)
	if _, inRaft := report.member(witness.Replica); ok && inRaft && (report.Refusal == peer.Retired || report.Refusal == peer.Tainted) {
		return keep, true // this ID cannot vote again: remove it, then add a new one (R23)
	}
	return append(keep, witness), ok
}

// partitionMembers divides the data members of g into those that should vote and those that may leave:
//
//	joining, caught up                                         keep
//	joining, still behind or no longer wanted                  neither
//	voter whose dnode is being dropped or has lost its data    leave
//	other voter                                                keep, or leave if beyond the target
//
// If keep is too short, the caller fills it from the front of leave. The voters that must leave are
// therefore sorted with the most useful first: the leader, then reachable members, and lost ones last.
func (p *planner) partitionMembers(g meta.Group, report GroupReport, leader meta.Dnode, target int) (keep, leave []meta.Member) {
	var caughtUp []meta.Member
	for _, m := range g.DataMembers() {
		switch {
		case m.Joining && p.view.MustLeave(m):
		case m.Joining:
			if p.ensureCaughtUp(g, report, leader, m) {
				caughtUp = append(caughtUp, m)
			}
		case p.view.MustLeave(m):
			leave = append(leave, m)
		default:
			keep = append(keep, m)
		}
	}

	slices.SortStableFunc(leave, func(a, b meta.Member) int {
		return cmp.Or(-compareBool(a.UUID == leader.UUID, b.UUID == leader.UUID), -compareBool(p.reachable(a), p.reachable(b)),
			compareBool(p.view.DirectoryLost(a), p.view.DirectoryLost(b)))
	})

	// New members displace current voters, but at least one current voter stays.
	if n := max(target-len(caughtUp), 1); len(keep) > n {
		var others []meta.Member
		keep, others = p.trimVoters(g, keep, caughtUp, n, report, leader)
		leave = append(leave, others...)
	}
	return append(keep, caughtUp...), leave
}

// trimVoters selects n voters of list to keep beside the added ones. It prefers, in this order, move
// targets, reachable members, members in sync, the choice of package balance, and the leader.
func (p *planner) trimVoters(
	g meta.Group, list, added []meta.Member, n int, report GroupReport, leader meta.Dnode,
) (keep, others []meta.Member) {
	leaderFirst := slices.SortedFunc(slices.Values(list), func(a, b meta.Member) int {
		return cmp.Or(-compareBool(a.UUID == leader.UUID, b.UUID == leader.UUID), cmp.Compare(a.Replica, b.Replica))
	})

	ranked := candidates(meta.HostsOf(leaderFirst))
	// Place prefers the lowest rank. A member gets 4 if it is not a move target, plus 2 if it is
	// unreachable, plus 1 if it is not in sync.
	for i, m := range leaderFirst {
		for _, flaw := range []bool{!g.Move.HasTarget(m), !p.reachable(m), !inSync(report, m)} { // most significant first
			ranked[i].Rank = 2*ranked[i].Rank + compareBool(flaw, false)
		}
	}

	// Take the group out of the layout, and place n replicas as if they were new.
	group := p.facts.balanceGroup(p.view, g)
	p.layout().Remove(group)
	group.Hosts = meta.HostsOf(added)
	stay := p.layout().Place(group, n, ranked)

	for _, m := range list {
		if slices.Contains(stay, m.Dnode) {
			keep = append(keep, m)
		} else {
			others = append(others, m)
		}
	}
	return keep, others
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// reachable reports whether the directory of m has sent a fresh report, and is not down.
func (p *planner) reachable(m meta.Member) bool {
	r, ok := p.facts.FreshReport(p.now, m.Dnode)
	d, _ := p.view.Dnode(m.Dnode)
	return ok && r.UUID == m.UUID && !p.facts.down(p.now, d)
}

// inSync reports whether the leader sees m as a responsive voter that is up to date.
func inSync(report GroupReport, m meta.Member) bool {
	s, ok := report.member(m.Replica)
	return ok && !s.Learner && (s.Role == consensus.RoleSlave || s.Role == consensus.RoleMaster)
}

// successor returns a voter that can take over leadership.
func (p *planner) successor(keep []meta.Member, report GroupReport) (meta.Member, bool) {
	canLead := func(m meta.Member) bool { return inSync(report, m) && p.reachable(m) && !p.view.Drained(m.Dnode) }
	if i := slices.IndexFunc(keep, canLead); i >= 0 {
		return keep[i], true
	}
	return meta.Member{}, false
}

// ensureCaughtUp reports whether a joining data replica is ready for promotion. If not, it plans the next
// step.
func (p *planner) ensureCaughtUp(g meta.Group, report GroupReport, leader meta.Dnode, m meta.Member) bool {
	status, inRaft := report.member(m.Replica)
	switch {
	case !p.replicaRunning(g, m):
		p.addTask(g, "add replica", "waiting for dnode %d to create its replica", m.Dnode)
	case !inRaft:
		learner := consensus.Member{Replica: m.Replica, UUID: m.UUID, Learner: true}
		p.addTask(g, "add replica", "waiting for dnode %d to become a learner", m.Dnode)
		p.addAction(Change{Group: g.ID, Leader: leader.UUID, Change: consensus.Change{AddLearner: []consensus.Member{learner}}})
	case status.CopyBytes > 0 && status.Match == 0:
		p.addTask(g, "add replica", "dnode %d has %d%% of %d MB",
			m.Dnode, 100*status.CopyDone/status.CopyBytes, (status.CopyBytes+999_999)/1_000_000)
	case status.Match+caughtUpEntries < report.Last || status.Match == 0:
		p.addTask(g, "add replica", "dnode %d has %d of %d entries", m.Dnode, status.Match, report.Last)
	default:
		return true
	}
	return false
}
