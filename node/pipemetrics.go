package node

import (
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/pipes"
)

// collectPipes writes how the pipes of the whole cluster do.
func (n *Node) collectPipes(t *api.MetricText) {
	o := n.streams.Outlook()
	t.Family("tnode_pipe_info", "gauge", "1 for each pipe that leaves the cluster, with what SHOW PIPES says of it.")
	for _, p := range o.Pipes {
		t.Sample(1, "pipe", p.Name, "state", p.State, "status", p.Status)
	}
	t.Family("tnode_pipe_skips", "gauge", "Tasks of a pipe that operators have skipped.")
	for _, p := range o.Pipes {
		t.Sample(float64(p.Skips), "pipe", p.Name)
	}
	per := func(name, help string, of func(client.PipeStream) *int64) {
		t.Family(name, "gauge", help)
		for _, p := range o.Pipes {
			for _, x := range p.Streams {
				if value := of(x); value != nil && x.Source != "" {
					t.Sample(float64(*value), "pipe", p.Name, "group", group(id.Group(x.Vgroup)))
				}
			}
		}
	}
	per("tnode_pipe_diff_entries", "Entries of a vgroup's log that the sink lacks.", func(x client.PipeStream) *int64 { return new(int64(x.Diff)) })
	per("tnode_pipe_refusals", "Refusals of the sink in a row; at 30 the stream is stopped.", func(x client.PipeStream) *int64 { return new(int64(x.Refusals)) })
	per("tnode_pipe_runway_seconds", "For how long the log can be held at the present rate of writes.", func(x client.PipeStream) *int64 { return x.RunwaySeconds })
	per("tnode_pipe_repair_percent", "How far the pass of a repair is, while one is under way.", func(x client.PipeStream) *int64 { return x.RepairPercent })
	connected := 0
	for _, x := range o.Sources {
		if x.Connected {
			connected++
		}
	}
	t.Family("tnode_pipe_sources", "gauge", "Streams of other clusters that are connected to this one.")
	t.Sample(float64(connected))
}

// collectShipped writes what this host has done for them.
func (n *Node) collectShipped(t *api.MetricText) {
	o := n.streams.Outlook()
	per := func(name, help string, of func(pipes.Totals) float64) {
		t.Family(name, "counter", help)
		for _, p := range o.Pipes {
			t.Sample(of(o.Totals[p.Name]), "pipe", p.Name)
		}
	}
	per("tnode_pipe_tasks_total", "Batches that this host has brought to the sink.", func(x pipes.Totals) float64 { return float64(x.Tasks) })
	per("tnode_pipe_task_seconds_total", "Time that they have taken.", func(x pipes.Totals) float64 { return x.Seconds })
	per("tnode_pipe_bytes_total", "Their bytes, before they are compressed.", func(x pipes.Totals) float64 { return float64(x.Bytes) })
	per("tnode_pipe_shipped_tasks_total", "Batches that came from the log, not from a repair.", func(x pipes.Totals) float64 { return float64(x.Shipped) })
	per("tnode_pipe_lag_seconds_total", "Time from the first write of each such batch until the sink had it.", func(x pipes.Totals) float64 { return x.LagSeconds })
	t.Family("tnode_pipe_rows_total", "counter", "Rows by what has become of them, as in SHOW REPLICATION METRICS.")
	for _, p := range o.Pipes {
		x, add := o.Totals[p.Name], func(outcome string, rows int64) { t.Sample(float64(rows), "pipe", p.Name, "outcome", outcome) }
		add("sent", x.Sent)
		add("stored", x.Stored)
		add("filtered", x.Filtered)
		add("mended", x.Mended)
		add("too_old", x.TooOld)
		add("dropped", x.Dropped)
		add("skipped", x.Skipped)
		add("overruled", x.Overruled)
	}
}
