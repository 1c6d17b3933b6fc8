package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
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
			add(alarm.NoFailover, "cluster",
				"no arbitrator is configured and "+even[0]+" has an even number of replicas: losing half of them makes it unavailable",
				"start tarbitrator on a third machine, and run ALTER CLUSTER SET arbitrator 'HOST:6042'")
		}
		return
	}
	o.findArbitratorOutage(add)
	o.findMissingVotes(add)
	o.findWeakArbitrator(add)
	o.findSpare(add)
}

const reenrolAdvice = "keep both data hosts up: it is re-enrolled automatically; if this persists, check its log"

// acceptAdvice returns the remedy for an unknown arbitrator (R57 in docs/internals/quorum.md).
func acceptAdvice(fingerprint id.UUID) string {
	return fmt.Sprintf(`if tarbitrator status on your own machine shows this fingerprint, `+
		`run tnode sql -s "ALTER CLUSTER TRUST ARBITRATOR '%s'", and tarbitrator alerts add URL on that machine, `+
		`which lacks the old alert targets; otherwise another machine has taken the address`, fingerprint)
}

// findArbitratorOutage reports at most one reason why the arbitrator as a whole cannot vote.
func (o Overview) findArbitratorOutage(add addFinding) {
	const object = "arbitrator"
	at := o.View.Arbitrator.EndPoint

	switch arb := o.Arbitrator; {
	case arb == nil:
	case arb.Stale:
		add(alarm.StaleDirectory, object, at+" has a stale data directory: the hosts ignore it",
			"keep both data hosts up: it resets itself, and then votes again; "+
				"if this persists, other clusters have votes there: stop it, move the contents of its data directory aside and start it")
	case arb.Rejection != nil:
		o.findRejection(add)
	case !arb.Unknown.IsZero():
		action := acceptAdvice(arb.Unknown)
		if offline := o.offlineHosts(); len(offline) > 0 {
			action = "bring back " + strings.Join(offline, " and ") +
				", or the arbitrator's original data directory if that was not lost; then, " + action
		}
		add(alarm.ArbitratorNotEnrolled, object,
			at+" is not the enrolled arbitrator, and gets no vote: its fingerprint is "+arb.Unknown.String(), action)
	case arb.Status != DnodeReady && o.View.NeedsArbitrator():
		action := "start tarbitrator there; if it is running, check the network path to its port"
		if arb.Cause == plan.Unresolved {
			action = adviseName(arb.Detail)
		}
		add(alarm.ArbitratorUnreachable, object, at+" is unreachable"+o.effectOfLostVote(), action)
	case o.arbitratorSilent() && o.View.NeedsArbitrator():
		add(alarm.ArbitratorUnreachable, object, at+" is connected but does not respond"+o.effectOfLostVote(),
			"run tarbitrator status there: its disk is full or hung, its machine is frozen, or the network drops large packets (MTU)")
	}
}

// findMissingVotes reports the individual hosts and groups that cannot get the arbitrator's vote.
func (o Overview) findMissingVotes(add addFinding) {
	const object = "arbitrator"
	at := o.View.Arbitrator.EndPoint
	if arb := o.Arbitrator; arb != nil && arb.Status == DnodeReady && o.View.NeedsArbitrator() && !o.arbitratorSilent() {
		for _, d := range o.Dnodes {
			isRefused := d.ID == o.Self && arb.Rejection != nil // findRejection has reported that
			if d.Status == DnodeReady && !d.Learner && !d.ReachesArbitrator && !isRefused {
				add(alarm.ArbitratorUnreachable, fmt.Sprintf("dnode %d", d.ID),
					"it cannot reach the arbitrator at "+at+": it cannot take over if the other data host fails",
					"check that host's log and the network path from it to the arbitrator's port, including its MTU")
			}
		}
	}
	if slices.ContainsFunc(o.Tasks, func(t plan.Task) bool { return t.ArbitratorFull }) {
		add(alarm.ArbitratorRefuses, object,
			at+" has no capacity for more votes: new vgroups get none, and become unavailable if a data host fails",
			"run tarbitrator status there; or start another arbitrator and run ALTER CLUSTER SET arbitrator 'HOST:6042'")
	}
	if groups := o.rejectedGroups(peer.Tainted); groups != "" {
		add(alarm.ArbitratorNotEnrolled, object,
			"its disk or that of a host has lost synced writes of "+groups+", so it cannot vote there", reenrolAdvice)
	}
	if groups := o.rejectedGroups(peer.WrongWitness, peer.UnknownGroup, peer.Retired); groups != "" {
		add(alarm.ArbitratorNotEnrolled, object, "its data directory is not the one that was enrolled for "+groups, reenrolAdvice)
	}
}

// arbitratorSilent reports whether no host can get the arbitrator's vote.
func (o Overview) arbitratorSilent() bool {
	return !slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.ReachesArbitrator })
}

// findWeakArbitrator reports an arbitrator that answers probes late.
func (o Overview) findWeakArbitrator(add addFinding) {
	const object = "arbitrator"
	arb := o.View.Arbitrator
	if o.Arbitrator == nil || !o.View.NeedsArbitrator() {
		return
	}
	for _, d := range o.Dnodes {
		switch link := d.Health.Links[arb.UUID]; {
		case d.Learner, !d.ReachesArbitrator:
		case link.TooFar, link.Stalls && link.SyncTime < peer.SlowWitnessSync:
			add(alarm.ArbitratorSlow, object,
				fmt.Sprintf("its responses take more than a second to reach dnode %d: failover to that host is unreliable", d.ID),
				"check the network between them and the load on the arbitrator's machine, or run tarbitrator on a closer machine")
		case link.SyncTime >= peer.SlowWitnessSync:
			add(alarm.ArbitratorSlow, object,
				fmt.Sprintf("a sync of its disk takes %v or more: a failover, and each write after it, would wait for that disk",
					peer.SlowWitnessSync),
				"check the disk of "+arb.EndPoint+" and other programs that use it; "+
					"replace a worn memory card; tarbitrator status there shows the measured time")
		}
	}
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

// findRejection adds the finding for an arbitrator that rejects this cluster.
func (o Overview) findRejection(add addFinding) {
	description, action, ok := peer.ExplainRejection(o.Arbitrator.Rejection)
	if !ok {
		description = "is reachable, but no data host is connected to it"
		action = "run tarbitrator status there, and check the log of this host for the connection error"
	}
	add(alarm.ArbitratorRefuses, "arbitrator",
		o.View.Arbitrator.EndPoint+" "+description+"; no effect now, but the next failure stops service", action)
}

// effectOfLostVote ends a sentence which says that the arbitrator does not vote.
func (o Overview) effectOfLostVote() string {
	switch {
	case len(o.offlineHosts()) > 0:
		return ", and a data host is offline"
	case slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.reports(alarm.DiskFull, alarm.DiskHung) }):
		return ", and the disk of a data host is full or hangs"
	}
	return ": no effect now, but the next failure stops service"
}
