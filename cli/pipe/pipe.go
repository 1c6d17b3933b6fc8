// Package pipe implements tnode pipe, which creates, monitors and controls pipes between
// clusters, and compares their data.
//
// The package keeps no state. It works through SQL statements and checksum requests.
package pipe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A Tool runs one command. The caller must call Close.
type Tool struct {
	Source Access // the cluster that the pipes replicate from
	Sink   Access // the cluster that they replicate to; if it has no hosts, those of the pipe are used
	Both   bool   // also act on the pipes in the reverse direction
	// AnyOrder is true if clients name their columns. Check then reports a different column order
	// only as a note. No statement can fix the order.
	AnyOrder bool
	JSON     bool
	Out      io.Writer // results
	Log      io.Writer // progress and remarks

	opened []*cluster // all connections made so far
}

// Close closes the connections.
func (t *Tool) Close() {
	for _, c := range t.opened {
		c.client.Close()
	}
}

// pipe is a row of SHOW PIPES.
type pipe struct {
	source      *cluster // the cluster that has the pipe
	name        string
	state       string   // whether it is meant to run: ENABLED, DISABLED or STOPPED
	status      string   // what it is doing: RUNNING, RESYNCING, INTERRUPTED or PAUSED
	urls        []string // the hosts of the sink
	sinkCluster string   // the cluster ID of the sink; empty if unknown
	databases   string   // see meta.Pipe.DatabaseList
	user        string   // account at the sink; empty for a new pipe
	copiesUsers bool     // the pipe copies users and grants
	suffix      string   // appended to the name of each database at the sink
	noRemovals  bool     // the sink keeps what the source deletes or drops
	hasInterval bool     // rows may wait although it is running
}

func (c *cluster) listPipes(ctx context.Context) ([]pipe, error) {
	rows, err := c.query(ctx, "SHOW PIPES")
	var list []pipe
	for _, r := range rows {
		urls := strings.Fields(strings.ReplaceAll(r["sink"], ",", " "))
		list = append(list, pipe{
			source:      c,
			name:        r["name"],
			state:       r["state"],
			status:      r["status"],
			urls:        urls,
			sinkCluster: r["sink_cluster"],
			databases:   r["databases"],
			user:        r["sink_user"],
			copiesUsers: r["copies_users"] == "1",
			suffix:      r["sink_suffix"],
			noRemovals:  r["removals"] == "0",
			hasInterval: r.count("interval_seconds") > 0,
		})
	}
	return list, err
}

// hasSink reports whether c is the sink of p, by cluster ID or by address.
func (p pipe) hasSink(c *cluster) bool {
	return p.sinkCluster != "" && p.sinkCluster == c.id ||
		slices.ContainsFunc(p.urls, func(url string) bool { return slices.Contains(c.pipeURLs, url) || slices.Contains(c.aliases, url) })
}

// pipesTo returns the pipes from c to sink.
func (c *cluster) pipesTo(ctx context.Context, sink *cluster) ([]pipe, error) {
	sink.discoverHosts(ctx)
	all, err := c.listPipes(ctx)
	return slices.DeleteFunc(all, func(p pipe) bool { return !p.hasSink(sink) }), err
}

// pick returns the pipes with the given ids, or all pipes if ids is empty.
func pick(all []pipe, ids []string) ([]pipe, error) {
	if len(all) == 0 {
		return nil, errors.New("replication is not enabled: this cluster has no outgoing pipe. " +
			"Create one with tnode pipe start -f SOURCE -t SINK")
	}
	known := namesOf(all)
	for _, id := range ids {
		if !slices.Contains(known, id) {
			return nil, fmt.Errorf("this cluster has no outgoing pipe %s: it has %s", id, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(all, func(p pipe) bool { return len(ids) > 0 && !slices.Contains(ids, p.name) }), nil
}

func namesOf(pipes []pipe) (names []string) {
	for _, p := range pipes {
		names = append(names, p.name)
	}
	return names
}

// outgoingPipes connects to the source and returns it with its outgoing pipes.
func (t *Tool) outgoingPipes(ctx context.Context) (*cluster, []pipe, error) {
	source, err := t.open(ctx, "source", t.Source)
	if err != nil {
		return nil, nil, err
	}
	all, err := source.listPipes(ctx)
	return source, all, err
}

// choose returns the source's pipes with the given ids, or all if ids is empty. It adds their
// reverse pipes if t.Both is set.
func (t *Tool) choose(ctx context.Context, ids []string) ([]pipe, error) {
	_, chosen, err := t.outgoingPipes(ctx)
	if err == nil {
		chosen, err = pick(chosen, ids)
	}
	if err != nil {
		return nil, err
	}
	return t.withReverse(ctx, chosen)
}

// withReverse adds the pipes in the reverse direction if t.Both is set.
func (t *Tool) withReverse(ctx context.Context, pipes []pipe) ([]pipe, error) {
	if !t.Both {
		return pipes, nil
	}
	var seen []*cluster
	for _, p := range slices.Clone(pipes) {
		if slices.ContainsFunc(seen, p.hasSink) {
			continue
		}
		sink, err := t.openSink(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("%w. Nothing was changed; without --both only the source is contacted", err)
		}
		reverse, err := sink.pipesTo(ctx, p.source)
		if err != nil {
			return nil, err
		}
		if len(reverse) == 0 {
			fmt.Fprintf(t.Log, "No reverse pipe from %s was found.\n", sink.name)
		}
		pipes, seen = append(pipes, reverse...), append(seen, sink)
	}
	return pipes, nil
}

// openSink opens a new connection to the sink of p. Unless the operator gave TLS options, it trusts the same
// certificates as the pipe. p.source is nil if the operator named the sink instead of a pipe.
func (t *Tool) openSink(ctx context.Context, p pipe) (*cluster, error) {
	access, err := t.Sink.forPipe(p)
	if err != nil {
		return nil, err
	}
	if access.Config.TLS == nil && p.source != nil {
		if access.Config.TLS, err = p.sinkTLS(ctx); err != nil {
			return nil, err
		}
	}
	return t.open(ctx, "sink", access)
}

// sinkTLS returns a configuration that trusts the CA of p. It returns nil if p has none.
func (p pipe) sinkTLS(ctx context.Context) (config *tls.Config, _ error) {
	status, err := p.source.client.Status(ctx, p.source.client.EndPoint())
	if err != nil {
		return nil, p.source.wrapError(err)
	}
	if ca := status.SinkCAs[p.name]; ca != "" {
		config = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM([]byte(ca)) // CREATE PIPE has checked it
	}
	return config, nil
}

// quoted returns names as a comma-separated list of SQL identifiers.
func quoted(names ...string) string {
	list := make([]string, len(names))
	for i, name := range names {
		list[i] = sql.TableName{Name: name}.String()
	}
	return strings.Join(list, ", ")
}

// pipeChange is the planned change to one pipe.
type pipeChange struct {
	pipe                // the pipe to change; provides source, name, urls and user
	result     string   // result to print on success
	statements []string // for the source

	// At sink, sinkSetup prepares the pipe's account before statements run, and sinkCleanup drops
	// its old accounts afterwards. sink may be nil if both are empty.
	sink                   *cluster
	sinkSetup, sinkCleanup []string
	abandonsAccount        bool // the pipe stops using its account, and the tool cannot drop it
}

func (s pipeChange) run(ctx context.Context) error {
	if err := s.sink.exec(ctx, s.sinkSetup...); err != nil {
		return err
	}
	if err := s.source.exec(ctx, s.statements...); err != nil {
		return err
	}
	return s.sink.exec(ctx, s.sinkCleanup...)
}

// applyChanges runs changes until one fails, and prints the result of each completed change.
func (t *Tool) applyChanges(ctx context.Context, changes []pipeChange) (err error) {
	done := newTable("pipe", "source", "sink", "result")
	for _, s := range changes {
		if err = s.run(ctx); err != nil {
			break
		}
		sink := strings.Join(s.urls, ",")
		done.add(s.name, s.source.name, sink, s.result)
		if !t.JSON {
			fmt.Fprintf(t.Out, "pipe %s from %s to %s: %s\n", s.name, s.source.name, sink, s.result)
		}
		if s.abandonsAccount && sql.IsPipeAccount(s.user) {
			fmt.Fprintf(t.Log, "The former account of pipe %s remains at %s. Remove it there with: %s\n",
				s.name, sink, &sql.DropUser{Name: s.user})
		}
	}
	if t.JSON {
		t.print(done)
	}
	return err
}

// Stop pauses the pipes in ids, or only the given databases of them. Empty ids means all pipes.
// Paused pipes keep their positions.
func (t *Tool) Stop(ctx context.Context, ids, databases []string) error {
	pipes, err := t.choose(ctx, ids)
	if err != nil {
		return err
	}
	t.flush(ctx, pipes, databases)
	err = t.switchPipes(ctx, pipes, sql.SwitchPipe{Stop: true, Databases: databases}, "stopped")
	if err == nil {
		fmt.Fprintln(t.Log, "tnode pipe restart resumes from this position. "+
			"The WAL is retained up to WAL_RETENTION_SIZE; beyond that, a resync will compare the changed days.")
	}
	return err
}

// Restart resumes paused pipes and makes failed or waiting ones send immediately. Empty ids means all pipes.
func (t *Tool) Restart(ctx context.Context, ids, databases []string) error {
	pipes, err := t.choose(ctx, ids)
	if err != nil {
		return err
	}
	return t.switchPipes(ctx, pipes, sql.SwitchPipe{Databases: databases}, "started")
}

func (t *Tool) switchPipes(ctx context.Context, pipes []pipe, statement sql.SwitchPipe, done string) error {
	if len(statement.Databases) > 0 {
		done += " for " + strings.Join(statement.Databases, ", ")
	}
	var changes []pipeChange
	for _, p := range pipes {
		statement.Name = p.name
		changes = append(changes, pipeChange{pipe: p, result: done, statements: []string{statement.String()}})
	}
	return t.applyChanges(ctx, changes)
}

// Remove drops a pipe, which must be stopped unless force is true. Both clusters keep their rows.
// Remove is idempotent.
func (t *Tool) Remove(ctx context.Context, id string, force bool) error {
	source, pipes, err := t.outgoingPipes(ctx)
	if err != nil {
		return err
	}
	pipes = slices.DeleteFunc(pipes, func(p pipe) bool { return p.name != id })
	if len(pipes) == 0 {
		fmt.Fprintf(t.Log, "No outgoing pipe %s at %s: nothing to remove.\n", id, source.name)
	}
	if pipes, err = t.withReverse(ctx, pipes); err != nil {
		return err
	}

	var changes []pipeChange
	for _, p := range slices.Backward(pipes) { // the forward pipe is needed to find the reverse one, so drop it last
		if p.state != "DISABLED" && !force {
			return fmt.Errorf("pipe %s at %s is not paused: run tnode pipe stop %[1]s first, or add --force. "+
				"tnode pipe diff shows its backlog", p.name, p.source.name)
		}
		changes = append(changes, pipeChange{
			pipe:       p,
			result:     "removed",
			statements: []string{(&sql.DropPipe{Name: p.name, IfExists: true}).String()},
		})
	}
	for i := range changes {
		if err := t.planAccountRemoval(ctx, &changes[i]); err != nil {
			return err
		}
	}
	return t.applyChanges(ctx, changes)
}

// Skip makes a pipe skip a task, one batch of a stream, that its sink rejects.
func (t *Tool) Skip(ctx context.Context, id, task string) error {
	pipes, err := t.choose(ctx, []string{id})
	if err != nil {
		return err
	}
	statement := "SKIP PIPE " + quoted(id) + " TASK " + literal(task)
	if err = t.applyChanges(ctx, []pipeChange{{pipe: pipes[0], result: "skipped " + task, statements: []string{statement}}}); err == nil {
		fmt.Fprintln(t.Log, "The source keeps these rows, and SHOW REPLICATION SKIPS lists the task. "+
			"Once the cause is fixed, tnode pipe check --fix sends them.")
	}
	return err
}
