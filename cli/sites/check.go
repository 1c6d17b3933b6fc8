package sites

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the pre-checks of a switchover, a planned change of the primary site. They change
// nothing. When the switchover starts, the mnode's master makes its own checks, which include the
// placement rules.

// A check is the result of one pre-check.
type check struct {
	name     string
	problems []string // empty if it passed
}

func (c check) failed() bool { return len(c.problems) > 0 }

// checkAttempts is how often Check runs failing pre-checks. They measure response times, so one slow
// disk sync can fail an attempt.
const checkAttempts = 3

// Check prints the pre-checks of a switchover to a site, and returns an error if one fails.
func (t *Tool) Check(ctx context.Context, to string) error {
	for attempt := 1; ; attempt++ {
		checks, err := t.runChecks(ctx, to)
		if err != nil {
			return err
		}
		if attempt == checkAttempts || !slices.ContainsFunc(checks, check.failed) {
			return t.printChecks(checks)
		}
	}
}

// AwaitReady waits until the pre-checks pass. If they do not within waitTimeout, it prints them and
// returns an error.
func (t *Tool) AwaitReady(ctx context.Context, to string) error {
	deadline := time.Now().Add(waitTimeout)
	for range loop.NowAndEvery(ctx, 5*pollInterval) {
		checks, err := t.runChecks(ctx, to)
		if err != nil || !slices.ContainsFunc(checks, check.failed) {
			return err
		}
		if time.Now().After(deadline) {
			return t.printChecks(checks)
		}
	}
	return ctx.Err()
}

func (t *Tool) printChecks(checks []check) (err error) {
	for _, c := range checks {
		result := "pass"
		if c.failed() {
			result, err = "fail", errors.New("a pre-check failed, so the switchover was not started")
		}
		t.print(result, c.name)
		for _, problem := range c.problems {
			t.print("  because", problem)
		}
	}
	return err
}

var errNoPrimary = errors.New("the cluster has no primary site: set one with ALTER CLUSTER PRIMARY SITE")

func (t *Tool) runChecks(ctx context.Context, to string) ([]check, error) {
	m, err := t.mode(ctx)
	if err != nil {
		return nil, err
	}
	if m.PrimarySite == "" {
		return nil, errNoPrimary
	}
	verdict, err := queryAnyHost(ctx, t, func(ctx context.Context, host string) (*client.Verdict, error) {
		return t.Client.SafeSite(ctx, host, m.PrimarySite)
	})
	if err != nil {
		return nil, err
	}
	status, err := queryAnyHost(ctx, t, t.Client.Status)
	if err != nil {
		return nil, err
	}
	obstacles, err := placementObstacles(m, to)
	if err != nil {
		return nil, err
	}
	var sites, unready []string
	inSite := map[string]bool{} // by machine name; a learner in a third location may be offline
	for _, s := range m.Sites {
		sites = append(sites, s.Name)
		for _, n := range s.Dnodes {
			inSite[meta.MachineName(id.Host(n))] = true
		}
	}
	for _, machine := range status.Machines {
		if inSite[machine.Name] && machine.State != "ready" {
			unready = append(unready, fmt.Sprintf("%s (%s) is %s", machine.Name, machine.EndPoint, machine.State))
		}
	}
	unless := func(ok bool, format string, args ...any) []string {
		if ok {
			return nil
		}
		return []string{fmt.Sprintf(format, args...)}
	}
	return []check{
		{"site " + to + " has hosts that can take over", append(obstacles, unless(slices.Contains(sites, to), "the sites are %s", strings.Join(sites, ", "))...)},
		{"no switchover is running", unless(!m.Switchover.Moving, "switchover %d to site %s has not ended", m.Switchover.Number, m.Switchover.To)},
		{"all hosts of both sites are ready", unready},
		{"every group is in sync in both sites", unless(m.State == "sync", "group %d is in mode %s: see tnode status", m.SlowestGroup, m.State)},
		{"every group can commit without site " + m.PrimarySite, verdict.Reasons},
	}, nil
}

// placementObstacles lists the drain and the rules that keep the masters out of site to. It does not
// evaluate rules for a rack; the master does when the switchover starts.
func placementObstacles(m *client.ReplicationMode, to string) (list []string, _ error) {
	var placement meta.Placement
	if err := json.Unmarshal(m.Placement, &placement); err != nil {
		return nil, fmt.Errorf("read the placement: %w", err)
	}
	placement.Primary = to
	for _, s := range m.Sites {
		if s.Name == to && !s.DrainedSince.IsZero() {
			list = append(list, "it is drained: run tnode undrain --site "+to)
		}
		for _, n := range s.Dnodes {
			if d := (meta.Dnode{ID: id.Host(n), Labels: meta.Labels{Site: s.Name}}); s.Name != to && placement.Role(d) == meta.Voter {
				list = append(list, fmt.Sprintf("a rule makes dnode %d in site %s a voter: see tnode placement show", n, s.Name))
			}
		}
	}
	return list, nil
}
