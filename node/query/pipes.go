package query

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/show"
)

// This file has the helpers of admin.go for CREATE, ALTER, START, STOP, DROP and SKIP PIPE. A pipe
// replicates databases to another cluster, the sink, with one stream for each vgroup.
//
// The mnode owns the settings of pipes, and no state is kept here. But streams run on all hosts,
// whose metadata may lag. ExecEverywhere therefore waits for the reachable hosts, so that they do
// not send a row that is written after STOP PIPE has returned.

// Pipes queries all hosts about their streams. It skips hosts that do not respond promptly.
type Pipes interface {
	show.Pipes
	// PropagateChanges returns once all responsive hosts replicate according to this host's metadata.
	PropagateChanges(ctx context.Context)
	// RefusedEntries returns the Skip that would unblock a stream whose sink rejects entries, or the
	// zero value if no Skip would help.
	RefusedEntries(ctx context.Context, pipe uint64, g id.Group) meta.Skip
}

// ExecEverywhere runs a command that changes replication or write access. It returns once
// all reachable hosts have applied it.
func (e *Engine) ExecEverywhere(ctx context.Context, c command.Command) error {
	if err := e.cluster.Exec(ctx, c); err != nil {
		return err
	}
	e.config.Pipes.PropagateChanges(ctx)
	return nil
}

// pipeChange converts the options of CREATE PIPE or ALTER PIPE for the mnode.
func (e *Engine) pipeChange(source sql.PipeSource, sink sql.PipeSink) (command.PipeChange, error) {
	if ca := sink.CA; ca != nil && *ca != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(*ca)) {
		return command.PipeChange{}, &sql.Error{
			Code: errcode.Invalid,
			Text: "Invalid parameters: 'sink.ssl.ca' contains no certificate: give the contents of the PEM file, not its name",
		}
	}
	isOn := func(option *bool) bool { return option != nil && *option }
	return command.PipeChange{
		Databases: source.Databases, Forwarding: source.Forwarding, Users: source.Users,
		Hosts: sink.Hosts, User: sink.User, Password: sink.Password, CA: sink.CA, Merge: sink.Merge, Interval: sink.Interval,
		MergeUsers: isOn(source.Users) && isOn(sink.Merge) && e.cluster.View().Level.Has(level.Eighth),
	}, nil
}

// createPipe runs CREATE PIPE. The present databases need the sink's consent, unless the statement merges them.
func (e *Engine) createPipe(ctx context.Context, q *sql.CreatePipe) error {
	change, err := e.pipeChange(q.Source, q.Sink)
	if err != nil {
		return err
	}
	change.All = len(change.Databases) == 0
	c := command.CreatePipe{
		Name: q.Name, Lenient: q.IfNotExists, Change: change, Suffix: q.Sink.Suffix,
		NoRemovals: q.Source.Removals != nil && !*q.Source.Removals,
	}
	merges, selection := change.Merge != nil && *change.Merge, meta.Pipe{All: change.All, Databases: change.Databases}
	for _, db := range e.cluster.View().Databases {
		if selection.Selects(db.Name) && (!merges || change.All && db.NoReplicate) {
			c.NewDatabases = append(c.NewDatabases, db.Name)
		}
	}
	return e.ExecEverywhere(ctx, c)
}

// skipPipeTask runs SKIP PIPE, which unblocks a stream by omitting a task: a range of log entries.
// For example, task '2-938' begins at entry 938 of vgroup 2.
//
// The task is skipped only if the sink currently rejects it, so a mistyped or already delivered
// task loses no rows. Repeating the statement succeeds and has no effect.
func (e *Engine) skipPipeTask(ctx context.Context, s access.Session, q *sql.SkipPipe) error {
	view, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	p, err := view.Pipe(q.Name)
	if err != nil {
		return err
	}
	matchesTask := func(k meta.Skip) bool {
		return k.Number == p.Number && uint64(k.Group) == q.Vgroup && uint64(k.First) == q.Index
	}
	switch k := e.config.Pipes.RefusedEntries(ctx, p.Number, id.Group(q.Vgroup)); {
	case matchesTask(k):
		k.User = s.User
		return e.cluster.Exec(ctx, command.SkipEntries{Skip: k})
	case slices.ContainsFunc(view.Skips, matchesTask):
		return nil
	}
	return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
		"Invalid parameters: task '%d-%d' of pipe %s has not failed, or skipping would not help: "+
			"see SHOW REPLICATION TASKS for the statement to run", q.Vgroup, q.Index, p.Name)}
}
