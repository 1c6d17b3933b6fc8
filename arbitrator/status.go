package arbitrator

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/internal/web"
)

// This file builds the arbitrator's Status, serves it over HTTP and derives alarms from it
// (Findings). Only the server's loop reads the state machine, so other goroutines request a copy
// through Server.inLoop. Everything else here works on that copy.
//
// A vote record is the arbitrator's durable Raft state for one group.
// A stale data directory is one that was restored from an old copy or cloned.

// Status is the arbitrator's state for operators. /status serves it as JSON.
type Status struct {
	Identity   string          `json:"uuid"`
	Address    string          `json:"address"`
	Started    time.Time       `json:"started"`
	Generation uint64          `json:"generation"` // number of durable writes of vote records
	Batches    uint64          `json:"batches"`    // appends to the WAL by this process; each takes at most one sync
	Open       bool            `json:"open"`       // no enrolment key is set: only the first cluster may enrol
	Disk       Disk            `json:"disk"`
	SyncTime   time.Duration   `json:"sync_nanoseconds"` // duration of the last sync
	Storage    mounts.Storage  `json:"volatile_storage,omitzero"`
	Free       uint64          `json:"disk_free_bytes"`
	Counts     Counts          `json:"counts"`
	Budget     Budget          `json:"capacity"`
	Clusters   []ClusterStatus `json:"clusters"`
	Sent       uint64          `json:"bytes_sent"`
	Received   uint64          `json:"bytes_received"`

	// Orphaned says that the arbitrator lost its clusters with its former identity, and that none has returned.
	Orphaned bool `json:"orphaned,omitempty"`

	AlertFindings []alarm.Finding `json:"alert_findings,omitempty"` // failures to send alerts
}

// ClusterStatus is the status of one cluster that the arbitrator serves.
type ClusterStatus struct {
	Cluster     id.Cluster   `json:"cluster,string"`         // JSON readers lose digits above 2^53
	Name        string       `json:"name,omitempty"`         // empty if it has none, or no host has connected to this process
	Replicas    int          `json:"replicas"`               // vote records that are not retired
	Retired     int          `json:"retired"`                // tombstones of removed records
	Tainted     int          `json:"tainted"`                // records that may have lost state and no longer vote
	LastContact *time.Time   `json:"last_contact,omitempty"` // last frame; nil if none since this process started
	Data        DataStatus   `json:"data"`
	Stale       bool         `json:"stale_directory,omitempty"` // a host has reported this arbitrator's directory as stale
	Hosts       []HostStatus `json:"hosts"`
	// State is "standby", "left", "offline", "leaderless", "async", "unknown" or "sync".
	State string `json:"state"`
	// LastFailover is when this process last voted for a new master, other than in a planned transfer.
	LastFailover *time.Time `json:"last_failover,omitempty"`
}

// Connected returns the number of hosts that are connected.
func (c *ClusterStatus) Connected() (n int) {
	for _, h := range c.Hosts {
		if h.Connected {
			n++
		}
	}
	return n
}

// state derives State from the other fields. The worst group decides.
func (c *ClusterStatus) state() string {
	switch {
	case c.Replicas == 0 && c.Connected() > 0:
		return "standby"
	case c.Replicas == 0:
		return "left"
	case c.Connected() == 0:
		return "offline"
	case c.Data.Leaderless > 0:
		return "leaderless"
	case c.Data.Async > 0:
		return "async"
	case c.Data.Sync < c.Data.Groups:
		return "unknown"
	}
	return "sync"
}

// HostStatus is one host of a cluster.
type HostStatus struct {
	Host      id.Host     `json:"dnode"`
	UUID      string      `json:"uuid"`
	EndPoint  string      `json:"end_point"`
	Version   string      `json:"version,omitempty"` // of its program; empty while it is not connected
	Level     level.Level `json:"level,omitempty"`   // feature level of its program; zero if not heard by this process
	Connected bool        `json:"connected"`
	Stale     bool        `json:"stale_directory,omitempty"` // the host is refused because its directory is stale
	Leads     int         `json:"leads"`                     // how many of the groups in ClusterStatus.Data it leads
	Refuses   bool        `json:"refuses,omitempty"`         // the host refuses this arbitrator's directory as stale
	Awaited   bool        `json:"awaited,omitempty"`         // not connected, but this process has only just started
}

// Status returns the current status, or an error if ctx ends before the server's loop accepts the
// request. It is safe for concurrent use.
func (s *Server) Status(ctx context.Context) (st Status, err error) {
	err = s.inLoop(ctx, func() { st = s.status() })
	if s.Alerts != nil {
		st.AlertFindings = s.Alerts.Findings()
	}
	return st, err
}

// Summary is like Status, but omits Clusters, Sent and Received, which are costly in a large fleet.
func (s *Server) Summary(ctx context.Context) (st Status, err error) {
	err = s.inLoop(ctx, func() { st = s.summary() })
	return st, err
}

func (s *Server) summary() Status {
	key, _ := s.store.Admission()
	return Status{
		Identity:   s.store.UUID().String(),
		Address:    s.addr,
		Started:    s.started,
		Generation: s.machine.Generation(),
		Open:       key == peer.Secret{},
		Disk:       s.disk(),
		Free:       s.diskMon.free.Load(),
		Counts:     s.machine.Counts(),
		Budget:     s.machine.Budget(),
		SyncTime:   s.machine.speed.last,
		Storage:    s.Storage,
		Batches:    s.lastBatch,
		Clusters:   []ClusterStatus{},
	}
}

// status builds the Status. Only the loop may call it.
func (s *Server) status() Status {
	st := s.summary()
	connected, versions := make(map[id.UUID]bool), make(map[id.UUID]string)
	for _, l := range s.net.Links() {
		connected[l.Remote.UUID] = l.Classes[peer.Beats]
		versions[l.Remote.UUID] = l.Version
		st.Sent += l.Sent
		st.Received += l.Received
	}

	for cluster, hosts := range s.store.Clusters() {
		st.Clusters = append(st.Clusters, s.clusterStatus(cluster, hosts, connected, versions))
	}
	slices.SortFunc(st.Clusters, func(a, b ClusterStatus) int { return cmp.Compare(a.Cluster, b.Cluster) })
	st.Orphaned = s.isOrphaned(st.Clusters)
	return st
}

// isOrphaned returns Status.Orphaned. The generation tells a cluster that never returned from one that was forgotten since.
func (s *Server) isOrphaned(known []ClusterStatus) bool {
	isSuccessor := s.store.formerKey != peer.Key{}
	return isSuccessor && len(known) == 0 && s.store.Generation() == 0 && time.Since(s.started) >= connectGracePeriod
}

func (s *Server) clusterStatus(
	cluster id.Cluster, hosts map[id.Host]KnownHost, connected map[id.UUID]bool, versions map[id.UUID]string,
) ClusterStatus {
	c := ClusterStatus{Cluster: cluster, Hosts: []HostStatus{}}
	c.Replicas, c.Retired, c.Tainted = s.machine.ClusterCounts(cluster)

	now := time.Now()
	view := connView{now: now.Sub(s.started), connected: connected, allConnected: true}
	if at, ok := s.seen[cluster]; ok {
		c.LastContact, view.lastFrame = &at, at.Sub(s.started)
	}
	for _, m := range hosts {
		view.allConnected = view.allConnected && connected[m.UUID]
	}
	data, leads := s.machine.dataStatus(cluster, &view)
	c.Data, c.Stale = data, s.refused.inEffect(cluster, hosts, connected, now)

	for host, m := range hosts {
		h := HostStatus{
			Host: host, UUID: m.UUID.String(), EndPoint: m.Addr, Version: versions[m.UUID], Level: m.level,
			Connected: connected[m.UUID], Stale: m.Stale, Leads: leads[m.UUID],
		}
		h.Refuses = !h.Connected && s.refused.isRecent(cluster, m.UUID, now)
		h.Awaited = !h.Connected && !h.Refuses && view.now < connectGracePeriod
		c.Hosts = append(c.Hosts, h)
	}
	slices.SortFunc(c.Hosts, func(a, b HostStatus) int { return cmp.Compare(a.Host, b.Host) })

	c.Name = clusterName(hosts, leads)
	c.State = c.state()
	if cl := s.machine.clusters[cluster]; cl != nil && cl.lastFailover > 0 {
		c.LastFailover = new(now.Add(cl.lastFailover - view.now))
	}
	return c
}

// clusterName returns the name according to the host that leads the most groups, or else the one that
// was heard last. A host that is cut off from its cluster may not know of a change.
func clusterName(hosts map[id.Host]KnownHost, leads map[id.UUID]int) string {
	var best KnownHost
	for _, h := range hosts {
		if cmp.Or(cmp.Compare(leads[h.UUID], leads[best.UUID]), h.lastContact.Compare(best.lastContact)) > 0 {
			best = h
		}
	}
	return best.clusterName
}

// ---- HTTP ----

//go:embed assets
var fleetPage embed.FS

// Handler serves /metrics, /healthz, /status, /alarms and, at the root, a page that shows the fleet.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	page := web.Handler(fleetPage)
	mux.Handle("GET /{$}", page)
	mux.Handle("GET "+web.Prefix, page)

	mux.Handle("GET /alarms", s.withStatus(writeAlarms))
	mux.Handle("GET /status", s.withStatus(func(w http.ResponseWriter, st Status) {
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode(st) // fails only if the client has disconnected
	}))
	mux.Handle("GET /healthz", s.withStatus(func(w http.ResponseWriter, st Status) {
		if !st.Disk.writable() {
			http.Error(w, "disk: "+st.Disk.String(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n")
	}))
	mux.Handle("GET /metrics", s.withStatus(func(w http.ResponseWriter, st Status) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		writeMetrics(w, st)
		writeClusterMetrics(w, st.Clusters)
	}))
	return mux
}

// writeAlarms sends the findings as JSON, with the keys that data hosts use for alarms.
func writeAlarms(w http.ResponseWriter, st Status) {
	list := []map[string]string{}
	for _, f := range st.Findings() {
		list = append(list, map[string]string{
			"code": string(f.Code), "level": f.Code.Level().String(), "object": f.Object, "description": f.Description, "action": f.Action,
		})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(list) // fails only if the client has disconnected
}

// withStatus returns a handler that calls answer with the current status. It responds with 503 if
// the loop is unresponsive for 2 s, or if too many requests are in progress.
func (s *Server) withStatus(answer func(http.ResponseWriter, Status)) http.Handler {
	return connlimit.Bounded(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		st, err := s.Status(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		answer(w, st)
	}))
}

// writeMetrics writes the Prometheus text format. A client library for these
// few lines would be half of the program.
func writeMetrics(w io.Writer, st Status) {
	healthy, full := 0, 0
	if st.Disk.writable() {
		healthy = 1
	}
	if st.Disk.full() {
		full = 1
	}

	hosts, connected := 0, 0
	for _, c := range st.Clusters {
		hosts += len(c.Hosts)
		connected += c.Connected()
	}

	for _, m := range []struct {
		name, kind, help string
		value            any
	}{
		{"clusters", "gauge", "Clusters with at least one record.", st.Counts.Clusters},
		{"hosts", "gauge", "Hosts of known clusters.", hosts},
		{"hosts_connected", "gauge", "Hosts of known clusters that are connected.", connected},
		{"replicas", "gauge", "Live vote records.", st.Counts.Replicas},
		{"replicas_retired", "gauge", "Tombstones of retired replicas, which cannot be enrolled again.", st.Counts.Retired},
		{"replicas_tainted", "gauge", "Records that can no longer vote and must be replaced.", st.Counts.Tainted},
		{"capacity_used_bytes", "gauge", "Bytes in use of the record capacity that clusters share.", st.Budget.Common},
		{"capacity_bytes", "gauge", "Size of the shared record capacity; once it is full, a cluster cannot enrol beyond its own quota.",
			st.Budget.Limit},
		{"disk_ok", "gauge", "1 while the disk accepts writes.", healthy},
		{"disk_full", "gauge", "1 while the disk is full; voting continues as long as disk_ok is 1.", full},
		{"disk_free_bytes", "gauge", "Available bytes on the disk of the data directory; 0 if unknown.", st.Free},
		{"generation", "gauge", "Sequence number of the last batch of records in the data directory.", st.Generation},
		{"batches_total", "counter", "Batches written to disk; each takes at most one sync.", st.Batches},
		{"votes_total", "counter", "Vote and pre-vote requests processed.", st.Counts.Votes},
		{"votes_leased_total", "counter", "Vote requests ignored because the master is healthy.", st.Counts.Leased},
		{"heartbeats_total", "counter", "Heartbeats answered.", st.Counts.Heartbeats},
		{"position_updates_total", "counter", "Log position updates from masters that were processed.", st.Counts.Feeds},
		{"position_updates_superseded_total", "counter", "Log position updates dropped in favour of a newer one.", st.Counts.Superseded},
		{"refusals_total", "counter", "Messages refused.", st.Counts.Refusals},
		{"responses_dropped_total", "counter", "Responses dropped while the disk was slow.", st.Counts.Dropped},
		{"sent_bytes", "gauge", "Bytes sent over the currently open connections.", st.Sent},
		{"received_bytes", "gauge", "Bytes received over the currently open connections.", st.Received},
		{"start_time_seconds", "gauge", "Start time of the process, in seconds since the Unix epoch.", st.Started.Unix()},
	} {
		name := "tarbitrator_" + m.name
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n%s %v\n", name, m.help, name, m.kind, name, m.value)
	}

	const info = "tarbitrator_build_info"
	fmt.Fprintf(w, "# HELP %s 1, with the version of the program.\n# TYPE %s gauge\n%s{version=%q} 1\n", info, info, info, version.Build())
}

// writeClusterMetrics writes the gauges that have one series per cluster.
func writeClusterMetrics(w io.Writer, clusters []ClusterStatus) {
	gauge := func(name, help string, value func(*ClusterStatus) any) {
		name = "tarbitrator_cluster_" + name
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s gauge\n", name, help, name)
		for i := range clusters {
			fmt.Fprintf(w, "%s{cluster_id=\"%d\"} %d\n", name, clusters[i].Cluster, value(&clusters[i]))
		}
	}

	gauge("hosts", "Known hosts.", func(c *ClusterStatus) any { return len(c.Hosts) })
	gauge("hosts_connected", "Connected hosts.", func(c *ClusterStatus) any { return c.Connected() })
	gauge("groups", "Groups in which the arbitrator votes.", func(c *ClusterStatus) any { return c.Data.Groups })
	gauge("groups_async", "Groups that need the arbitrator to commit.", func(c *ClusterStatus) any { return c.Data.Async })
	gauge("groups_leaderless", "Groups whose elections keep failing.", func(c *ClusterStatus) any { return c.Data.Leaderless })
	gauge("last_failover_time_seconds", "Unix time of the last failover; 0 if none since the arbitrator started.",
		func(c *ClusterStatus) any {
			if c.LastFailover == nil {
				return 0
			}
			return c.LastFailover.Unix()
		})
}

// Findings returns the problems of the arbitrator and of its clusters' connections to it, each with
// a remedy. It is a pure function of st. It does not cover data safety, which only the hosts can
// assess.
func (st Status) Findings() []alarm.Finding {
	var out []alarm.Finding
	add := func(code alarm.Code, object, description, action string) {
		out = append(out, alarm.Finding{Code: code, Object: object, Description: description, Action: action})
	}

	const freeSpaceAdvice = "free space on the disk of the data directory, but delete nothing in it, or enlarge the disk; " +
		"the arbitrator recovers automatically"
	switch st.Disk.State {
	case DiskOK:
	case DiskFull:
		add(alarm.DiskFull, "arbitrator", "disk is full: voting continues by overwriting old records", freeSpaceAdvice)
	case DiskStuck:
		add(alarm.DiskFull, "arbitrator", "disk is full: requests that need a disk sync get no response",
			freeSpaceAdvice+", and clusters in sync do not need it meanwhile")
	default:
		add(alarm.DiskHung, "arbitrator", "disk is not responding: "+st.Disk.String(),
			"check dmesg and the underlying storage; clusters in sync do not need the arbitrator meanwhile")
	}

	if st.Storage != mounts.Durable {
		add(alarm.VolatileStorage, "arbitrator", "its data directory is "+st.Storage.String(), mounts.VolatileAction)
	}
	if limit := st.reachedLimit(); limit != "" {
		add(alarm.ArbitratorRefuses, "arbitrator", limit+"; existing votes are not affected",
			"remove clusters that have left (tarbitrator forget), "+
				"or move some clusters to another arbitrator (ALTER CLUSTER SET arbitrator)")
	}

	if st.Orphaned {
		add(alarm.ClusterSilent, "all clusters", "this arbitrator has lost its records, and no cluster has enrolled again",
			"check the power and the network of each site, and start both of its data hosts")
	}

	out = append(out, st.AlertFindings...)
	out = append(out, st.staleFindings()...)
	for i := range st.Clusters {
		out = append(out, st.Clusters[i].findings()...)
	}
	return out
}

// staleFindings reports that hosts refuse this directory as stale.
func (st *Status) staleFindings() []alarm.Finding {
	if !slices.ContainsFunc(st.Clusters, func(c ClusterStatus) bool { return c.Stale }) {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.StaleDirectory, Object: "arbitrator", Description: "data directory is stale and may have lost votes: hosts refuse it",
		Action: "wait until hosts of all its clusters have refused it: it then reinitializes automatically; " +
			"if the alarm persists, stop the arbitrator, move the contents of its directory aside and start it again",
	}}
}

// reachedLimit describes the capacity limit that is reached, or returns "" if none is.
func (st *Status) reachedLimit() string {
	switch {
	case len(st.Clusters) >= MaxClusters:
		return fmt.Sprintf("the limit of %d clusters is reached", len(st.Clusters))
	case len(st.Clusters) > 0 && st.Budget.Limit > 0 && st.Budget.Full():
		most := slices.MaxFunc(st.Clusters, func(a, b ClusterStatus) int { return a.Replicas + a.Retired - b.Replicas - b.Retired })
		return fmt.Sprintf("the capacity for vote records is exhausted, and cluster %d uses the most: "+
			"new databases get no arbitrator vote",
			most.Cluster)
	}
	return ""
}

// silenceFindings reports a cluster whose hosts are all silent. Only the object and the title name the
// cluster, so that an arbitrator that loses its own link sends one alert for the whole fleet.
func (c *ClusterStatus) silenceFindings() []alarm.Finding {
	var endPoints []string
	for _, h := range c.Hosts {
		if h.Connected || h.Refuses || h.Awaited {
			return nil
		}
		endPoints = append(endPoints, h.EndPoint)
	}

	number := fmt.Sprint(uint64(c.Cluster))
	return []alarm.Finding{{
		Code: alarm.ClusterSilent, Object: "cluster " + number,
		Title:       fmt.Sprintf("cluster %s (%s)", cmp.Or(c.Name, number), printable.List(endPoints, 2)),
		Description: "none of its data hosts is connected to this arbitrator",
		Action:      "check the power and the network of that site; if the cluster no longer exists, remove it with tarbitrator forget",
	}}
}

// findings returns the problems of one cluster and its hosts. A stale arbitrator directory is
// reported by staleFindings instead.
func (c *ClusterStatus) findings() (out []alarm.Finding) {
	if c.Replicas == 0 {
		return nil // the cluster has left, or this arbitrator is its spare
	}
	if len(c.Hosts) < 2 {
		return nil // a vote is for two hosts, so the enrolment is incomplete
	}

	out = c.silenceFindings()
	awaited := !slices.ContainsFunc(c.Hosts, func(h HostStatus) bool { return !h.Awaited })
	if c.Tainted > 0 && !c.Stale && !awaited {
		out = append(out, alarm.Finding{
			Code: alarm.ArbitratorNotEnrolled, Object: fmt.Sprintf("cluster %d", c.Cluster),
			Description: fmt.Sprintf("%d of its vote records have lost acknowledged state and can no longer vote", c.Tainted),
			Action:      "keep both data hosts of that cluster up: they enrol new records automatically",
		})
	}

	for _, h := range c.Hosts {
		f := alarm.Finding{Object: fmt.Sprintf("dnode %d of cluster %d", h.Host, c.Cluster)}
		switch {
		case h.Stale:
			f.Code = alarm.StaleDirectory
			f.Description = "the data directory at " + h.EndPoint + " is stale and is refused: " + alarm.StaleCauses
			f.Action = "keep that directory; " + alarm.AskOtherHost
		case h.Connected, h.Refuses, h.Awaited:
			continue
		default:
			f.Code, f.Description = alarm.HostOffline, h.EndPoint+" is not connected to this arbitrator"
			f.Action = "check tnode status on that cluster: the host is down or cannot reach this arbitrator"
		}
		out = append(out, f)
	}
	return out
}
