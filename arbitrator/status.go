package arbitrator

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Status is what an operator may want to know. Its JSON form is the answer of
// /status.
type Status struct {
	Identity   string          `json:"uuid"`
	Address    string          `json:"address"`
	Started    time.Time       `json:"started"`
	Generation uint64          `json:"generation"`
	Open       bool            `json:"open"` // anybody may enrol a cluster: there is no enrolment key
	Disk       Disk            `json:"disk"`
	Free       uint64          `json:"disk_free_bytes"`
	Counts     Counts          `json:"counts"`
	Room       Room            `json:"room"`
	Clusters   []ClusterStatus `json:"clusters"`
	Sent       uint64          `json:"bytes_sent"`
	Received   uint64          `json:"bytes_received"`
}

// ClusterStatus is one cluster that is served.
type ClusterStatus struct {
	Cluster  id.Cluster   `json:"cluster,string"` // JSON readers lose digits above 2^53
	Replicas int          `json:"replicas"`
	Retired  int          `json:"retired"`
	Tainted  int          `json:"tainted"`
	Heard    *time.Time   `json:"heard,omitempty"` // since the start of this process
	Data     DataStatus   `json:"data"`
	OldCopy  bool         `json:"old_copy,omitempty"` // a host has seen this arbitrator's directory further than it is
	Hosts    []HostStatus `json:"hosts"`
}

// HostStatus is one host of a cluster.
type HostStatus struct {
	Host      id.Host `json:"dnode"`
	UUID      string  `json:"uuid"`
	EndPoint  string  `json:"end_point"`
	Connected bool    `json:"connected"`
	OldCopy   bool    `json:"old_copy,omitempty"` // of its directory is refused in its place
	Leads     int     `json:"leads"`              // groups, of those in ClusterStatus.Data
	Refuses   bool    `json:"refuses,omitempty"`  // this arbitrator, because its directory is an old copy
	Awaited   bool    `json:"awaited,omitempty"`  // it is not connected, and this process has only just started
}

// Status asks the loop. It fails when ctx ends first.
func (s *Server) Status(ctx context.Context) (Status, error) {
	answer := make(chan Status, 1)
	select {
	case s.asked <- answer:
		return <-answer, nil
	case <-ctx.Done():
		return Status{}, fmt.Errorf("ask for status: %w", context.Cause(ctx))
	}
}

// status is called by the loop.
func (s *Server) status() Status {
	st := Status{
		Identity: s.store.UUID().String(), Address: s.addr, Started: s.started,
		Generation: s.machine.Generation(), Open: s.enrol == peer.Secret{}, Disk: s.disk(), Free: s.room.free.Load(), Counts: s.machine.Counts(), Room: s.machine.Room(),
		Clusters: []ClusterStatus{},
	}
	connected := make(map[id.UUID]bool)
	for _, l := range s.net.Links() {
		connected[l.Remote.UUID] = l.Classes[0]
		st.Sent += l.Sent
		st.Received += l.Received
	}
	for cluster, hosts := range s.store.Clusters() {
		st.Clusters = append(st.Clusters, s.clusterStatus(cluster, hosts, connected))
	}
	slices.SortFunc(st.Clusters, func(a, b ClusterStatus) int { return cmp.Compare(a.Cluster, b.Cluster) })
	return st
}

func (s *Server) clusterStatus(cluster id.Cluster, hosts map[id.Host]Member, connected map[id.UUID]bool) ClusterStatus {
	c := ClusterStatus{Cluster: cluster, Hosts: []HostStatus{}}
	c.Replicas, c.Retired, c.Tainted = s.machine.ClusterCounts(cluster)
	now := time.Now()
	look := sight{now: now.Sub(s.started), connected: connected, all: true}
	if at, ok := s.seen[cluster]; ok {
		c.Heard, look.heard = &at, at.Sub(s.started)
	}
	for _, m := range hosts {
		look.all = look.all && connected[m.UUID]
	}
	data, leads := s.machine.leads(cluster, &look)
	c.Data, c.OldCopy = data, s.refused.stand(cluster, hosts, connected, now)
	for host, m := range hosts {
		h := HostStatus{
			Host: host, UUID: m.UUID.String(), EndPoint: m.Addr, Connected: connected[m.UUID], OldCopy: m.OldCopy, Leads: leads[m.UUID],
		}
		h.Refuses = !h.Connected && s.refused.lately(cluster, m.UUID, now)
		h.Awaited = !h.Connected && !h.Refuses && look.now < dialsWithin
		c.Hosts = append(c.Hosts, h)
	}
	slices.SortFunc(c.Hosts, func(a, b HostStatus) int { return cmp.Compare(a.Host, b.Host) })
	return c
}

// ---- HTTP ----

// Handler serves /metrics, /healthz and /status.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", s.withStatus(func(w http.ResponseWriter, st Status) {
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode(st) // the reader has gone
	}))
	mux.HandleFunc("GET /healthz", s.withStatus(func(w http.ResponseWriter, st Status) {
		if !st.Disk.writable() {
			http.Error(w, "disk: "+st.Disk.String(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n")
	}))
	mux.HandleFunc("GET /metrics", s.withStatus(func(w http.ResponseWriter, st Status) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		writeMetrics(w, st)
	}))
	return mux
}

// withStatus answers a request with the status, or says that the loop does not
// answer.
func (s *Server) withStatus(answer func(http.ResponseWriter, Status)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		st, err := s.Status(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		answer(w, st)
	}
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
		for _, h := range c.Hosts {
			if h.Connected {
				connected++
			}
		}
	}
	for _, m := range []struct {
		name, kind, help string
		value            any
	}{
		{"clusters", "gauge", "Clusters with at least one record.", st.Counts.Clusters},
		{"hosts", "gauge", "Hosts of known clusters.", hosts},
		{"hosts_connected", "gauge", "Hosts of known clusters that are connected.", connected},
		{"replicas", "gauge", "Live vote records.", st.Counts.Replicas},
		{"replicas_retired", "gauge", "Tombstones of replicas that are never enrolled again.", st.Counts.Retired},
		{"replicas_tainted", "gauge", "Records that vote no more; each must be replaced.", st.Counts.Tainted},
		{"room_bytes", "gauge", "In use of the room for records that clusters share.", st.Room.Common},
		{"room_limit_bytes", "gauge", "That room; above it clusters enrol nothing new beyond their own share.", st.Room.Limit},
		{"disk_ok", "gauge", "1 while the disk takes writes.", healthy},
		{"disk_full", "gauge", "1 while the disk has no room; votes go on as long as disk_ok is 1.", full},
		{"disk_free_bytes", "gauge", "Free on the disk of the votes; 0 if that is not known.", st.Free},
		{"generation", "counter", "Batches of records written in the life of the directory.", st.Generation},
		{"votes_total", "counter", "Votes and pre-votes considered.", st.Counts.Votes},
		{"votes_leased_total", "counter", "Votes ignored because the leader is well.", st.Counts.Leased},
		{"heartbeats_total", "counter", "Heartbeats answered.", st.Counts.Heartbeats},
		{"feeds_total", "counter", "Feeds worked on.", st.Counts.Feeds},
		{"feeds_superseded_total", "counter", "Feeds dropped for a newer one.", st.Counts.Superseded},
		{"refusals_total", "counter", "Messages refused.", st.Counts.Refusals},
		{"answers_dropped_total", "counter", "Answers dropped while the disk was slow.", st.Counts.Dropped},
		{"sent_bytes", "gauge", "Bytes sent over the links that exist now.", st.Sent},
		{"received_bytes", "gauge", "Bytes received over the links that exist now.", st.Received},
		{"start_time_seconds", "gauge", "When this process started.", st.Started.Unix()},
	} {
		name := "tarbitrator_" + m.name
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n%s %v\n", name, m.help, name, m.kind, name, m.value)
	}
}
