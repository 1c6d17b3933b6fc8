package node

import (
	"iter"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/pipes"
)

// This file exports the Prometheus metrics of pipes, which replicate databases to other clusters.
// It only reads the status that node/pipes has cached. A task is one batch of a stream.

type pipeMetrics struct {
	streams *pipes.Streams
	view    func() *meta.View
}

// collect writes the cluster-wide pipe metrics.
func (m pipeMetrics) collect(t *api.Scrape) {
	o := m.streams.CachedStatus()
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
				leaderResponded := x.Source != ""
				if value := of(x); value != nil && leaderResponded {
					t.Sample(float64(*value), "pipe", p.Name, "group", groupLabel(id.Group(x.Vgroup)))
				}
			}
		}
	}
	per("tnode_pipe_diff_entries", "Entries of a vgroup's log that the sink lacks.",
		func(x client.PipeStream) *int64 { return new(int64(x.Diff)) })
	per("tnode_pipe_refusals", "Consecutive refusals by the sink; at 30 the pipe stops replicating this vgroup.",
		func(x client.PipeStream) *int64 { return new(int64(x.Refusals)) })
	per("tnode_pipe_runway_seconds",
		"How long the WAL can be retained at the current write rate; for a pipe to a hub, at most until unsent rows expire.",
		func(x client.PipeStream) *int64 { return x.RunwaySeconds })
	per("tnode_pipe_resync_percent", "Progress of the current resync pass, while one is running.",
		func(x client.PipeStream) *int64 { return x.ResyncPercent })

	connected := 0
	for _, x := range o.Sources {
		if x.Connected {
			connected++
		}
	}
	t.Gauge("tnode_pipe_sources", "Vgroups of other clusters that are connected to this one through a pipe.").Sample(float64(connected))

	t.Gauge("tnode_source_last_contact_time_seconds", "When the source of a database last made contact.")
	for group, x := range m.incomingByGroup(o) {
		if !x.LastContact.IsZero() {
			t.Sample(float64(x.LastContact.Unix()), "group", group)
		}
	}
	t.Gauge("tnode_source_info", "1 for the source of each database, with its state, health and version as in SHOW REPLICATION SITES.")
	for group, x := range m.incomingByGroup(o) {
		t.Sample(1, "group", group, "state", x.State, "health", x.Health.Level, "version", x.Health.Version)
	}
	t.Gauge("tnode_source_lag_seconds", "Age of the oldest write of a database's source that may be missing here.")
	for group, x := range m.incomingByGroup(o) {
		if x.LagSeconds != nil {
			t.Sample(float64(*x.LagSeconds), "group", group)
		}
	}
}

// incomingByGroup iterates over the incoming databases, each with the label of its first vgroup. The
// metrics need no login, and every site can reach its hub, so they must not name the databases.
func (m pipeMetrics) incomingByGroup(o *pipes.CachedStatus) iter.Seq2[string, client.IncomingDatabase] {
	return func(yield func(string, client.IncomingDatabase) bool) {
		view := m.view()
		for _, x := range o.Incoming {
			db, _ := view.Database(x.Database)
			if len(db.Groups) > 0 && !yield(groupLabel(db.Groups[0]), x) {
				return
			}
		}
	}
}

// collectTotals writes the pipe counters of this host.
func (m pipeMetrics) collectTotals(t *api.Scrape) {
	o := m.streams.CachedStatus()
	per := func(name, help string, of func(pipes.Totals) float64) {
		t.Counter(name, help)
		for _, p := range o.Pipes {
			t.Sample(of(o.Totals[p.Name]), "pipe", p.Name)
		}
	}
	per("tnode_pipe_tasks_total", "Batches that this host has delivered to the sink.",
		func(x pipes.Totals) float64 { return float64(x.Tasks) })
	per("tnode_pipe_task_seconds_total", "Time spent delivering batches to the sink.", func(x pipes.Totals) float64 { return x.Seconds })
	per("tnode_pipe_bytes_total", "Bytes of delivered batches, before compression.",
		func(x pipes.Totals) float64 { return float64(x.Bytes) })
	per("tnode_pipe_shipped_tasks_total", "Batches that came from the WAL, not from a resync.",
		func(x pipes.Totals) float64 { return float64(x.Shipped) })
	per("tnode_pipe_lag_seconds_total", "Time from the first write of each batch from the WAL until the sink had it.",
		func(x pipes.Totals) float64 { return x.LagSeconds })

	t.Counter("tnode_source_bytes_total", "Bytes of the deliveries that this host has received for a database, compressed.")
	for group, x := range m.incomingByGroup(o) {
		t.Sample(float64(o.Received[x.Database]), "group", group)
	}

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
