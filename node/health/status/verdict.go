package status

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file makes the decision of tnode safe: whether a machine can be switched off without making
// a group unavailable (R48 in docs/internals/quorum.md). Package node/host collects a fresh health
// report from every data host, and CheckSafety combines the reports with the cluster metadata. standby.go
// does the same with the results of the background probes. All functions are pure.

// A Verdict is the result of checking whether a Target can be switched off safely.
type Verdict struct {
	// Blocks lists the databases that would keep their masters, but refuse writes because of DEGRADE.
	Blocks   []string
	Site     string  // if set, Dnode and EndPoint are unused
	Dnode    id.Host // zero for the arbitrator
	EndPoint string
	Reasons  []string      // why the machine must stay on, each with a remedy; empty if it is safe
	Stall    time.Duration // the longest pause of writes after a power loss, if it is safe
	Leads    int           // the number of groups that it leads
	Drained  bool

	// Reasons also covers the rules of maintenance. These fields concern only a sudden failure.
	Stops []string // the databases, the metadata or the ways for clients that may become unavailable
	Risk  string   // the first reason for that, other than a database with one replica

	alarm alarm.Code // the most urgent alarm in Reasons
}

// Safe reports whether the target may be switched off.
func (v Verdict) Safe() bool { return len(v.Reasons) == 0 && len(v.Blocks) == 0 }

// BlockedObjects returns Blocks in the form of Stops.
func (v Verdict) BlockedObjects() (list []string) {
	for _, name := range v.Blocks {
		list = append(list, "database "+name)
	}
	return list
}

func appendNew(list []string, s string) []string {
	if slices.Contains(list, s) {
		return list
	}
	return append(list, s)
}

// machines lists the data hosts, and the arbitrator as dnode zero.
func machines(v *meta.View) []meta.Dnode {
	all := v.CurrentDnodes()
	if a := v.Arbitrator; a.EndPoint != "" {
		all = append(all, meta.Dnode{EndPoint: a.EndPoint, UUID: a.UUID})
	}
	return all
}

// FindMachine returns the machine that name identifies. name is a dnode ID, an endpoint, a host
// name with or without its domain, or "arbitrator". It is an error unless exactly one matches.
func FindMachine(v *meta.View, name string) (meta.Dnode, error) {
	var found []meta.Dnode
	var choices []string
	for _, d := range machines(v) {
		key := "arbitrator"
		if d.ID != 0 {
			key = fmt.Sprint(d.ID)
		}
		if name == key {
			return d, nil
		}

		// The first part of an IP address is no short name: "10" must not match 10.0.0.1.
		host, _, _ := net.SplitHostPort(d.EndPoint)
		names := []string{d.EndPoint, host}
		if short, _, _ := strings.Cut(host, "."); net.ParseIP(host) == nil {
			names = append(names, short)
		}
		if slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) }) {
			found = append(found, d)
		}
		choices = append(choices, fmt.Sprintf("%s (%s)", key, d.EndPoint))
	}

	switch list := strings.Join(choices, ", "); len(found) {
	case 0:
		return meta.Dnode{}, fmt.Errorf("this cluster has no machine %q: specify one of %s", name, list)
	case 1:
		return found[0], nil
	default:
		return meta.Dnode{}, fmt.Errorf("%d members run on %s, and would stop together: to stop only one, specify it: %s",
			len(found), name, list)
	}
}

// A Target is what an operator wants to switch off: one machine, or all data hosts of a site.
type Target struct {
	Machine meta.Dnode
	Site    string // if set, Machine is unused

	newGroups []id.Group // left out of Verdict.Risk
}

// FindTarget returns the named site or, if site is empty, the result of FindMachine.
func FindTarget(v *meta.View, machine, site string) (Target, error) {
	if site == "" {
		d, err := FindMachine(v, machine)
		return Target{Machine: d}, err
	}
	site = strings.ToLower(site)
	if !slices.Contains(v.Sites(), site) {
		return Target{}, fmt.Errorf("this cluster has no site %q with a host that can vote: see SHOW PLACEMENT", site)
	}
	return Target{Site: site}, nil
}

// resolve returns the data directory UUIDs of t's machines, and whether t is drained.
func (t Target) resolve(v *meta.View) (directories []id.UUID, drained bool) {
	if t.Site == "" {
		return []id.UUID{t.Machine.UUID}, v.Drained(t.Machine.ID)
	}
	for _, d := range v.CurrentDnodes() {
		if d.Labels.Site == t.Site && !d.UUID.IsZero() {
			directories = append(directories, d.UUID)
		}
	}
	return directories, v.Drain.Site == t.Site
}

// CheckSafety decides whether target can be switched off. That requires all of the following:
//
//   - The mnode leader has confirmed that v is up to date (viewConfirmed).
//   - No other machine is drained for maintenance.
//   - No database is switching to its new vgroups at the end of a split.
//   - According to the reports, each of the target's groups can commit without it.
//   - None of those groups is about to change its voters.
//   - The client port of another host is open.
//   - Another host can take over its service address.
//   - No host has diverged.
//
// leaderSearch is the longest time that a host without a replica of a group needs to find its new
// leader.
func CheckSafety(v *meta.View, viewConfirmed bool, reports core.HealthReports, target Target, leaderSearch time.Duration) Verdict {
	absent, drained := target.resolve(v)
	verdict := Verdict{Site: target.Site, Dnode: target.Machine.ID, EndPoint: target.Machine.EndPoint, Drained: drained}
	addReason := func(reason string) {
		verdict.Reasons = appendNew(verdict.Reasons, reason)
	}

	if !viewConfirmed {
		addReason("this host cannot reach the mnode master: run tnode status, or try another host")
	}
	if v.Drain != (meta.Drain{}) && !verdict.Drained {
		addReason(v.Drain.ConflictMessage())
	}
	for _, db := range v.Databases {
		if db.Split.Phase == meta.Sealed {
			addReason("database " + db.Name + " is switching to its new vgroups: try again in a few seconds")
		}
	}

	for _, g := range v.Groups {
		isMember := slices.ContainsFunc(g.Members, func(m meta.Member) bool {
			return slices.Contains(absent, m.UUID) && !m.Leaving && !m.Learner
		})
		if !isMember || g.State == meta.Dropping || v.InTrash(g.ID) { // no client waits for these, and their data stays on disk
			continue
		}

		if db, _ := v.DatabaseOf(g); db.DegradeAfter != 0 && !keepsTwoCopies(v, g, absent) && !slices.Contains(verdict.Blocks, db.Name) {
			verdict.Blocks = append(verdict.Blocks, db.Name)
		}

		groupResult := withSilentVoter(reports.WithoutAll(absent, g.ID), g, reports, absent)
		if groupResult.Leads {
			verdict.Leads++
		}
		if groupResult.Leads && len(g.DataMembers()) < len(v.CurrentDnodes()) {
			groupResult.Stall += leaderSearch // a host without a replica sees no election, and has to find the new leader
		}

		if groupResult.Obstacle != core.ObstacleNone && g.State == meta.Formed {
			verdict.Stops = appendNew(verdict.Stops, alarmObject(GroupRow{Database: g.Database}))
			if verdict.Risk == "" && wantsFailover(v, g) && !slices.Contains(target.newGroups, g.ID) {
				verdict.Risk = explainObstacle(v, g, reports, groupResult)
			}
		}

		// A planned change replaces any other obstacle, except that of a missing majority.
		if changePlanned(v, g, absent) && groupResult.Obstacle != core.ObstacleMinority {
			groupResult.Obstacle = core.ObstacleChanging
		}
		switch {
		case groupResult.Obstacle == core.ObstacleMinority && target.Site != "" && v.UnevenAcrossSites(g):
			addReason(alarmObject(GroupRow{Database: g.Database}) + " has most of its replicas there: run tnode status for the remedy")
		case groupResult.Obstacle != core.ObstacleNone:
			addReason(explainObstacle(v, g, reports, groupResult))
		}
		verdict.Stall = max(verdict.Stall, groupResult.Stall)
	}

	if reason := portObstacle(v, reports, absent); reason != "" {
		addReason(reason)
		verdict.Stops = append(verdict.Stops, "access for clients")
		verdict.Risk = cmp.Or(verdict.Risk, reason)
	}
	if reason := addressObstacle(v, reports, absent); reason != "" {
		addReason(reason)
		verdict.Stops = append(verdict.Stops, "the service address")
		verdict.Risk = cmp.Or(verdict.Risk, reason)
	}

	for _, d := range v.CurrentDnodes() {
		if !reports[d.UUID].Diverged.IsZero() { // any other advice would be wrong
			verdict.Reasons = []string{
				"the hosts have diverged, and each may have rows that the other lacks: resolve the alarm DIVERGED first",
			}
		}
	}
	if len(verdict.Reasons) > 0 {
		verdict.Stall = 0
	}
	return verdict
}

// withSilentVoter blames a remaining voter that has not responded, if there is one, in place of a host that is behind.
// Every follower counts as behind while the arbitrator stands in for the silent one, so waiting would not help.
func withSilentVoter(result core.Verdict, g meta.Group, reports core.HealthReports, absent []id.UUID) core.Verdict {
	if result.Obstacle != core.ObstacleBehind && result.Obstacle != core.ObstacleStopped {
		return result
	}
	for _, m := range g.DataMembers() {
		_, responded := reports[m.UUID]
		if !responded && !m.Joining && !slices.Contains(absent, m.UUID) {
			result.Obstacle, result.Host = core.ObstacleSilent, m.UUID
			break
		}
	}
	return result
}

// silentSite returns the name and the hosts of the site of host, if the cluster has another site and no voter
// of this one has responded. Otherwise it returns "".
func silentSite(v *meta.View, reports core.HealthReports, host id.UUID) string {
	silent, _ := v.DnodeOf(host)
	site := silent.Labels.Site
	if site == "" || len(v.Sites()) < 2 {
		return ""
	}

	var names []string
	for _, d := range v.CurrentDnodes() {
		if d.Labels.Site != site || d.Learner {
			continue
		}
		if _, responded := reports[d.UUID]; responded {
			return ""
		}
		names = append(names, meta.MachineName(d.ID))
	}
	return "site " + site + " (" + strings.Join(names, ", ") + ")"
}

// WithAlarms returns v with a further reason for each raised alarm that forbids switching off its target.
// The other reasons stay, because the remedy of such an alarm may require stopping the machine.
func (v Verdict) WithAlarms(view *meta.View, alarms []alarm.Alarm) Verdict {
	for _, a := range alarms {
		if v.forbiddenBy(view, a.Finding) {
			v.Reasons = append(slices.Clip(v.Reasons), a.Description+": "+seeAlarm(a)+"; stop the machine only for that remedy")
			v.Stall = 0
			v.alarm = cmp.Or(v.alarm, a.Code)
		}
	}
	return v
}

func (v Verdict) forbiddenBy(view *meta.View, f alarm.Finding) bool {
	switch {
	case alarm.NeedsAllHosts.In(f):
		return v.Site != "" || v.Dnode != 0
	case !alarm.RisksRestart.In(f):
		return false
	case v.Site == "":
		return f.Object == ObjectName(v.Dnode)
	}
	return slices.ContainsFunc(view.Dnodes, func(d meta.Dnode) bool { return d.Labels.Site == v.Site && f.Object == ObjectName(d.ID) })
}

// wantsFailover reports whether g belongs to a database with several replicas, or is the metadata of one.
func wantsFailover(v *meta.View, g meta.Group) bool {
	return slices.ContainsFunc(v.Databases, func(db meta.Database) bool {
		served := g.ID == id.Mnode || g.Database == db.Name
		return served && db.Options.Replica > 1
	})
}

// portObstacle returns why clients of the absent hosts could reach none of the remaining ones, or "".
// Clients do not fail over to a learner.
func portObstacle(v *meta.View, reports core.HealthReports, absent []id.UUID) (reason string) {
	voters := slices.DeleteFunc(slices.Clone(v.CurrentDnodes()), func(d meta.Dnode) bool { return d.Learner })
	if !slices.ContainsFunc(voters, func(d meta.Dnode) bool { return slices.Contains(absent, d.UUID) }) {
		return ""
	}
	for _, d := range voters {
		if _, reported := reports[d.UUID]; !reported || slices.Contains(absent, d.UUID) {
			continue
		}
		address := closedPort(reports, d.UUID)
		if address == "" {
			return ""
		}
		reason = fmt.Sprintf("the client port %s of dnode %d is unreachable: "+
			"open it in the firewall, for the clients and for the other data hosts", address, d.ID)
	}
	return reason
}

// closedPort returns the client port of a host if all other hosts report it as closed, or "".
func closedPort(reports core.HealthReports, host id.UUID) (address string) {
	for u, r := range reports {
		if u == host {
			continue
		}
		address = r.ClosedPorts[host]
		if address == "" {
			return ""
		}
	}
	return address
}

// addressObstacle returns why no remaining host could take a service address from the absent ones, or "".
func addressObstacle(v *meta.View, reports core.HealthReports, absent []id.UUID) string {
	for _, u := range absent {
		address := reports[u].ServiceAddress
		if address == "" || reports[u].AddressProblem != "" {
			continue
		}
		problem := "set the same serviceAddress and httpPort on another host, and make sure that it runs"
		if len(absent) > 1 { // a site may have an address of its own
			problem = ""
		}
		for _, d := range v.CurrentDnodes() {
			r := reports[d.UUID]
			if r.ServiceAddress != address || slices.Contains(absent, d.UUID) {
				continue
			}
			cause := cmp.Or(r.AddressProblem, r.LeaseProblem)
			if cause == "" {
				problem = ""
				break
			}
			problem = fmt.Sprintf("repair dnode %d first (%s)", d.ID, cause)
		}
		if problem != "" {
			return "no other host can take the service address " + address + ": " + problem
		}
	}
	return ""
}

// changePlanned reports whether the metadata plans a change of g's voters. A health check covers
// only the current voters, and the change may be proposed just after the absent machines are
// switched off.
func changePlanned(v *meta.View, g meta.Group, absent []id.UUID) bool {
	memberJoins := g.IsMoving() || slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Joining && !m.Learner })
	voters := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Joining })
	db, known := v.DatabaseOf(g)
	otherWillLeave := slices.ContainsFunc(g.Members, func(m meta.Member) bool {
		d, _ := v.Dnode(m.Dnode)
		onReplacedArbitrator := m.Witness && m.UUID != v.Arbitrator.UUID
		losesVote := (d.Dropping || d.Learner) && !m.Learner
		mustLeave := losesVote || onReplacedArbitrator
		return !slices.Contains(absent, m.UUID) && mustLeave && !m.Leaving // its removal has yet to begin
	})
	tooManyVoters := known && len(voters) > db.Options.Replica // as after REPLICA was lowered
	return g.State == meta.Creating || memberJoins || otherWillLeave || tooManyVoters
}

// explainObstacle returns a description of an obstacle, with a remedy.
func explainObstacle(v *meta.View, g meta.Group, reports core.HealthReports, result core.Verdict) string {
	name := func(u id.UUID) string {
		if m, isDataHost := g.MemberByUUID(u); isDataHost {
			return meta.MachineName(m.Dnode)
		}
		return meta.MachineName(0)
	}

	object, addReplica := "the metadata", "run ALTER CLUSTER SET numOfMnodes 3"
	if g.ID != id.Mnode {
		object, addReplica = "database "+g.Database, "run ALTER DATABASE "+g.Database+" REPLICA 2"
	}
	if db, _ := v.DatabaseOf(g); db.Options.Replica > 1 { // as after it was created while a host was offline
		addReplica = "wait for its second replica, which needs another host online; run SHOW TRANSACTIONS for details"
	}
	if len(v.EligibleHosts()) < 2 {
		addReplica = alarm.AddHost
	}

	switch result.Obstacle {
	case core.ObstacleChanging:
		return cmp.Or(v.SplitMessage(g), object+" is changing its members or its master: wait; run SHOW TRANSACTIONS for details")
	case core.ObstacleOnlyVoter:
		return fmt.Sprintf("%s has its only replica there, and is unavailable until the machine is back: to avoid that, %s",
			object, addReplica)
	case core.ObstacleMinority:
		if v.Arbitrator.EndPoint != "" {
			return object + " has no majority without it, because the arbitrator does not vote there yet: " +
				"run SHOW TRANSACTIONS for the reason"
		}
		return object + " has no majority without it: start tarbitrator on a third machine and run ALTER CLUSTER SET arbitrator 'HOST:6042'"
	case core.ObstacleSilent:
		return cmp.Or(silentSite(v, reports, result.Host), name(result.Host)) +
			" is unreachable: bring it back first; if it runs, check the network to it, including the MTU"
	case core.ObstacleUnfit:
		return fmt.Sprintf("%s %s: run tnode status there", name(result.Host), reports[result.Host].Unfit)
	case core.ObstacleStopped:
		return fmt.Sprintf("a replica of %s is not running on %s: run tnode status there", object, name(result.Host))
	case core.ObstacleBehind:
		return fmt.Sprintf("%s is not in sync on %s yet: wait until it has caught up; "+
			"if this recurs, check that host for pauses, a slow disk or a slow network", object, name(result.Host))
	case core.ObstacleSlow:
		return fmt.Sprintf("%s gets responses from %s too slowly for electionTimeout: try again; "+
			"if this persists, check their disks and the network, or raise electionTimeout",
			name(result.Host), name(result.Peer))
	case core.ObstacleUnreachable:
		return fmt.Sprintf("%s gets no response from %s: "+
			"check that it is running, and check its disk and the network between them, including the MTU",
			name(result.Host), name(result.Peer))
	}
	return cmp.Or(v.SplitMessage(g), object+" is waiting for a new master: if this persists, run tnode status")
}

// keepsTwoCopies reports whether g has voters in two sites without the absent machines, or on two
// hosts if the cluster has no sites.
func keepsTwoCopies(v *meta.View, g meta.Group, absent []id.UUID) bool {
	left := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Joining || slices.Contains(absent, m.UUID) })
	if len(v.Sites()) < 2 {
		return len(left) > 1
	}
	return slices.ContainsFunc(left, func(m meta.Member) bool { return v.SiteOf(m.Dnode) != v.SiteOf(left[0].Dnode) })
}
