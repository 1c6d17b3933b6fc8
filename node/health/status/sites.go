package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file derives the state of the sites, the replication between them and their alarms from an
// Overview. It keeps no state. A site is the set of hosts with the same label dc. Replication here
// means Raft replication within the cluster, not pipes. S1 is an invariant of docs/internals/sites.md.
//
// The modes are ordered from least to most safe: unknown (no leader), async (a write may have only
// one copy), catching up, and sync. A group is uneven if the two sites do not each hold half of its
// voters. A learner is a host whose replicas do not vote.

// Replication summarizes the modes of a set of groups.
type Replication struct {
	Mode consensus.Mode // of the least safe group
	// Progress is the fraction of groups that are in sync. A group that is copying a snapshot counts
	// in part. Invariant: it is 1 only in ModeSync.
	Progress float64
	Slowest  id.Group // of the least safe groups, the one that lags most; zero in ModeSync
	Groups   int
}

// Replication summarizes all formed groups, including the metadata.
func (o Overview) Replication() Replication { return summarize(o.formedGroups()) }

// ReplicationByDatabase summarizes the formed groups of each database. The metadata has the key "".
func (o Overview) ReplicationByDatabase() map[string]Replication {
	groups := map[string][]GroupRow{}
	for _, g := range o.formedGroups() {
		groups[g.Database] = append(groups[g.Database], g)
	}
	summaries := map[string]Replication{}
	for name, list := range groups {
		summaries[name] = summarize(list)
	}
	return summaries
}

func (o Overview) formedGroups() []GroupRow {
	return slices.DeleteFunc(slices.Clone(o.allGroups()), func(g GroupRow) bool { return g.Status != meta.Formed })
}

func summarize(groups []GroupRow) Replication {
	if len(groups) == 0 {
		return Replication{}
	}
	slowest := slices.MinFunc(groups, func(a, b GroupRow) int {
		return cmp.Or(cmp.Compare(a.EffectiveMode(), b.EffectiveMode()), cmp.Compare(b.Lag, a.Lag))
	})
	r := Replication{Mode: slowest.EffectiveMode(), Groups: len(groups)}
	if r.Mode != consensus.ModeSync {
		r.Slowest = slowest.Group
	}
	for _, g := range groups {
		r.Progress += g.progress()
	}
	r.Progress /= float64(len(groups))
	return r
}

// maxSnapshotProgress leaves room for the log entries that follow a snapshot.
const maxSnapshotProgress = 0.99

// progress returns 1 if g is in sync, and otherwise the copied fraction of its snapshots, if any.
func (g GroupRow) progress() float64 {
	if g.EffectiveMode() == consensus.ModeSync {
		return 1
	}
	var done, total uint64
	for _, m := range g.Members {
		done, total = done+m.Snapshot.Done, total+m.Snapshot.Bytes
	}
	return min(float64(done)/float64(max(total, 1)), maxSnapshotProgress)
}

// A SiteRow is the state of one site.
type SiteRow struct {
	Name    string
	Dnodes  []id.Host
	Offline bool     // all its hosts, other than learners, are offline
	Masters int      // the number of groups that it leads
	Stops   []string // the databases, or the metadata, that would have no leader if the site were lost
	Blocks  []string // the databases that would refuse writes because of DEGRADE
}

// Sites returns a row for each site that can hold voters, sorted by name.
func (o Overview) Sites() []SiteRow {
	var rows []SiteRow
	if len(o.View.Sites()) == 0 {
		return nil
	}
	masters, reports := o.Masters(), o.healthReports()
	for _, name := range o.View.Sites() {
		row := SiteRow{Name: name}
		for _, d := range o.View.CurrentDnodes() {
			if d.Labels.Site == name {
				row.Dnodes = append(row.Dnodes, d.ID)
				row.Masters += masters[d.ID]
			}
		}
		row.Offline = !slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool {
			return slices.Contains(row.Dnodes, d.ID) && !d.Learner && d.Status != DnodeOffline
		})
		verdict := CheckSafety(o.View, o.Master != 0, reports, Target{Site: name}, 0)
		row.Stops = verdict.Stops
		row.Blocks = verdict.BlockedObjects()
		rows = append(rows, row)
	}
	return rows
}

// Masters returns the number of formed groups that each host leads, including the metadata.
func (o Overview) Masters() map[id.Host]int {
	masters := map[id.Host]int{}
	for _, g := range o.formedGroups() {
		for _, m := range g.Members {
			if m.Role == consensus.RoleMaster {
				masters[m.Dnode]++
				break // during a transfer, the last reports of two hosts can claim the role
			}
		}
	}
	return masters
}

// MastersOutside returns the number of groups that are led outside the primary site, if there is one.
func (o Overview) MastersOutside() (groups int) {
	for n, masters := range o.Masters() {
		if d, _ := o.View.Dnode(n); o.View.Placement.Outside(d) {
			groups += masters
		}
	}
	return groups
}

// LearnerProgress returns the number of up-to-date replicas on learner n, and the number of groups.
func (o Overview) LearnerProgress(n id.Host) (upToDate, groups int) {
	for _, g := range o.formedGroups() {
		groups++
		if slices.ContainsFunc(g.Learners, func(m MemberRow) bool { return m.Dnode == n && m.Role == consensus.RoleSlave }) {
			upToDate++
		}
	}
	return upToDate, groups
}

// findBlocked checks for databases that refuse writes because of their DEGRADE option.
func (o Overview) findBlocked(add addFinding) {
	for _, object := range o.alarmObjects(func(g GroupRow) bool { return g.Blocked }) {
		add(alarm.WritesBlocked, object, "writes are rejected: its DEGRADE option requires a second copy, which cannot be stored now",
			"bring back the other site or host, and wait until it has caught up; "+
				"to accept a single copy, run ALTER DATABASE name DEGRADE DEFAULT")
	}
}

// findUnsafeSites checks that the layout of a cluster with two sites survives the loss of either (S1).
// Machines that are offline have their own alarms.
func (o Overview) findUnsafeSites(add addFinding) {
	sites := o.View.Sites()
	if len(sites) > 2 && o.View.Arbitrator.EndPoint != "" { // three intended sites need no arbitrator
		add(alarm.SiteUnsafe, "cluster",
			fmt.Sprintf("its voters are in %d sites (%s): if two of them are one location, its loss can lose acknowledged writes",
				len(sites), strings.Join(sites, ", ")),
			"see SHOW PLACEMENT; correct a mistyped label with ALTER DNODE id LABELS 'dc=SITE', "+
				"or run ALTER DNODE id ROLE LEARNER for the hosts of a third location")
	}
	if len(sites) != 2 {
		return
	}

	if o.View.Arbitrator.EndPoint == "" {
		add(alarm.SiteUnsafe, "cluster", "it has two sites and no arbitrator: the loss of a site can stop service",
			"start tarbitrator in a third location, and run ALTER CLUSTER SET arbitrator 'HOST:6042'")
	}

	action := "replicas move automatically once each site has enough online hosts and disk capacity, " +
		"and the cluster has an arbitrator: see SHOW PLACEMENT and SHOW TRANSACTIONS"
	if d, found := o.View.DnodeWithoutSite(); found {
		action = fmt.Sprintf("run ALTER DNODE %d LABELS 'dc=SITE'", d.ID)
		add(alarm.SiteUnsafe, meta.MachineName(d.ID), "it is in neither site, so no replica is moved between the sites", action)
	}

	// An odd number of replicas cannot be divided evenly between two sites, so no move helps such a database.
	odd := func(g GroupRow) bool {
		db, _ := o.View.Database(g.Database)
		return db.Options.Replica%2 == 1
	}
	const risk = ": the loss of a site can make it unavailable and lose acknowledged writes"
	for _, object := range o.alarmObjects(func(g GroupRow) bool { return g.Uneven && odd(g) }) {
		add(alarm.SiteUnsafe, object, "it has an odd number of replicas"+risk,
			"run ALTER DATABASE name REPLICA 2, or REPLICA 4 if each site has two hosts")
	}
	for _, object := range o.alarmObjects(func(g GroupRow) bool { return g.Uneven && !odd(g) }) {
		add(alarm.SiteUnsafe, object, "the sites do not each hold half of its replicas"+risk, action)
	}
}

// findMastersOutside checks for leaders outside the primary site. They are expected during a
// switchover, and while that site or one of its hosts is drained.
func (o Overview) findMastersOutside(add addFinding) {
	v := o.View
	drained := cmp.Or(v.Drain.Site, v.SiteOf(v.Drain.Dnode)) == v.Placement.Primary
	if drained || v.Switchover.Moving || o.MastersOutside() == 0 {
		return
	}
	add(alarm.MastersOutside, "site "+v.Placement.Primary, "it is the primary site, but some masters are elsewhere: see SHOW PLACEMENT",
		"masters return once that site has a replica in sync, so resolve the other alarms first; "+
			"to keep them where they are, run ALTER CLUSTER PRIMARY SITE 'SITE'")
}
