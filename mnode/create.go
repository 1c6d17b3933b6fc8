package mnode

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// createDatabase answers when the database can be used.
func (s *Master) createDatabase(ctx context.Context, request Request, c CreateDatabase) (Result, error) {
	waiting, cancel := context.WithTimeout(ctx, createWait)
	defer cancel()
	if err := s.awaitDnodes(waiting, c); err != nil {
		return Result{}, err
	}
	result, err := s.proposeDatabase(waiting, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}
	return result, s.awaitService(waiting, c.Name)
}

// proposeDatabase chooses the hosts of the vgroups, and chooses anew if one is gone when
// the command meets the state. One database after the other: the next one counts the
// replicas of this one.
func (s *Master) proposeDatabase(ctx context.Context, request Request, c CreateDatabase) (Result, error) {
	if err := c.Options.Check(); err != nil {
		return refuseWith(err), nil
	}
	select {
	case s.placing <- struct{}{}:
		defer func() { <-s.placing }()
	case <-ctx.Done():
		return Result{}, fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
	}
	for {
		hosts, err := s.awaitReports(ctx)
		if err != nil {
			return Result{}, err
		}
		v, f := s.mnode.View(), s.Facts()
		// A repetition, or a command that fails anyway, gets its answer from the log.
		if c.Hosts, err = c.place(v, &f, hosts); err != nil && c.check(v) == nil && !v.answered(request) {
			return refuseWith(err), nil
		}
		result, err := s.propose(ctx, request, c)
		if err != nil || !errors.Is(result.Error(), errStale) {
			return result, err
		}
	}
}

// awaitReports returns the hosts that answer. A new master waits for the first reports:
// a host that has only not spoken yet gets its replicas now.
func (s *Master) awaitReports(ctx context.Context) ([]id.Host, error) {
	for range s.changes(ctx) {
		if err := s.leading(); err != nil {
			return nil, err
		}
		f := s.Facts()
		if hosts, known := f.answering(time.Now(), s.mnode.View()); known && len(hosts) > 0 {
			return hosts, nil
		}
	}
	return nil, fmt.Errorf("find hosts for a database: %w", ctx.Err())
}

// awaitDnodes waits while a database needs a dnode that was created and has not
// come in yet: its host takes up to a second, and a script does not wait between
// CREATE DNODE and CREATE DATABASE. Whatever else is wrong with the command is
// said at once, by the command itself.
func (s *Master) awaitDnodes(ctx context.Context, c CreateDatabase) error {
	var absent []string
	for range s.changes(ctx) {
		if err := s.leading(); err != nil {
			return err
		}
		v := s.mnode.View()
		absent = v.absent()
		missing := c.Options.Replica - len(v.holders())
		if !errors.Is(c.check(v), &Error{Code: CodeOutOfDnodes}) || len(absent) < missing {
			return nil
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fail(CodeOutOfDnodes, "more dnodes are needed: %d for REPLICA %d; not reported yet: %s; is tnode running there?",
			c.Options.Replica, c.Options.Replica, strings.Join(absent, ", "))
	}
	return fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
}

// absent names the dnodes that were created and whose hosts have never come.
func (v *View) absent() []string {
	var names []string
	for _, d := range v.Live() {
		if d.UUID.IsZero() && !d.Dropping {
			names = append(names, fmt.Sprintf("dnode %d (%s)", d.ID, d.EndPoint))
		}
	}
	return names
}

// awaitService waits until every vgroup of a database has a master and its members
// answer. A master that leads no more hears nothing of that: the same request
// waits with the next one.
func (s *Master) awaitService(ctx context.Context, database string) error {
	for range s.changes(ctx) {
		if err := s.leadsOn(); err != nil {
			return err
		}
		f, v := s.Facts(), s.mnode.View()
		if _, ok := v.Database(database); !ok || inService(time.Now(), v, &f, database) {
			return nil // dropped again while it was being made: that is its end, too
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fail(CodeCreating, "Database in creating status: %s is creating, see SHOW CLUSTER DATABASES%s", database, s.obstacle(s.mnode.View(), database))
	}
	return fmt.Errorf("create database %s: %w", database, ctx.Err())
}

// obstacle says what the creation of a database waits for, if it is known.
func (s *Master) obstacle(v *View, database string) string {
	for _, t := range s.Tasks() {
		if g, ok := v.Group(t.Group); ok && g.Database == database && t.Waiting != "" {
			return "; it waits: " + t.Waiting
		}
	}
	return ""
}

// inService reports whether every vgroup of a database has a master and all its
// data members answer.
func inService(now time.Time, v *View, f *Facts, database string) bool {
	for _, g := range v.Vgroups(database) {
		if g.State != Formed {
			return false
		}
		if _, _, led := f.leader(now, v, g); !led {
			return false
		}
		for _, m := range g.Data() {
			r, ok := f.Fresh(now, m.Dnode)
			if !ok {
				return false
			}
			if line, has := r.Group(g.ID); !has || !line.Formed || line.Leader.IsZero() {
				return false
			}
		}
	}
	return true
}
