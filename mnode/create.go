package mnode

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file runs CREATE DATABASE on the master, in the goroutine that called Master.Exec. It
// chooses the hosts, proposes the command and waits until the vgroups are in service. Plan forms
// the vgroups (planner.create), so the creation continues if the caller stops waiting.

// createDatabase creates a database and waits until it is usable, for at most createTimeout.
func (s *Master) createDatabase(ctx context.Context, request Request, c CreateDatabase) (Result, error) {
	waiting, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	if err := s.awaitDnodes(waiting, c); err != nil {
		return Result{}, err
	}
	result, err := s.proposeDatabase(waiting, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}
	return result, s.awaitInService(waiting, c.Name)
}

// proposeDatabase chooses the hosts of the vgroups and proposes c, retrying if the placement is
// stale. Calls are serialized, so that each placement accounts for the previous one.
func (s *Master) proposeDatabase(ctx context.Context, request Request, c CreateDatabase) (Result, error) {
	if err := c.Options.Check(); err != nil {
		return rejectWith(err), nil
	}
	select {
	case s.placing <- struct{}{}:
		defer func() { <-s.placing }()
	case <-ctx.Done():
		return Result{}, fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
	}
	return s.proposePlaced(ctx, request, func(v *View, f *Facts, hosts []id.Host) (_ Command, err error) {
		// For a retry or a command that fails anyway, apply determines the result.
		if c.Hosts, err = placeDatabase(c, v, f, hosts); err != nil && c.check(v) == nil && !v.hasResult(request) {
			return nil, err
		}
		return c, nil
	})
}

// proposePlaced proposes the command that place returns, or rejects the request with its error. It
// repeats both steps if the placement is stale by the time it is applied.
func (s *Master) proposePlaced(ctx context.Context, request Request, place func(*View, *Facts, []id.Host) (Command, error)) (Result, error) {
	for {
		hosts, err := s.awaitReports(ctx)
		if err != nil {
			return Result{}, err
		}
		c, err := place(s.mnode.View(), new(s.Facts()), hosts)
		if err != nil {
			return rejectWith(err), nil
		}
		result, err := s.propose(ctx, request, c)
		if err != nil || !errors.Is(result.Error(), errStale) {
			return result, err
		}
	}
}

// awaitReports returns the available hosts. A new master first waits for the initial reports, so
// that it does not skip a host that has not reported yet.
func (s *Master) awaitReports(ctx context.Context) ([]id.Host, error) {
	for range s.changes(ctx) {
		if err := s.checkLeader(); err != nil {
			return nil, err
		}
		f := s.Facts()
		if hosts, known := f.availableHosts(time.Now(), s.mnode.View()); known && len(hosts) > 0 {
			return hosts, nil
		}
	}
	return nil, fmt.Errorf("find hosts for a database: %w", ctx.Err())
}

// awaitDnodes waits while c needs a dnode that was created but has not joined yet. Joining takes up
// to a second, and scripts run CREATE DATABASE right after CREATE DNODE. It does not wait if c has
// any other error, which apply then reports.
func (s *Master) awaitDnodes(ctx context.Context, c CreateDatabase) error {
	var unjoined []string
	for range s.changes(ctx) {
		if err := s.checkLeader(); err != nil {
			return err
		}
		v := s.mnode.View()
		unjoined = unjoinedDnodes(v)
		missing := c.Options.Replica - len(v.eligibleHosts())
		if !errors.Is(c.check(v), &Error{Code: CodeOutOfDnodes}) || len(unjoined) < missing {
			return nil
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fail(CodeOutOfDnodes, "more dnodes are needed: %d for REPLICA %d; not reported yet: %s; check that tnode is running there",
			c.Options.Replica, c.Options.Replica, strings.Join(unjoined, ", "))
	}
	return fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
}

// unjoinedDnodes returns the display names of the dnodes that were created but have never joined.
func unjoinedDnodes(v *View) []string {
	var names []string
	for _, d := range v.Live() {
		if d.UUID.IsZero() && !d.Dropping {
			names = append(names, fmt.Sprintf("dnode %d (%s)", d.ID, d.EndPoint))
		}
	}
	return names
}

// awaitInService waits until the database is in service. It fails if this host loses leadership and
// so stops receiving reports; a retry of the request then waits on the next master.
func (s *Master) awaitInService(ctx context.Context, database string) error {
	for range s.changes(ctx) {
		if err := s.checkLeaderAfterPropose(); err != nil {
			return err
		}
		f, v := s.Facts(), s.mnode.View()
		if _, ok := v.Database(database); !ok || inService(time.Now(), v, &f, database) {
			return nil // in service, or dropped during creation
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fail(CodeCreating, "Database in creating status: %s is still being created, see SHOW CLUSTER DATABASES%s", database, s.createWaitReason(s.mnode.View(), database))
	}
	return fmt.Errorf("create database %s: %w", database, ctx.Err())
}

// createWaitReason returns a message suffix with the reason the creation is blocked, or "" if it
// is unknown.
func (s *Master) createWaitReason(v *View, database string) string {
	for _, t := range s.Tasks() {
		if g, ok := v.Group(t.Group); ok && g.Database == database && t.Waiting != "" {
			return "; reason: " + t.Waiting
		}
	}
	return ""
}

// inService reports whether every vgroup of a database has a leader and all its data members report
// a formed replica.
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
			if report, has := r.Group(g.ID); !has || !report.Formed || report.Leader.IsZero() {
				return false
			}
		}
	}
	return true
}
