package node

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file exports the Prometheus metrics of the Raft groups and the sites. Other metrics are next
// to the code that they describe, and Node.buildHTTPServer registers them all. The code keeps no
// state and runs in the goroutines of HTTP requests.

// collectHost writes the metrics of this host.
func (n *Node) collectHost(t *api.Scrape) {
	t.Gauge("tnode_build_info", "1, with the version of the program.").Sample(1, "version", version.Build())
	t.Gauge("tnode_http_connections", "Open client connections.").Sample(float64(n.server.Connections()))
	t.Gauge("tnode_stale_directory", "1 if the data directory is stale: this host does not serve or vote, and needs operator action.").
		Sample(oneIf(n.isStale()))
	gaps := n.groups.HeartbeatStats()
	t.Histogram("tnode_heartbeat_gap_seconds", "Time between two heartbeats, or responses to them, from another data host.",
		gaps.Count, gaps.Sum.Seconds(), gaps.Buckets())
	t.Gauge("tnode_failover_timeout_seconds",
		"Silence after which this host replaces a master: half of electionTimeout, lengthened by recent gaps.").
		Sample(gaps.FailoverTimeout.Seconds())
	statuses := n.groups.Statuses()
	per := func(metric *api.Scrape, of func(i int) float64) {
		for i := range statuses {
			metric.Sample(of(i), "group", groupLabel(statuses[i].Group))
		}
	}
	per(t.Gauge("tnode_group_role", "Role of this host's replica: 0 offline, 1 unsynced, 2 slave, 3 master."),
		func(i int) float64 { return float64(statuses[i].Role) })
	per(t.Gauge("tnode_group_term", "Raft term of the group."), func(i int) float64 { return float64(statuses[i].Term) })
	per(t.Gauge("tnode_group_commit_index", "Last log entry known to be committed."),
		func(i int) float64 { return float64(statuses[i].Commit) })
	per(t.Gauge("tnode_group_applied_index", "Last log entry applied to the replica."),
		func(i int) float64 { return float64(statuses[i].Applied) })
	per(t.Gauge("tnode_group_last_index", "Last log entry of this host's log."), func(i int) float64 { return float64(statuses[i].Last) })
	per(t.Gauge("tnode_group_faulty", "1 if the replica is stopped and needs operator action."),
		func(i int) float64 { return oneIf(statuses[i].Faulty != nil) })
}

// alarmMetrics returns the function that selects the alarm metrics for a request. An account that may run
// SHOW ALARMS gets the same objects. Any other caller gets publicObject. That includes one whose login fails:
// a refusal would make Prometheus report a running host as down, and hide its alarms.
func (n *Node) alarmMetrics(auth *api.Authenticator) func(*http.Request) api.Collectors {
	return func(r *http.Request) api.Collectors {
		object := publicObject
		if s, err := auth.Authenticate(r); err == nil && n.services.Access.Holds(r.Context(), s, sql.RightSysinfo) {
			masker := n.host.View().Masker(s.User)
			object = func(f alarm.Finding) string { return masker.ForAlarm(f.Code)(f.Object) }
		}
		return api.Collectors{func(t *api.Scrape) { n.collectAlarms(t, object) }}
	}
}

// publicObject returns the object of an alarm without the name of a database, of anything in one, or of an account.
// Unlike a meta.Masker, it also hides the name of a database that this cluster does not have.
func publicObject(f alarm.Finding) string {
	switch kind, _, _ := strings.Cut(f.Object, " "); kind {
	case "database", "stream", "alarm", "user":
		return kind + " ***"
	}
	object, _, _ := strings.Cut(f.Object, meta.SenderPrefix)
	return object
}

// collectAlarms writes the alarms as metrics. Alarms for which objectOf returns the same text share a series.
func (n *Node) collectAlarms(t *api.Scrape, objectOf func(alarm.Finding) string) {
	list := n.alarms.Alarms()
	t.Gauge("tnode_alarm", "1 for each active alarm; tnode help reference/alarms explains the codes.")
	count := map[alarm.Level]int{}
	written := map[[3]string]bool{}
	for _, x := range list {
		count[x.Level]++
		code, level, object := string(x.Code), x.Level.String(), objectOf(x.Finding)
		if key := [3]string{code, level, object}; !written[key] {
			written[key] = true
			t.Sample(1, "code", code, "level", level, "object", object)
		}
	}
	t.Gauge("tnode_alarms", "Active alarms, by level.")
	for _, level := range []alarm.Level{alarm.Critical, alarm.Warning, alarm.Notice} {
		t.Sample(float64(count[level]), "level", level.String())
	}
}

// collectQuota writes the use of the limits on tables and replicas.
func (n *Node) collectQuota(t *api.Scrape) {
	t.Gauge("tnode_catalog_bytes", "Estimated memory of the tables on this host, including the trash.").
		Sample(float64(n.quota.CatalogBytes()))
	t.Gauge("tnode_catalog_limit_bytes", "Limit of tnode_catalog_bytes (catalogMemory).").Sample(float64(n.quota.Limits().MaxCatalogBytes))
	t.Gauge("tnode_vnodes", "Vgroup replicas on this host, including the trash.").Sample(float64(n.quota.Vnodes()))
	t.Gauge("tnode_vnodes_limit", "Limit of tnode_vnodes (supportVnodes).").Sample(float64(n.quota.Limits().MaxVnodes))
}

// collectSelfTests writes when the comparison of replicas and the drill last passed.
func (n *Node) collectSelfTests(t *api.Scrape) {
	v := n.host.View()
	t.Gauge("tnode_comparison_pass_time_seconds",
		"End time of the last comparison that found all replicas equal; 0 if there was none.").
		Sample(float64(max(0, v.Comparison.Passed.Unix())))
	t.Gauge("tnode_drill_pass_time_seconds", "End time of the last successful tnode drill; 0 if there was none.").
		Sample(float64(max(0, v.DrillPassed.Unix())))
}

// collectBackups writes the time of the least recently saved database. It names no database,
// because /metrics needs no account.
func (n *Node) collectBackups(t *api.Scrape) {
	databases := n.host.View().Databases
	if len(databases) == 0 {
		return
	}
	oldest := slices.MinFunc(databases, func(a, b meta.Database) int { return a.BackedUp.Compare(b.BackedUp) })
	t.Gauge("tnode_backup_end_time_seconds",
		"Time of the last backup of the least recently backed up database; 0 if a database has no backup.").
		Sample(float64(max(0, oldest.BackedUp.Unix())))
}

// collectRisk writes the metrics about the effect of the next failure.
func (n *Node) collectRisk(t *api.Scrape) {
	if n.isStale() {
		return // it has no information about the other hosts
	}
	o := n.host.Overview()
	collectSites(t, o)
	t.Gauge("tnode_next_failure_stops_service",
		"1 if the machine is online and its failure may leave a group without a master that can commit.")
	for _, v := range o.Verdicts() {
		t.Sample(oneIf(len(v.Stops) > 0), "machine", status.ObjectName(v.Dnode))
	}
	t.Gauge("tnode_one_copy_age_seconds", "Age of the oldest acknowledged write that lacks its second copy; 0 if there is none.").
		Sample(o.OneCopyAge().Seconds())
	t.Gauge("tnode_catch_up_seconds", "Estimated time until that copy exists; +Inf if the follower is not gaining.").
		Sample(n.alarms.State().Trend.Seconds())
	t.Gauge("tnode_arbitrator_sync_seconds", "Duration of the arbitrator's last sync, or of slower ones that recur.").
		Sample(n.groups.Health().Links[o.View.Arbitrator.UUID].SyncTime.Seconds())
	t.Gauge("tnode_group_lag_entries",
		"Committed entries that the most lagging replica lacks, for groups that this host leads. "+
			"For an offline replica, it counts from the last election at the earliest.")
	for _, s := range n.groups.Statuses() {
		if s.Role == consensus.RoleMaster {
			t.Sample(float64(voterLag(s, o.View)), "group", groupLabel(s.Group))
		}
	}
}

// collectSites writes the metrics of the sites and of the replication between them.
func collectSites(t *api.Scrape, o status.Overview) {
	r, sites := o.Replication(), o.Sites()
	t.Gauge("tnode_replication_mode", "Mode of the least safe group: 0 unknown, 1 async, 2 sync-recover, 3 sync.").Sample(float64(r.Mode))
	t.Gauge("tnode_replication_progress", "Share of the groups that are in sync, from 0 to 1.").Sample(r.Progress)
	t.Gauge("tnode_mnode_is_leader", "1 if this host is the master of the metadata.").Sample(oneIf(o.Self != 0 && o.Master == o.Self))
	t.Gauge("tnode_masters_outside_primary_site", "Groups that are led outside the primary site; 0 if there is none.").
		Sample(float64(o.MastersOutside()))
	t.Gauge("tnode_site_masters", "Groups that the site leads, including the metadata.")
	for _, s := range sites {
		t.Sample(float64(s.Masters), "site", s.Name)
	}
	t.Gauge("tnode_site_may_fail", "1 if every group would have a master without the site.")
	for _, s := range sites {
		t.Sample(oneIf(len(s.Stops) == 0), "site", s.Name)
	}
}

// voterLag is like lag, but ignores the replicas on learner hosts, whose lag is no risk.
func voterLag(s consensus.Status, v *meta.View) id.Index {
	s.Members = slices.DeleteFunc(slices.Clone(s.Members), func(m consensus.MemberStatus) bool {
		d, _ := v.DnodeOf(m.UUID)
		return d.Learner
	})
	return lag(s)
}

// heldBy returns the index up to which m has the log of the leader s. The log of a member that has been
// offline since the election is unknown. It is assumed to lack only the entries of the current term.
func heldBy(m consensus.MemberStatus, s consensus.Status) id.Index {
	if m.Match > 0 || m.Role != consensus.RoleOffline {
		return m.Match
	}
	for _, span := range s.Terms {
		if span.Term == s.Term && span.First > 0 {
			return span.First - 1
		}
	}
	return s.Commit
}

// lag returns the number of committed entries that the slowest data replica lacks.
func lag(s consensus.Status) id.Index {
	least := s.Commit
	for _, m := range s.Members {
		if !m.Witness && m.UUID != s.Leader {
			least = min(least, heldBy(m, s))
		}
	}
	return s.Commit - least
}

func groupLabel(g id.Group) string { return strconv.FormatUint(uint64(g), 10) }

// oneIf returns the value of a boolean gauge.
func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
