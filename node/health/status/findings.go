package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file derives findings from an Overview. A finding is a problem that exists now, with its
// remedy; package internal/alarm turns the findings that persist into alarms. Each find method
// checks one area and only reads the Overview. docs/reference/alarms.md explains the codes, and R36
// is a rule of docs/internals/quorum.md.

// maxClockSkew is the clock skew between hosts that raises an alarm. Ordering and elections do not
// need synchronized clocks (HLC), but rows that are stored with NOW do.
const maxClockSkew = 5 * time.Second

// Findings returns the cluster's problems as seen from this host (R36), each with a remedy. It is
// a pure function of the Overview.
func (o Overview) Findings() []alarm.Finding {
	if o.Successor != "" { // any other remedy would revive the cluster that was replaced
		return []alarm.Finding{{
			Code: alarm.TwoClusters, Object: o.Successor,
			Description: "the cluster of this host was rebuilt from a backup, and now runs there: this host refuses all clients",
			Action: "this host may have rows that are newer than the backup; " +
				"to save them and reuse it, see tnode help repair/restore#an-old-host-returns",
		}}
	}

	var out []alarm.Finding
	add := func(code alarm.Code, object, description, action string) {
		out = append(out, alarm.Finding{Code: code, Object: object, Description: description, Action: action})
	}
	o.findHosts(add)
	o.findRemoved(add)
	o.findArbitrator(add)
	o.findForeignHosts(add)
	settled := o.withoutNewGroups()
	settled.findLeaderless(add)
	settled.findReplicas(add)
	o.findSingleReplicas(add)
	o.findBlocked(add)
	o.findUnsafeSites(add)
	o.findMastersOutside(add)
	o.findParkedJobs(add)
	o.findArrivals(add)
	if o.Rebuilding {
		add(alarm.WritesBlocked, "cluster", "it is being rebuilt from a backup, and refuses all clients",
			"wait for tnode init --from; if it was interrupted, repeat it")
	}
	for _, u := range o.View.Users {
		if u.Default {
			add(alarm.DefaultPassword, "user "+u.Name, u.Name+" still has the default password",
				"run tnode password -u "+u.Name+" on a data host")
		}
	}
	for _, d := range o.Dnodes {
		out = append(out, d.Findings...)
	}
	o.findNoFailover(out, add)
	o.findCertificates(add) // afterwards, because it does not explain a NO_FAILOVER
	settled.noteMissingCopy(out)
	settled.markCutLink(out)
	adviseDiverged(out)
	o.addTitles(out)
	return out
}

// noteMissingCopy adds the consequence of ASYNC to its causes, because people see only those.
func (o Overview) noteMissingCopy(found []alarm.Finding) {
	if !slices.ContainsFunc(found, func(f alarm.Finding) bool { return f.Code == alarm.Async }) {
		return
	}
	note := "; new rows have fewer copies than configured"
	hasOneCopy := func(g GroupRow) bool {
		halfOfPair := g.Mode == consensus.ModeAsync && len(g.Members) == 2
		return halfOfPair || g.OneCopyAge >= maxOneCopyAge
	}
	if slices.ContainsFunc(o.allGroups(), hasOneCopy) {
		note = "; new rows have only one copy"
	}
	for i, f := range found {
		if f.Explains(alarm.Async) {
			found[i].Description += note
		}
	}
}

// adviseDiverged replaces the remedies that suggest waiting for a host or replacing it, if one has diverged.
func adviseDiverged(found []alarm.Finding) {
	if !slices.ContainsFunc(found, func(f alarm.Finding) bool { return f.Code == alarm.Diverged }) {
		return
	}
	secondary := []alarm.Code{
		alarm.NoMaster, alarm.CutOff, alarm.Faulty, alarm.HostOffline, alarm.HostDown, alarm.Async, alarm.ArbitratorNotEnrolled,
	}
	for i, f := range found {
		staleArbitrator := f.Code == alarm.StaleDirectory && f.Object == "arbitrator"
		if staleArbitrator || slices.Contains(secondary, f.Code) {
			found[i].Action = "resolve the alarm DIVERGED first"
		}
	}
}

// addFinding is a callback that collects one finding.
type addFinding func(code alarm.Code, object, description, action string)

// withAction returns a callback that replaces the remedy of each finding.
func (add addFinding) withAction(action string) addFinding {
	return func(code alarm.Code, object, description, _ string) { add(code, object, description, action) }
}

// findParkedJobs reports the jobs that wait for an operator or for a retry.
func (o Overview) findParkedJobs(add addFinding) {
	for _, j := range o.View.ParkedJobs() {
		what := fmt.Sprintf("the job %q", j.Work.Kind)
		if j.Work.Database != "" {
			what += " of database " + j.Work.Database
		}
		if j.Work.Pipe != "" {
			what += " of pipe " + j.Work.Pipe
		}
		action := "see SHOW TRANSACTIONS; remove the cause and run RESUME TRANSACTION %d, or discard the job with KILL TRANSACTION %[1]d"
		if j.Work.Kind.Retries() {
			action = "look for the cause of the crash. The job resumes automatically, or at once with RESUME TRANSACTION %d; " +
				"KILL TRANSACTION %[1]d stops it"
		}
		add(alarm.JobParked, fmt.Sprint("transaction ", j.ID), what+" is parked: "+j.Parked, fmt.Sprintf(action, j.ID))
	}
}

// findHosts checks each data host.
func (o Overview) findHosts(add addFinding) {
	for _, d := range o.Dnodes {
		object, here := fmt.Sprintf("dnode %d", d.ID), d.ID == o.Self
		add := add
		if d.Abandoned {
			add = add.withAction(adviseAbandoned(d))
		}
		switch {
		case d.Stale:
			add(alarm.StaleDirectory, object, d.EndPoint+" has a stale data directory, so it does not serve or vote: "+alarm.StaleCauses,
				o.adviseSuccession(d))
		case d.Cause == plan.SettingsDiffer:
			add(alarm.SettingsDiffer, object, "its settings differ from the master's, so it does not serve clients",
				alarm.AlignSettings+": "+d.Detail)
		case d.Learner && d.Status == DnodeOffline && !here:
			add(alarm.SpareUnavailable, object, fmt.Sprintf("the learner %s is offline: %s", d.EndPoint, d.Reason), o.adviseOffline(d))
		case o.isBehindCutLink(d):
			add(alarm.HostOffline, object, o.describeCutLink(d), adviseCutLink)
		case d.Status == DnodeOffline && !here:
			add(alarm.HostOffline, object, fmt.Sprintf("%s is offline: %s", d.EndPoint, d.Reason), o.adviseOffline(d))
		case d.reports(alarm.ClockSkew): // its own finding has the better remedy
		case max(d.ClockOffset, -d.ClockOffset) > maxClockSkew:
			direction := "behind"
			if d.ClockOffset > 0 {
				direction = "ahead of"
			}
			add(alarm.ClockSkew, object, fmt.Sprintf("its clock is more than %v %s that of dnode %d", maxClockSkew, direction, o.Self),
				"check time synchronization (NTP) on both hosts: NOW returns a different time on each")
		}
		if o.isBehindCutLink(d) {
			add = add.withAction(adviseCutLink) // also for HOST_DOWN
		}
		if o.isMissed(d) {
			add(alarm.HostDown, object, d.EndPoint+" has been offline for longer than a reboot takes: its replicas lack the new rows",
				fmt.Sprintf("check its power, its disk and its log, and see its other alarm; "+
					"if it is off on purpose, run ALTER DNODE %d DRAIN", d.ID))
		}
	}
}

// adviseSuccession returns the action for a host with a stale directory.
func (o Overview) adviseSuccession(d DnodeRow) string {
	switch s := d.Succession; {
	case s.After > 0:
		return fmt.Sprintf("nothing: no row is lost, and %s after its start (replaceStaleAfter) "+
			"the host sets its files aside and copies all rows again. Only if it is a clone, or you have restored it on purpose, "+
			"stop tnode there before then: see tnode help reference/rare-failures#a-reverted-vm", printable.Duration(s.After))
	case s.Obstacle != "":
		return "it does not replace itself, because " + s.Obstacle + "; " + o.adviseStale(d.ID)
	}
	return o.adviseStale(d.ID)
}

// adviseStale returns the remedy for a stale directory that needs a person. No machine can tell a power cut from
// a snapshot of a running host, so the remedy covers both.
func (o Overview) adviseStale(dnode id.Host) string {
	if !o.othersHaveAllRows(dnode) {
		return keepDirectory + ", and start all other machines. If this advice remains, and no newer copy of that directory exists, " +
			"save its rows with tnode salvage before any tnode recover: " + alarm.SeeSalvage
	}
	return "every database is served without it. " +
		"If it was restored from a copy and the original still exists, stop it and put the original back. " +
		"Otherwise stop tnode there, save its rows with tnode salvage, move the contents of its dataDir aside, and " +
		alarm.ReplaceHost + ". After a power cut, first turn off the write cache of its disk or use a new disk"
}

// resolveStaleFirst takes the place of the advice to bring back a host whose directory is stale.
const resolveStaleFirst = "resolve the alarm STALE_DIRECTORY first"

// keepDirectory takes the place of the advice to replace a host, unless othersHaveAllRows.
const keepDirectory = "keep its data directory, which may have the only copy of some rows"

// othersHaveAllRows reports whether another host leads each group, or is in sync with it, and no other disk is damaged.
func (o Overview) othersHaveAllRows(dnode id.Host) bool {
	for _, g := range o.allGroups() {
		hasAllRows := func(m MemberRow) bool {
			inSync := m.Role == consensus.RoleSlave && g.Mode == consensus.ModeSync
			return m.Dnode != dnode && (m.Role == consensus.RoleMaster || inSync)
		}
		if g.Status == meta.Formed && !slices.ContainsFunc(g.Members, hasAllRows) {
			return false
		}
	}
	return !slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool {
		return d.ID != dnode && d.reports(alarm.DiskDamaged, alarm.RowsUnreadable)
	})
}

// isMissed reports whether d has replicas and is gone, and no operator has taken it out of service.
func (o Overview) isMissed(d DnodeRow) bool {
	gone := d.Status == DnodeOffline && d.Cause != plan.SettingsDiffer
	if !gone || d.Stale || d.Abandoned || o.View.Drained(d.ID) {
		return false
	}
	return slices.ContainsFunc(o.allGroups(), func(g GroupRow) bool { return g.hasMember(d.ID) })
}

// findForeignHosts looks for hosts that should be in this cluster and are in another.
func (o Overview) findForeignHosts(add addFinding) {
	for _, s := range o.ForeignHosts {
		description := fmt.Sprintf("firstEp or secondEp is %s, which is in another cluster (%d)", s.EndPoint, s.Cluster)
		add(alarm.TwoClusters, s.EndPoint, description+": clients that use both hosts write to two different clusters",
			"keep the cluster with the rows that you want (SHOW DATABASES on both), and back up what you need from the other; "+
				"as for the other cluster's host, "+alarm.RejoinHost)
	}
	if len(o.Claims) == 0 {
		return
	}
	var sources []string
	for _, a := range o.Claims {
		sources = append(sources, a.String())
	}
	add(alarm.UnverifiedClaim, fmt.Sprintf("dnode %d", o.Self),
		"a caller at "+strings.Join(sources, ", ")+
			" claims to be in another cluster and to have this host as firstEp or secondEp; "+
			"this is not verified",
		"if that machine is yours, run tnode status there and check for TWO_CLUSTERS; otherwise block it from serverPort")
}

// findLeaderless checks for groups without a leader.
func (o Overview) findLeaderless(add addFinding) {
	objects := o.alarmObjects(GroupRow.lacksLeader)
	if len(objects) == 0 || slices.ContainsFunc(o.Dnodes, o.servesBehindCutLink) {
		return
	}
	if slices.ContainsFunc(o.ForeignHosts, o.replacesDnode) { // after tnode recover, both clusters would serve
		add = add.withAction("resolve the alarm TWO_CLUSTERS first")
	}

	offline := append(o.neededDroppingHosts(), o.offlineMachines()...)
	action := "two of three are enough if one has the newest rows: bring back " + strings.Join(offline, " or ")
	largeCluster := len(o.View.Sites()) > 1 && len(o.View.EligibleHosts()) > 2
	if len(offline) == 1 || largeCluster {
		action = "bring back " + strings.Join(offline, " and ")
	}
	action += ". If only the network has failed, another host may still be serving: run tnode status there"
	recovery, wait := o.adviseRecovery(), o.explainPeerWait()
	if slices.ContainsFunc(o.allGroups(), o.awaitsStaleHost) { // waiting does not help, and tnode recover may abandon the better copy
		action, recovery = resolveStaleFirst, ""
	}
	switch {
	case o.isCutOff():
		add(alarm.CutOff, fmt.Sprintf("dnode %d", o.Self),
			"this host cannot reach any other host or the arbitrator: they are down, or this host is cut off from the network",
			"check the network of this machine, then "+strings.Join(offline, " and ")+adviseStaleRead+recovery)
		return
	case wait != "": // the host will probably serve afterwards, so it is too early for tnode recover
		action, recovery = wait, ""
	case len(offline) == 0 && recovery != "":
		action = "a replica that may have had the newest writes has stopped or was replaced; " +
			"if so, no election can succeed without its data"
	case len(offline) == 0 && slices.ContainsFunc(o.allGroups(), GroupRow.isStopped):
		action = "every replica has stopped, so there is no election: see the alarm FAULTY. If the logs are lost, " +
			"tnode recover or tnode salvage can save the rows: see tnode help reference/rare-failures#the-wal-is-damaged"
	case len(offline) == 0:
		action = "wait for an election; if none happens, check the network between the hosts and to the arbitrator"
	}
	if len(offline) > 0 {
		action += adviseStaleRead
	}
	if !slices.ContainsFunc(o.allGroups(), func(g GroupRow) bool { return !g.lacksLeader() }) {
		objects = []string{"cluster"}
	}
	for _, object := range objects {
		add(alarm.NoMaster, object, "no master: statements wait and then fail without storing anything", action+recovery)
	}
}

// awaitsStaleHost reports whether g has no leader, and a replica in a stale directory.
func (o Overview) awaitsStaleHost(g GroupRow) bool {
	return g.lacksLeader() && slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.Stale && g.hasMember(d.ID) })
}

// replacesDnode reports whether a host of another cluster responds at the endpoint of a dnode.
func (o Overview) replacesDnode(h ForeignHost) bool {
	return slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.EndPoint == h.EndPoint })
}

// neededDroppingHosts returns the names of the offline hosts that are being dropped and have a replica
// of a group without a leader.
func (o Overview) neededDroppingHosts() (names []string) {
	for _, d := range o.Dnodes {
		misses := func(g GroupRow) bool {
			return !g.hasLeader() && slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == d.ID })
		}
		if d.Status == DnodeDropping && d.Reason != "" && slices.ContainsFunc(o.allGroups(), misses) {
			names = append(names, fmt.Sprintf("dnode %d (%s) with its data directory, although it is being dropped", d.ID, d.EndPoint))
		}
	}
	return names
}

// isCutOff reports whether there are other hosts, and neither they nor the arbitrator are reachable.
func (o Overview) isCutOff() bool {
	others := false
	for _, d := range o.Dnodes {
		if d.ID == o.Self {
			continue
		}
		if d.Status == DnodeReady || d.Cause == plan.Diverged {
			return false
		}
		others = true
	}
	if o.Arbitrator != nil {
		return o.Arbitrator.Status != DnodeReady && o.Arbitrator.Unknown.IsZero() && o.Arbitrator.Rejection == nil && others
	}
	return others
}

// offlineMachines returns the names of the offline hosts, and of the arbitrator if it is not ready.
// It omits learners and abandoned hosts, whose return helps no group.
func (o Overview) offlineMachines() []string {
	var names []string
	for _, d := range o.Dnodes {
		if d.Status == DnodeOffline && !d.Learner && !d.Abandoned {
			names = append(names, o.title(d.ID))
		}
	}
	if a := o.Arbitrator; a != nil && a.Status != DnodeReady {
		names = append(names, arbitratorName(a.EndPoint, !a.Unknown.IsZero()))
	}
	return names
}

// findReplicas checks for faulty replicas and for databases that are not fully replicated.
func (o Overview) findReplicas(add addFinding) {
	modes, lacks := map[string]consensus.Mode{}, map[string]bool{}
	oneCopy := map[string]bool{}
	var objects []string
	for _, g := range o.allGroups() {
		for _, m := range slices.Concat(g.Members, g.Learners) {
			if m.Fault != "" {
				add(alarm.Faulty, replicaObject(g, m), "this replica is stopped: "+m.Fault, o.adviseFaulty(g, m))
			}
		}

		// A database gets one alarm, however many vgroups it has.
		object := alarmObject(g)
		mode := g.modeForReplicaCount() // findUnsafeSites reports uneven groups
		if mode == consensus.ModeUnknown || g.Blocked {
			continue // no write is acknowledged
		}
		if was, ok := modes[object]; !ok {
			objects = append(objects, object)
			modes[object] = mode
		} else {
			modes[object] = min(was, mode) // the less safe one
		}
		lacks[object] = lacks[object] || g.Missing > g.Joining
		oneCopy[object] = oneCopy[object] || g.OneCopyAge >= maxOneCopyAge
	}

	cause, action := o.explainAsync()
	addLacking := add
	if i := slices.IndexFunc(o.Dnodes, func(d DnodeRow) bool { return d.Abandoned && !d.Learner }); i >= 0 {
		addLacking = add.withAction(adviseAbandoned(o.Dnodes[i]))
	}

	for _, object := range objects {
		switch mode := modes[object]; {
		case mode == consensus.ModeAsync && lacks[object]:
			addLacking(alarm.Async, object, "it has fewer replicas than configured: acknowledged writes are stored on fewer disks",
				"run SHOW TRANSACTIONS to see what it is waiting for; bring back an offline host, or "+alarm.AddHost)
		case mode == consensus.ModeAsync:
			add(alarm.Async, object, "new writes are not stored on every replica: "+cause, action)
		case oneCopy[object]:
			add(alarm.Async, object, "acknowledged writes have only one copy: a replica responds, but has not stored them",
				o.adviseOneCopy())
		case mode == consensus.ModeSyncRecover:
			add(alarm.SyncRecover, object,
				"a replica is back after being offline or unresponsive: acknowledged writes may not be on every replica yet",
				"wait, and keep the other host up until the replica has caught up")
		}
	}
}

// maxOneCopyAge is how long an acknowledged write may lack its second copy without a finding.
const maxOneCopyAge = 2 * time.Second

// adviseOneCopy returns the remedy for a replica that lags.
func (o Overview) adviseOneCopy() string {
	return "keep the master up, and wait if tnode status shows that the replica is catching up; if it is not, " +
		cmp.Or(o.adviseLink(), "check its disk and the network between the hosts, or write less")
}

// adviseFaulty returns the remedy for a stopped replica.
func (o Overview) adviseFaulty(g GroupRow, m MemberRow) string {
	const (
		leave = "leave its directory as it is, and keep the other hosts up"
		help  = "see tnode help reference/alarms#faulty"
	)
	switch {
	case m.FailedEntry != 0 && !g.hasLeader():
		return fmt.Sprintf("the cause is a log entry, not the disk: "+
			"if every replica stops at it, run tnode skip-entry --vgroup %d --entry %d on their hosts and restart them; "+
			"see tnode help reference/rare-failures#skip-a-log-entry",
			g.Group, m.FailedEntry)
	case m.ReplacedRecently && o.othersHaveAllRows(m.Dnode):
		return leave + ": it is copied from the master by itself, one day after its last copy. " +
			"A second damage suggests a failing disk; " + help
	case m.Irreplaceable, m.ReplacedRecently, g.lacksLeader():
		return leave + "; " + help
	}
	return leave + ": the replica restarts or is copied from the master by itself; if this alarm lasts a minute, " + help
}

// findSingleReplicas reports the databases that have one replica by default
// although the cluster has hosts for more.
func (o Overview) findSingleReplicas(add addFinding) {
	if len(o.View.EligibleHosts()) < 2 {
		return
	}
	for _, db := range o.View.Databases {
		if db.Options.ImplicitReplica {
			add(alarm.SingleReplica, "database "+db.Name, "it was created without REPLICA and has one replica: losing a host loses rows",
				"run ALTER DATABASE name REPLICA 2, and remove any line replica 1 from the configuration of all hosts; "+
					"if one replica is intended, run ALTER DATABASE name REPLICA 1")
		}
	}
}

// offlineHosts returns the names of the offline data hosts.
func (o Overview) offlineHosts() []string {
	o.Arbitrator, o.Arbitrators = nil, nil
	return o.offlineMachines()
}

// allGroups returns all groups, starting with the metadata group.
func (o Overview) allGroups() []GroupRow {
	if o.Metadata.Group == 0 {
		return o.Groups
	}
	return append([]GroupRow{o.Metadata}, o.Groups...)
}

// alarmObjects names the databases, and the metadata, that have a matching group. Each is named
// once, in the order of the groups.
func (o Overview) alarmObjects(match func(GroupRow) bool) (names []string) {
	named := map[string]bool{}
	for _, g := range o.allGroups() {
		if name := alarmObject(g); !named[name] && match(g) {
			named[name] = true
			names = append(names, name)
		}
	}
	return names
}

// alarmObject returns the alarm object for g: its database, or the metadata.
func alarmObject(g GroupRow) string {
	if g.Database == "" {
		return "metadata"
	}
	return "database " + g.Database
}

// replicaObject returns the alarm object for one replica.
func replicaObject(g GroupRow, m MemberRow) string {
	return fmt.Sprintf("vgroup %d on dnode %d", g.Group, m.Dnode)
}

// hasLeader reports whether the group has a leader.
func (g GroupRow) hasLeader() bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Role == consensus.RoleMaster })
}

// lacksLeader reports whether the group has been formed, and has no leader.
func (g GroupRow) lacksLeader() bool { return g.Status == meta.Formed && !g.hasLeader() }

// isStopped reports whether the group has data replicas, and all of them have stopped with a fault.
func (g GroupRow) isStopped() bool {
	return len(g.Members) > 0 && !slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Fault == "" })
}

// adviseOffline returns the remedy for an offline dnode.
func (o Overview) adviseOffline(d DnodeRow) string {
	record, _ := o.View.Dnode(d.ID)
	joined := !record.UUID.IsZero()
	mistyped := fmt.Sprintf("if its endpoint was mistyped, run DROP DNODE %d; otherwise ", d.ID)
	switch {
	case d.Cause == plan.NewDirectory:
		return "is the disk of its dataDir mounted? If another machine has that name in fqdn, correct it there. " +
			"Only if the data directory is permanently lost, " + alarm.ReplaceHost
	case d.Cause == plan.DroppedDirectory:
		return "its replicas were moved to other hosts: " + alarm.RejoinHost
	case d.Cause == plan.Unresolved && joined:
		return adviseName(d.Detail)
	case d.Cause == plan.Unresolved:
		return mistyped + adviseName(d.Detail)
	case d.Cause == plan.OtherCluster && joined:
		return "its name resolves to another machine, or it runs with a different data directory: " +
			"back up what clients have written there (tnode backup), " +
			"then correct the name, or start it with its own dataDir mounted"
	case d.Cause == plan.OtherCluster:
		return mistyped + "back up what you need from that cluster (SHOW DATABASES there), " + alarm.RejoinHost
	case o.View.Drained(d.ID):
		return "it is drained for maintenance: when the work is done, start tnode there and run tnode undrain"
	}
	return "start tnode there; if it is running, check its log and the network between the hosts; " +
		"only if its data directory is permanently lost, " + alarm.ReplaceHost
}

// adviseAbandoned returns the only remedy for an abandoned dnode, whose directory can never return.
func adviseAbandoned(d DnodeRow) string {
	return fmt.Sprintf("tnode recover has abandoned dnode %d: %s", d.ID, alarm.ReplaceHost)
}

func adviseName(name string) string {
	return "make " + name + " resolve on every data host, in DNS or in /etc/hosts"
}

// findRemoved checks for dnodes that the cluster has dropped automatically.
func (o Overview) findRemoved(add addFinding) {
	for _, d := range o.View.Dnodes {
		if d.Removal != meta.RemovalUnacknowledged {
			continue
		}
		description := d.EndPoint + " was offline for longer than offlineThreshold and "
		action := "keep the other hosts up; run SHOW TRANSACTIONS to see the progress"
		if d.Dropped {
			description += "was removed: its replicas are on other hosts"
			action = fmt.Sprintf("to continue without it, run DROP DNODE %d; to use it again, %s; either clears this alarm",
				d.ID, alarm.RejoinHost)
		} else {
			description += "is being removed: its replicas are being rebuilt on other hosts"
		}
		add(alarm.HostRemoved, fmt.Sprintf("dnode %d", d.ID), description, action)
	}
}
