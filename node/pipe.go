package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/pipe"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file connects pipes to the rest of the host. It registers the handlers of the sink, adapts
// Node to the interfaces of node/pipes and replication (pipeHost), and exports the pipe metrics. It
// also handles two effects of a DROP that arrives through a pipe: the grants on the table end
// (watchGrants), and an alarm is raised if the DROP hides newer rows (watchLateDrops).

// servePipes registers the handlers for incoming streams from other clusters, and for other
// hosts' requests for the status of this host's streams.
func (n *Node) servePipes(auth *api.Authenticator) {
	h := pipeHost{cluster{Host: n.host}, n}
	receiver := replication.Receiver{Host: h, Conflicts: replication.NewConflictFile(n.config.ConflictFile), Audit: n.auditPipe}
	n.host.Handle(pipes.MethodReport, n.streams.Serve)
	for _, method := range []string{replication.MethodCheckpoint, replication.MethodDeliver} {
		n.host.Handle(method, func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
			updateGrants := h.watchGrants(g)
			defer updateGrants(ctx)
			return receiver.Serve(ctx, g, method, body)
		})
	}
	pipe.Serve(n.server, auth, n.engine, h, n.log)
}

func (n *Node) auditPipe(by replication.Client, database, action string, tables []string) {
	objects := make([]string, len(tables))
	for i, name := range tables {
		objects[i] = sql.TableName{Database: database, Name: name}.String()
	}
	n.engine.AuditChange(query.Session{User: by.User, Address: by.Address}, "pipe: "+action, objects...)
}

// url returns the HTTP address at which the pipes of other clusters reach this host.
func (n *Node) url() string {
	at := net.JoinHostPort(n.config.FQDN, fmt.Sprint(n.config.HTTPPort))
	if n.certificates != nil {
		return "https://" + at
	}
	return "http://" + at
}

// pipeHost adapts a Node to the host interfaces of a pipe's source and sink.
type pipeHost struct {
	cluster
	node *Node
}

func (h pipeHost) Now() time.Time { return h.node.clock.Now() }

// ObserveClock implements pipes.Host.
func (h pipeHost) ObserveClock(t time.Time) { h.node.guard.ObserveSink(t) }
func (h pipeHost) Grace() mnode.Grace       { return h.node.engine.Grace() }

func (h pipeHost) Throttle(ctx context.Context, n int) error { return h.node.groups.Throttle(ctx, n) }

func (h pipeHost) Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]consensus.Entry, error) {
	entries, err := h.node.groups.CommittedAnywhere(ctx, g, after, bytes)
	if errors.Is(err, consensus.ErrLogCompacted) {
		return nil, fmt.Errorf("%w: the WAL was truncated at its size limit (WAL_RETENTION_SIZE) or to reclaim disk space, or no host that has the entries is reachable", vnode.ErrGap)
	}
	return entries, err
}

func (h pipeHost) RecordHandshake(hello replication.Hello) { h.node.streams.RecordHandshake(hello) }

func (h pipeHost) LeadsMetadata() bool {
	s, _ := h.node.groups.Status(id.Mnode)
	return s.Role == consensus.RoleMaster
}

// grantUpdateTimeout bounds the update of grants after a delivery, which continues if the source disconnects.
const grantUpdateTimeout = 30 * time.Second

// watchGrants is called before a delivery to a group, and its result afterwards. The result ends
// the grants on tables that the delivery has dropped, and restores those on tables that it has undropped.
func (h pipeHost) watchGrants(g id.Group) (update func(context.Context)) {
	view, created := h.View(), map[string]time.Time{}
	group, _ := view.Group(g)
	v, here := h.Vnode(g)
	if !here || v.LeaderTerm() == 0 {
		return func(context.Context) {}
	}
	for _, u := range view.Users {
		for _, grant := range u.Grants {
			if grant.Database == group.Database && grant.Table != "" {
				created[grant.Table], created[grant.Of] = creationTime(v, grant.Table), creationTime(v, grant.Of)
			}
		}
	}
	var trash []*vnode.Trashed
	if len(view.SavedGrants) > 0 {
		trash = v.Trashed()
	}
	return func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), grantUpdateTimeout)
		defer cancel()
		err := h.revokeGrants(ctx, v, group.Database, created)
		for _, t := range trash {
			if t.Created().Equal(creationTime(v, t.Name)) {
				err = errors.Join(err, h.node.engine.RestoreGrants(ctx, group.Database, t.Name, t.Dropped))
			}
		}
		if err != nil {
			h.node.log.Error("updating grants after a pipe dropped or undropped tables failed; check SHOW GRANTS", "database", group.Database, "err", err)
		}
	}
}

// revokeGrants ends the grants on the tables that no longer have their creation times, and
// saves the grants of those that are in the trash.
func (h pipeHost) revokeGrants(ctx context.Context, v *vnode.Vnode, database string, created map[string]time.Time) (err error) {
	maps.DeleteFunc(created, func(name string, at time.Time) bool { return at.IsZero() || at.Equal(creationTime(v, name)) })
	if len(created) == 0 {
		return nil
	}
	for _, t := range v.Trashed() {
		if t.Created().Equal(created[t.Name]) {
			err = errors.Join(err, h.Exec(ctx, mnode.ForgetTables{Database: database, Tables: []string{t.Name}, Grace: mnode.Grace(t.Grace)}))
		}
	}
	return errors.Join(err, h.Exec(ctx, mnode.ForgetTables{Database: database, Tables: slices.Sorted(maps.Keys(created))}))
}

// creationTime returns when the table or super table of a name was created, or zero if there is none.
func creationTime(v *vnode.Vnode, name string) time.Time {
	if t := v.Table(name); t != nil {
		return t.Created
	}
	if s := v.Stable(name); s != nil {
		return s.Created
	}
	return time.Time{}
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

// lateDropMargin is how long a DROP may take to arrive from another cluster. Rows that
// are written in that time raise no alarm: a busy table always gets some.
const lateDropMargin = time.Minute

// watchLateDrops maintains n.lateDrops: one finding for each database whose trash has rows
// that are newer than their DROP. It reads each trash entry once, and again only after an error.
func (n *Node) watchLateDrops(ctx context.Context) error {
	var known map[*vnode.Trashed]bool
	for loop.Pause(ctx, alarmInterval) == nil {
		var found []alarm.Finding
		view, next, reported := n.host.View(), map[*vnode.Trashed]bool{}, map[string]bool{}
		for _, g := range view.Vgroups("") {
			v, ok := cluster{Host: n.host}.Vnode(g.ID)
			if !ok || !view.Serves(g) {
				continue
			}
			for _, t := range v.Trashed() {
				late, ok := known[t]
				if !ok {
					var err error
					if late, err = v.HidesNewerRows(t, lateDropMargin); err != nil {
						continue
					}
				}
				if next[t] = late; late && !reported[g.Database] {
					found, reported[g.Database] = append(found, lateDropFinding(g.Database, t)), true
				}
			}
		}
		known = next
		n.lateDrops.Store(&found)
	}
	return nil
}

func lateDropFinding(database string, t *vnode.Trashed) alarm.Finding {
	d := sql.Dropped{Object: sql.TableName{Database: database, Name: t.Name}, ID: t.Dropped, Stable: t.Stable != nil}
	return alarm.Finding{
		Code: alarm.DropHidNewerRows, Object: "database " + database,
		Description: fmt.Sprintf("a DROP of %s that was run at %s arrived late, and moved newer rows to the trash; they are kept until %s",
			d.Object, t.DropTime().Format(time.RFC3339), time.UnixMilli(t.Until).UTC().Format(time.RFC3339)),
		Action: fmt.Sprintf("to keep the rows, run UNDROP %s (if the name is in use, see docs/reference/alarms.md#drop_hid_newer_rows); to accept the loss, run PURGE %[1]s", d),
	}
}
