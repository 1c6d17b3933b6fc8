package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/pipe"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file connects pipes to the rest of the host. A pipe replicates databases from a source
// cluster to a sink cluster, with one stream for each vgroup. The file registers the handlers of
// the sink, adapts Node to the interfaces of node/pipes and replication (pipeHost), and exports the
// pipe metrics. It keeps no state.

// servePipes registers the handlers for incoming streams from other clusters, and for other
// hosts' requests for the status of this host's streams. A batch arrives over HTTP at any host
// (pipe.Serve), which forwards it to the leaders of the receiving vgroups (receiver.Serve).
func (n *Node) servePipes(auth *api.Authenticator) {
	h := pipeHost{queryCluster{Host: n.host}, n}
	receiver := replication.Receiver{Host: h, Conflicts: replication.NewConflictFile(n.config.ConflictFile), Audit: n.auditPipe}
	n.host.Handle(pipes.MethodReport, n.streams.Serve)
	for _, method := range []string{replication.MethodCheckpoint, replication.MethodDeliver} {
		n.host.Handle(method, func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
			updateGrants := h.watchGrants(g) // a batch may drop tables; see pipedrops.go
			defer updateGrants(ctx)
			return receiver.Serve(ctx, g, method, body)
		})
	}
	pipe.Register(n.server, auth, n.engine.Access(), h, n.log)
}

// auditPipe writes an audit record for a change of tables that an incoming pipe has made.
func (n *Node) auditPipe(by replication.Client, database, action string, tables []string) {
	objects := make([]string, len(tables))
	for i, name := range tables {
		objects[i] = sql.TableName{Database: database, Name: name}.String()
	}
	n.engine.Access().AuditChange(access.Session{User: by.User, Address: by.Address}, "pipe: "+action, objects...)
}

// pipeHost adapts a Node to the host interfaces of a pipe's source and sink.
type pipeHost struct {
	queryCluster
	node *Node
}

func (h pipeHost) Now() time.Time { return h.node.clock.Now() }

// ObserveClock implements pipes.Host.
func (h pipeHost) ObserveClock(t time.Time) { h.node.clockGuard.ObserveSink(t) }

// Grace returns the period for which a table that is dropped now stays in the trash.
func (h pipeHost) Grace() meta.Grace { return h.node.engine.Grace() }

func (h pipeHost) Throttle(ctx context.Context, n int) error { return h.node.groups.Throttle(ctx, n) }

// Committed returns the committed entries of g that follow after. It returns fault.ErrGap if they
// are no longer available.
func (h pipeHost) Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]consensus.Entry, error) {
	entries, err := h.node.groups.CommittedAnywhere(ctx, g, after, bytes)
	if errors.Is(err, consensus.ErrLogCompacted) {
		return nil, fmt.Errorf("%w: the WAL was truncated at its size limit (WAL_RETENTION_SIZE) or to reclaim disk space, or no host that has the entries is reachable", fault.ErrGap)
	}
	return entries, err
}

func (h pipeHost) RecordHandshake(hello replication.HandshakeRequest) {
	h.node.streams.RecordHandshake(hello)
}

func (h pipeHost) LeadsMetadata() bool {
	s, _ := h.node.groups.Status(id.Mnode)
	return s.Role == consensus.RoleMaster
}

// collectPipes writes the cluster-wide pipe metrics.
func (n *Node) collectPipes(t *api.Scrape) {
	o := n.streams.CachedStatus()
	t.Gauge("tnode_pipe_info", "1 for each outgoing pipe, with its state and status as in SHOW PIPES.")
	for _, p := range o.Pipes {
		t.Sample(1, "pipe", p.Name, "state", p.State, "status", p.Status)
	}
	t.Gauge("tnode_pipe_skips", "Tasks of a pipe that operators have skipped.")
	for _, p := range o.Pipes {
		t.Sample(float64(p.Skips), "pipe", p.Name)
	}
	per := func(name, help string, of func(client.PipeStream) *int64) {
		t.Gauge(name, help)
		for _, p := range o.Pipes {
			for _, x := range p.Streams {
				if value := of(x); value != nil && x.Source != "" {
					t.Sample(float64(*value), "pipe", p.Name, "group", groupLabel(id.Group(x.Vgroup)))
				}
			}
		}
	}
	per("tnode_pipe_diff_entries", "Entries of a vgroup's log that the sink lacks.", func(x client.PipeStream) *int64 { return new(int64(x.Diff)) })
	per("tnode_pipe_refusals", "Consecutive refusals by the sink; at 30 the stream is stopped.", func(x client.PipeStream) *int64 { return new(int64(x.Refusals)) })
	per("tnode_pipe_runway_seconds", "How long the WAL can be retained at the current write rate.", func(x client.PipeStream) *int64 { return x.RunwaySeconds })
	per("tnode_pipe_resync_percent", "Progress of the current resync pass, while one is running.", func(x client.PipeStream) *int64 { return x.ResyncPercent })
	connected := 0
	for _, x := range o.Sources {
		if x.Connected {
			connected++
		}
	}
	t.Gauge("tnode_pipe_sources", "Streams of other clusters that are connected to this one.").Sample(float64(connected))
}

// collectPipeTotals writes the pipe counters of this host.
func (n *Node) collectPipeTotals(t *api.Scrape) {
	o := n.streams.CachedStatus()
	per := func(name, help string, of func(pipes.Totals) float64) {
		t.Counter(name, help)
		for _, p := range o.Pipes {
			t.Sample(of(o.Totals[p.Name]), "pipe", p.Name)
		}
	}
	per("tnode_pipe_tasks_total", "Batches that this host has delivered to the sink.", func(x pipes.Totals) float64 { return float64(x.Tasks) })
	per("tnode_pipe_task_seconds_total", "Time spent delivering batches to the sink.", func(x pipes.Totals) float64 { return x.Seconds })
	per("tnode_pipe_bytes_total", "Bytes of delivered batches, before compression.", func(x pipes.Totals) float64 { return float64(x.Bytes) })
	per("tnode_pipe_shipped_tasks_total", "Batches that came from the WAL, not from a resync.", func(x pipes.Totals) float64 { return float64(x.Shipped) })
	per("tnode_pipe_lag_seconds_total", "Time from the first write of each batch from the WAL until the sink had it.", func(x pipes.Totals) float64 { return x.LagSeconds })
	t.Counter("tnode_pipe_rows_total", "Rows by outcome, as in SHOW REPLICATION METRICS.")
	for _, p := range o.Pipes {
		x, add := o.Totals[p.Name], func(outcome string, rows int64) { t.Sample(float64(rows), "pipe", p.Name, "outcome", outcome) }
		add("sent", x.Sent)
		add("stored", x.Stored)
		add("filtered", x.Filtered)
		add("resynced", x.Resynced)
		add("too_old", x.TooOld)
		add("dropped", x.Dropped+x.Partial)
		add("skipped", x.Skipped)
		add("conflict", x.Conflicts)
	}
}
