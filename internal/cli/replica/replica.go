// Package replica is tnode replica: it joins clusters, shows and steers what they ship, and compares them.
// A "replica" is a pipe here, by the name that operators of TDengine know.
//
// It keeps nothing, and does nothing but send SQL and ask for summaries.
package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Tool runs one command. The caller closes it.
type Tool struct {
	Source Access
	Sink   Access // without hosts: those that a pipe has
	Both   bool   // also the pipes that lead back from the sinks
	// AnyOrder says that clients name their columns, so that Check only notes another order. No statement mends that.
	AnyOrder bool
	JSON     bool
	Out      io.Writer // results
	Log      io.Writer // progress and remarks

	opened []*cluster
}

// Close closes the connections.
func (t *Tool) Close() {
	for _, c := range t.opened {
		c.client.Close()
	}
}

// pipe is a row of SHOW PIPES.
type pipe struct {
	at          *cluster
	name        string
	state       string
	status      string
	urls        []string
	sinkCluster string // empty: not known
	databases   string // as it is shown
	user        string // its account at the sink; empty: the pipe is new
	users       bool   // it copies users and grants
}

func (c *cluster) pipes(ctx context.Context) ([]pipe, error) {
	rows, err := c.query(ctx, "SHOW PIPES")
	var list []pipe
	for _, r := range rows {
		urls := strings.Fields(strings.ReplaceAll(r["sink"], ",", " "))
		list = append(list, pipe{c, r["name"], r["state"], r["status"], urls, r["sink_cluster"], r["databases"], r["sink_user"], r["copies_users"] == "1"})
	}
	return list, err
}

// leadsTo goes by the cluster that has answered the pipe, else by addresses.
func (p pipe) leadsTo(c *cluster) bool {
	return p.sinkCluster != "" && p.sinkCluster == c.id ||
		slices.ContainsFunc(p.urls, func(url string) bool { return slices.Contains(c.urls, url) || slices.Contains(c.aliases, url) })
}

// pipesTo is the pipes from one cluster to another.
func (c *cluster) pipesTo(ctx context.Context, sink *cluster) ([]pipe, error) {
	sink.explore(ctx)
	all, err := c.pipes(ctx)
	return slices.DeleteFunc(all, func(p pipe) bool { return !p.leadsTo(sink) }), err
}

// pick is the pipes with these ids; without any, all.
func pick(all []pipe, ids []string) ([]pipe, error) {
	if len(all) == 0 {
		return nil, errors.New("replication is not enabled: no replica leaves this cluster. tnode replica start -f SOURCE -t SINK makes one")
	}
	known := namesOf(all)
	for _, id := range ids {
		if !slices.Contains(known, id) {
			return nil, fmt.Errorf("no replica %s leaves this cluster: it has %s", id, strings.Join(known, ", "))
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

// leaving is the pipes of the source.
func (t *Tool) leaving(ctx context.Context) (*cluster, []pipe, error) {
	source, err := t.open(ctx, "source", t.Source)
	if err != nil {
		return nil, nil, err
	}
	all, err := source.pipes(ctx)
	return source, all, err
}

// choose is the pipes that a command is about.
func (t *Tool) choose(ctx context.Context, ids []string) ([]pipe, error) {
	_, chosen, err := t.leaving(ctx)
	if err == nil {
		chosen, err = pick(chosen, ids)
	}
	if err != nil {
		return nil, err
	}
	return t.withWayBack(ctx, chosen)
}

// withWayBack adds the opposite pipes, if both directions are asked for.
func (t *Tool) withWayBack(ctx context.Context, pipes []pipe) ([]pipe, error) {
	if !t.Both {
		return pipes, nil
	}
	var seen []*cluster
	for _, p := range slices.Clone(pipes) {
		if slices.ContainsFunc(seen, p.leadsTo) {
			continue
		}
		sink, err := t.sinkOf(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("%w. Nothing was changed; without --both only the source is asked", err)
		}
		back, err := sink.pipesTo(ctx, p.at)
		if err != nil {
			return nil, err
		}
		if len(back) == 0 {
			fmt.Fprintf(t.Log, "No replica is known to lead back from %s.\n", sink.name)
		}
		pipes, seen = append(pipes, back...), append(seen, sink)
	}
	return pipes, nil
}

func (t *Tool) sinkOf(ctx context.Context, p pipe) (*cluster, error) {
	access, err := t.Sink.along(p)
	if err != nil {
		return nil, err
	}
	return t.open(ctx, "sink", access)
}

// quoted is names as a statement has them.
func quoted(names ...string) string {
	list := make([]string, len(names))
	for i, name := range names {
		list[i] = sql.TableName{Name: name}.String()
	}
	return strings.Join(list, ", ")
}

// step is what a command does to one pipe.
type step struct {
	pipe
	done       string   // what is said afterwards
	statements []string // for the source

	// before and after run at sink, around statements. They manage the pipe's account.
	sink          *cluster
	before, after []string
	abandons      bool // the pipe stops using its account, and the tool cannot drop it
}

func (s step) run(ctx context.Context) error {
	if err := s.sink.exec(ctx, s.before...); err != nil {
		return err
	}
	if err := s.at.exec(ctx, s.statements...); err != nil {
		return err
	}
	return s.sink.exec(ctx, s.after...)
}

// carryOut runs steps, and tells of those that were done even if one fails.
func (t *Tool) carryOut(ctx context.Context, steps []step) (err error) {
	done := newTable("replica", "source", "sink", "result")
	for _, s := range steps {
		if err = s.run(ctx); err != nil {
			break
		}
		sink := strings.Join(s.urls, ",")
		if done.add(s.name, s.at.name, sink, s.done); !t.JSON {
			fmt.Fprintf(t.Out, "replica %s from %s to %s: %s\n", s.name, s.at.name, sink, s.done)
		}
		if s.abandons && sql.IsPipeAccount(s.user) {
			fmt.Fprintf(t.Log, "The former account of replica %s remains at %s. Remove it there with: %s\n", s.name, sink, &sql.DropUser{Name: s.user})
		}
	}
	if t.JSON {
		t.print(done)
	}
	return err
}

// Stop pauses pipes, or some of their databases. They keep their positions. No ids: all.
func (t *Tool) Stop(ctx context.Context, ids, databases []string) error {
	err := t.switchPipes(ctx, ids, sql.SwitchPipe{Stop: true, Databases: databases}, "stopped")
	if err == nil {
		fmt.Fprintln(t.Log, "tnode replica restart goes on from here. The log is kept for it up to WAL_RETENTION_SIZE; beyond that all rows will be compared.")
	}
	return err
}

// Restart has pipes go on, and those that have given up try at once. No ids: all.
func (t *Tool) Restart(ctx context.Context, ids, databases []string) error {
	return t.switchPipes(ctx, ids, sql.SwitchPipe{Databases: databases}, "started")
}

func (t *Tool) switchPipes(ctx context.Context, ids []string, statement sql.SwitchPipe, done string) error {
	pipes, err := t.choose(ctx, ids)
	if err != nil {
		return err
	}
	if len(statement.Databases) > 0 {
		done += " for " + strings.Join(statement.Databases, ", ")
	}
	var steps []step
	for _, p := range pipes {
		statement.Name = p.name
		steps = append(steps, step{pipe: p, done: done, statements: []string{statement.String()}})
	}
	return t.carryOut(ctx, steps)
}

// Remove drops a pipe that is stopped, or with force any. Both clusters keep their rows. It may be repeated.
func (t *Tool) Remove(ctx context.Context, id string, force bool) error {
	source, pipes, err := t.leaving(ctx)
	if err != nil {
		return err
	}
	if pipes = slices.DeleteFunc(pipes, func(p pipe) bool { return p.name != id }); len(pipes) == 0 {
		fmt.Fprintf(t.Log, "No replica %s leaves %s: nothing to remove.\n", id, source.name)
	}
	if pipes, err = t.withWayBack(ctx, pipes); err != nil {
		return err
	}
	var steps []step
	for _, p := range slices.Backward(pipes) { // the way back is found by the way there, so that goes last
		if p.state != "DISABLED" && !force {
			return fmt.Errorf("replica %s at %s is not paused: run tnode replica stop %[1]s first, or add --force. tnode replica diff says what it has yet to ship", p.name, p.at.name)
		}
		steps = append(steps, step{pipe: p, done: "removed", statements: []string{(&sql.DropPipe{Name: p.name, IfExists: true}).String()}})
	}
	for i := range steps {
		if err := t.planAccountRemoval(ctx, &steps[i]); err != nil {
			return err
		}
	}
	return t.carryOut(ctx, steps)
}

// Skip has a pipe pass over a task that its sink refuses.
func (t *Tool) Skip(ctx context.Context, id, task string) error {
	pipes, err := t.choose(ctx, []string{id})
	if err != nil {
		return err
	}
	statement := "SKIP PIPE " + quoted(id) + " TASK " + literal(task)
	if err = t.carryOut(ctx, []step{{pipe: pipes[0], done: "skipped " + task, statements: []string{statement}}}); err == nil {
		fmt.Fprintln(t.Log, "The source keeps these rows, and SHOW REPLICATION SKIPS lists the task. Once the cause is mended, tnode replica check --fix sends them.")
	}
	return err
}
