package demo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/sites"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the scenario of tnode demo sites. It kills the primary site, restarts it, and then
// switches over to the other site. Meanwhile a sites.Load writes numbered rows, to detect any loss.

// hostSites holds the sites of dnodes 1 to 4.
var hostSites = []string{"a", "a", "b", "b"}

const (
	sitesVgroups = 4
	// sitesTimeout includes the quiet period after which masters return to the primary site.
	sitesTimeout = time.Minute
)

// twoSites runs the scenario, and verifies the acknowledged rows after each step.
func (s *scenario) twoSites(ctx context.Context) error {
	if err := s.bootstrapSites(ctx); err != nil {
		return err
	}
	load, err := sites.NewLoad(ctx, s.client, database, sitesVgroups)
	if err != nil {
		return err
	}
	s.logf("writing numbered rows to every vgroup")
	for _, step := range []func(context.Context) error{s.killSite, s.restartSite, s.switchOver} {
		stall, err := load.During(ctx, failoverTimeout, step)
		if err != nil {
			return err
		}
		acked, lost, err := load.Count(ctx)
		if err != nil {
			return err
		}
		s.logf("the longest write took %d ms; rows acknowledged %d, lost %d", stall.Milliseconds(), acked, lost)
		if lost != 0 {
			s.logf("VERDICT  FAILED")
			return errLost
		}
	}
	s.logf("VERDICT  no write failed and no row was lost in a site failure and a switchover")
	return nil
}

// bootstrapSites forms a cluster of two hosts in each site, with all masters in site a.
func (s *scenario) bootstrapSites(ctx context.Context) error {
	if err := s.start(append([]*process{s.rig.arbitrator}, s.rig.hosts...)...); err != nil {
		return err
	}
	s.logf("dnodes 1 and 2 are in site a, dnodes 3 and 4 in site b")
	if err := s.admit(ctx, s.rig.hosts[1:]...); err != nil {
		return err
	}
	err := await(ctx, "all hosts replicate the metadata", sitesTimeout, func(ctx context.Context) (bool, error) {
		mnodes, err := s.client.Query(ctx, "SHOW MNODES")
		return err == nil && len(mnodes.Data) == len(hostSites) && allRowsMatch(mnodes, "role", "master", "slave"), err
	})
	if err != nil {
		return err
	}
	createDatabase := fmt.Sprintf("CREATE DATABASE demo REPLICA 4 VGROUPS %d", sitesVgroups)
	if err := s.exec(ctx, "ALTER CLUSTER PRIMARY SITE 'a'", createDatabase); err != nil {
		return err
	}
	return s.awaitMasters(ctx, "a", "sync")
}

func (s *scenario) killSite(ctx context.Context) error {
	if err := loop.Pause(ctx, steadyPeriod); err != nil {
		return err
	}
	if err := s.sitesTool().AwaitReady(ctx, "b"); err != nil {
		return err
	}
	for _, h := range s.rig.hosts[:2] {
		if _, err := h.kill(); err != nil {
			return err
		}
	}
	s.logf("SIGKILL dnodes 1 and 2, the whole primary site")
	if err := s.awaitMasters(ctx, "b", "async"); err != nil {
		return err
	}
	return loop.Pause(ctx, steadyPeriod)
}

func (s *scenario) restartSite(ctx context.Context) error {
	if err := s.start(s.rig.hosts[:2]...); err != nil {
		return err
	}
	return s.awaitMasters(ctx, "a", "sync")
}

func (s *scenario) switchOver(ctx context.Context) error {
	tool := s.sitesTool()
	if err := tool.AwaitReady(ctx, "b"); err != nil {
		return err
	}
	s.logf("tnode switchover --to b")
	_, err := tool.Switchover(ctx, "b")
	return err
}

// sitesTool returns a tool that queries dnode 4, which is never killed.
func (s *scenario) sitesTool() *sites.Tool {
	return &sites.Tool{Client: s.client, Hosts: []string{s.rig.hosts[3].http}, Out: s.journal}
}

// awaitMasters waits until dnode 4 reports all masters in one site, and the given replication mode.
func (s *scenario) awaitMasters(ctx context.Context, site, mode string) error {
	const groups = sitesVgroups + 1 // and the metadata
	what := fmt.Sprintf("all %d masters are in site %s, mode %s", groups, site, mode)
	err := await(ctx, what, sitesTimeout, func(ctx context.Context) (bool, error) {
		m, err := s.client.ReplicationMode(ctx, s.rig.hosts[3].http)
		hasAllMasters := func(x client.Site) bool { return x.Name == site && x.Masters == groups }
		return err == nil && m.State == mode && slices.ContainsFunc(m.Sites, hasAllMasters), err
	})
	if err == nil {
		s.logf("%s", what)
	}
	return err
}
