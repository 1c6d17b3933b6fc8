package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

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
