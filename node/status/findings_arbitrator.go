package status

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file derives the findings (current problems, each with a remedy) about the arbitrator. Commits
// do not need its vote while all data hosts are up, so without these checks a broken arbitrator would
// go unnoticed until a host fails. The functions only read the Overview, the status of the cluster.
// They pass each finding to add, as its alarm code, affected object, description and remedy.

// findArbitrator checks the arbitrator, or that none is needed.
func (o Overview) findArbitrator(add addFinding) {
	if o.View.Arbitrator.EndPoint == "" {
		even := o.alarmObjects(func(g GroupRow) bool { return len(g.Members) > 0 && len(g.Members)%2 == 0 })
		if len(even) > 0 {
			add(alarm.NoArbitrator, "cluster", "no arbitrator is configured and "+even[0]+" has an even number of replicas: losing half of them makes it unavailable",
				"start tarbitrator on a third machine, run ALTER CLUSTER ARBITRATOR 'HOST:6042', and set arbitrator in the configuration of all hosts")
		}
		return
	}
	o.findArbitratorOutage(add)
	o.findMissingVotes(add)
	o.findSpare(add)
}

const reenrolAdvice = "keep both data hosts up: it is re-enrolled automatically; if this persists, check its log"

// findArbitratorOutage reports at most one reason why the arbitrator as a whole cannot vote.
func (o Overview) findArbitratorOutage(add addFinding) {
	const object = "arbitrator"
	at := o.View.Arbitrator.EndPoint
	switch arb := o.Arbitrator; {
	case arb == nil:
	case arb.Stale:
		add(alarm.StaleDirectory, object, at+" has a stale data directory: the hosts ignore it",
			"keep both data hosts up: it resets and is re-enrolled automatically; if this persists, other clusters have votes there: stop it, move the contents of its data directory aside and start it")
	case arb.Rejection != nil:
		o.findRejection(add)
	case arb.Emptied && o.View.NeedsArbitrator():
		action := reenrolAdvice
		if offline := o.offlineHosts(); len(offline) > 0 {
			action = "bring back " + strings.Join(offline, " and ") + ": the arbitrator is re-enrolled automatically once all data hosts are up; or restore its data directory, if that was not lost"
		}
		add(alarm.WrongArbitrator, object, at+" runs with a different data directory than the enrolled one: it cannot vote", action)
	case arb.Status != DnodeReady && o.View.NeedsArbitrator():
		description := at + " is unreachable: no effect now, but the next failure stops service"
		if len(o.offlineHosts()) > 0 {
			description = at + " is unreachable, and a data host is offline"
		} else if slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.reports(alarm.DiskFull, alarm.DiskHung) }) {
			description = at + " is unreachable, and the disk of a data host is full or hangs"
		}
		action := "start tarbitrator there; if it is running, check the network path to its port"
		if arb.Cause == plan.Unresolved {
			action = adviseName(arb.Detail)
		}
		add(alarm.ArbitratorUnreachable, object, description, action)
	case slices.ContainsFunc(o.allGroups(), o.silentDespiteLink):
		add(alarm.ArbitratorUnreachable, object, at+" is connected but does not respond: no effect now, but the next failure stops service",
			"run tarbitrator status there: its disk is full or hung, or its machine is frozen")
	case o.arbitratorSilent(): // also while the links to a frozen arbitrator time out one by one
		add(alarm.ArbitratorUnreachable, object, at+" has lost its connection to a master: the next failure may stop service",
			"check the network path from each data host to its port, and that its machine is running")
	}
}

// findMissingVotes reports the individual hosts and groups that cannot get the arbitrator's vote.
func (o Overview) findMissingVotes(add addFinding) {
	const object = "arbitrator"
	at := o.View.Arbitrator.EndPoint
	if arb := o.Arbitrator; arb != nil && arb.Status == DnodeReady && o.View.NeedsArbitrator() {
		for _, d := range o.Dnodes {
			if d.Status == DnodeReady && !d.Learner && !d.ReachesArbitrator {
				add(alarm.ArbitratorUnreachable, fmt.Sprintf("dnode %d", d.ID), "it cannot reach the arbitrator at "+at+": it cannot take over if the other data host fails",
					"check that host's log and the network path from it to the arbitrator's port")
			}
		}
	}
	if slices.ContainsFunc(o.Tasks, func(t plan.Task) bool { return t.ArbitratorFull }) {
		add(alarm.ArbitratorFull, object, at+" has no capacity for more votes: new vgroups get none, and become unavailable if a data host fails",
			"run tarbitrator status there; or start another arbitrator and run ALTER CLUSTER ARBITRATOR 'HOST:6042'")
	}
	if groups := o.rejectedGroups(peer.Tainted); groups != "" {
		add(alarm.Tainted, object, "it has lost acknowledged state for "+groups+" and no longer votes there", reenrolAdvice)
	}
	if groups := o.rejectedGroups(peer.WrongWitness, peer.UnknownGroup, peer.Retired); groups != "" {
		add(alarm.WrongArbitrator, object, "its data directory is not the one that was enrolled for "+groups, reenrolAdvice)
	}
}

// arbitratorSilenceLimit is how long a connected arbitrator may fail to respond before it counts as
// unreachable. It is longer than a slow disk write, and longer than the retry interval.
const arbitratorSilenceLimit = 2 * time.Second

// arbitratorSilent reports whether any leader has waited at least arbitratorSilenceLimit for the arbitrator's response.
func (o Overview) arbitratorSilent() bool {
	return slices.ContainsFunc(o.allGroups(), func(g GroupRow) bool { return g.Unanswered >= arbitratorSilenceLimit })
}

// silentDespiteLink is like arbitratorSilent for one group, but is false if its leader has no link
// to the arbitrator. In that case the fault may be in the network.
func (o Overview) silentDespiteLink(g GroupRow) bool {
	cutOffLeader := func(m MemberRow) bool {
		return m.Role == consensus.RoleMaster && slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.ID == m.Dnode && !d.ReachesArbitrator })
	}
	return g.Unanswered >= arbitratorSilenceLimit && !slices.ContainsFunc(g.Members, cutOffLeader)
}

// rejectedGroups returns the names of the groups that the arbitrator rejects for one of the given reasons.
func (o Overview) rejectedGroups(why ...peer.Refusal) string {
	var groups []string
	for _, g := range o.allGroups() {
		if slices.Contains(why, g.Refusal) {
			groups = append(groups, fmt.Sprintf("vgroup %d", g.Group))
		}
	}
	return strings.Join(groups, ", ")
}

// ExplainRejection returns why the arbitrator rejects this cluster, and how to fix that.
func ExplainRejection(why error) (description, action string) {
	switch {
	case errors.Is(why, peer.ErrNeedsKey):
		return "requires an enrolment key, and this host has none",
			"copy the arbitrator's --enrol-key file to each data host, set enrolKey to its path, and restart the hosts one at a time"
	case errors.Is(why, peer.ErrOtherKey):
		return "has a different enrolment key than this host, or none: it may be the wrong arbitrator",
			"use the same key file for enrolKey on this host and --enrol-key on the arbitrator; tarbitrator key generates one"
	case errors.Is(why, peer.ErrOtherSecret):
		return "has a different secret for this cluster ID: another party has enrolled that ID, or the arbitrator missed a change of the secret",
			"while all data hosts are up, stop it, move the contents of its data directory aside and start it with --enrol-key: it is re-enrolled automatically"
	}
	return "is reachable, but no data host is connected to it",
		"run tarbitrator status there, and check the log of this host for the connection error"
}

// findRejection adds the finding for an arbitrator that rejects this cluster.
func (o Overview) findRejection(add addFinding) {
	description, action := ExplainRejection(o.Arbitrator.Rejection)
	add(alarm.ArbitratorRefuses, "arbitrator", o.View.Arbitrator.EndPoint+" "+description+"; no effect now, but the next failure stops service", action)
}
