package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file holds the scenario of -sites: one cluster with two data hosts in each of two sites, and
// the arbitrator in a third place. Only the main goroutine uses its state. Besides the common
// checks, it checks these invariants of docs/internals/sites.md:
//
//	S1  each site holds half of every vgroup                  checkPlacement
//	S5  after healing, all masters are in the primary site    checkPlacement
//	S7  after a cut in mode sync, one site serves all tables  cutInSync

const east, west = "east", "west"

var (
	siteHosts = map[string][]string{east: {rig.A, rig.C}, west: {rig.B, rig.D}}
	otherSite = map[string]string{east: west, west: east}
)

// siteDelay is the one-way latency between any two of the three places, about that of 1,000 km of fiber.
const siteDelay = 5 * time.Millisecond

// Keys of tally.counts.
const (
	switchedOver = "completed switchover"
	cutUnited    = "cut in mode sync with all masters in one site"
	cutDivided   = "cut in mode sync with masters in both sites"
)

// sitesScenario uses the operator and the checks of a growScenario whose members never change.
type sitesScenario struct {
	*growScenario
	mode *client.ReplicationMode // at the last awaitSteady
}

func sitesSetup() setup {
	set := growSetup()
	set.sites, set.prepare = siteHosts, prepareSites
	set.newScenario = func(cl *cluster) scenario {
		return &sitesScenario{growScenario: &growScenario{cluster: cl, tally: newTally(), members: fourHosts, running: fourHosts}}
	}
	return set
}

// prepareSites adds the latency and the second host of each site, and names the primary site.
func prepareSites(ctx context.Context, r *rig.Rig) error {
	errs := []error{r.Degrade(rig.Arbitrator, fourHosts, rig.Line{Delay: siteDelay})}
	for site, hosts := range siteHosts {
		for _, name := range hosts {
			errs = append(errs, r.Degrade(name, outside(site), rig.Line{Delay: siteDelay}))
		}
	}
	for _, name := range []string{rig.C, rig.D} {
		errs = append(errs, r.Start(name), r.Admit(ctx, rig.A, name))
	}
	for _, name := range fourHosts { // a host accepts the statement only after it has joined
		errs = append(errs, r.SQL(ctx, name, fmt.Sprintf("ALTER CLUSTER PRIMARY SITE '%s'", east)))
	}
	return errors.Join(errs...)
}

// outside returns the machines that are not in site.
func outside(site string) []string {
	return append([]string{rig.Arbitrator}, siteHosts[otherSite[site]]...)
}

// injectFaults runs a switchover, a cut in mode sync, and random faults. Odd rounds start with a
// switchover that a fault interrupts.
func (s *sitesScenario) injectFaults(ctx context.Context, n int) (string, error) {
	type step = func(context.Context) error
	steps := []step{s.awaitSteady, s.switchover, s.awaitSteady, s.cutInSync}
	if n%2 == 1 {
		steps = []step{s.awaitSteady, s.switchover, s.randomFault, s.awaitSteady, s.cutWithDividedMasters}
	}
	for _, do := range slices.Concat(steps, slices.Repeat([]step{s.randomFault}, *faultsPerRound), []step{s.awaitSteady}) {
		if err := errors.Join(do(ctx), s.checkAlive(), ctx.Err()); err != nil {
			return "failed", fmt.Errorf("%w\nlast layout: %+v", err, s.layout)
		}
	}
	return "primary site " + s.mode.PrimarySite, nil
}

// steadyTimeout allows for the longest back-offs after repeated faults: 30 s until the arbitrator is
// released, and a quiet period of a minute until masters return.
const steadyTimeout = recoveryTimeout + 90*time.Second

// awaitSteady waits until all groups are in sync and led from the primary site. That must be the
// target of the last switchover, or its origin if it was rolled back.
func (s *sitesScenario) awaitSteady(ctx context.Context) error {
	c, err := s.Client(fourHosts...)
	if err != nil {
		return err
	}
	defer c.Close()
	return s.awaitLayout(ctx, steadyTimeout, func(l layout) error {
		mode, err := c.ReplicationMode(ctx, s.EndPoint(l.master))
		if err != nil {
			return err
		}
		last := mode.Switchover
		want, outcome := cmp.Or(last.To, east), switchedOver
		if last.Failure != "" {
			want, outcome = last.From, "switchover rolled back: "+last.Failure
		}
		if mode.State != "sync" || last.Moving || mode.PrimarySite != want {
			return fmt.Errorf("mode %s, primary site %s, switchover %+v", mode.State, mode.PrimarySite, last)
		}
		if err := errors.Join(l.checkSettled(fourHosts), l.checkPlacement(want)); err != nil {
			return err
		}
		if s.mode != nil && s.mode.Switchover != last {
			s.tally.counts[outcome]++
		}
		s.mode = mode
		logf("in sync, all masters in %s", want)
		return nil
	})
}

// checkPlacement returns an error unless the primary site has all masters and half of each vgroup.
func (l layout) checkPlacement(primary string) error {
	hosts := siteHosts[primary]
	misplaced := l.where(func(g group) bool {
		return !slices.Contains(hosts, g.master) || 2*len(without(g.hosts, hosts...)) != len(g.hosts)
	})
	if len(misplaced) > 0 || !slices.Contains(hosts, l.master) {
		return fmt.Errorf("the primary site has the hosts %v; mnode master: %s, misplaced vgroups: %+v", hosts, l.master, misplaced)
	}
	return nil
}

// switchover starts a switchover to the other site, and does not wait for its end.
func (s *sitesScenario) switchover(ctx context.Context) error {
	return s.execWithRetry(ctx, fmt.Sprintf("ALTER CLUSTER SWITCHOVER TO '%s'", otherSite[s.mode.PrimarySite]))
}

// cutWithDividedMasters is like cutInSync, but first drains a host of the primary site. The vgroups
// that have no other replica there are then led from the other site.
func (s *sitesScenario) cutWithDividedMasters(ctx context.Context) error {
	drained := pick(s.random, s.layout.where(func(g group) bool { return len(g.hosts) == 2 })).master
	alter := "ALTER DNODE " + s.layout.dnodes[drained].id
	if err := s.execWithRetry(ctx, alter+" DRAIN"); err != nil {
		return err
	}
	err := s.awaitLayout(ctx, steadyTimeout, func(l layout) error {
		if l.master == drained || len(l.where(func(g group) bool { return !g.healthy || g.master == drained })) > 0 {
			return fmt.Errorf("%s is not drained, or a vgroup is not in sync", drained)
		}
		return nil
	})
	if err == nil {
		err = s.cutInSync(ctx)
	}
	return errors.Join(err, s.execWithRetry(ctx, alter+" UNDRAIN"))
}

// cutInSync cuts the link between the sites until one of them serves every table.
func (s *sitesScenario) cutInSync(ctx context.Context) error {
	kind := cutUnited
	if s.layout.checkPlacement(s.mode.PrimarySite) != nil {
		kind = cutDivided
	}
	heal, err := cuttingSiteLink(s.cluster)
	if err != nil {
		return err
	}
	logf("%s", kind)
	s.tally.counts[kind]++
	site := s.mode.PrimarySite
	failures := map[string]error{}
	err = await(ctx, recoveryTimeout, func() error {
		if failures[site] = s.checkServes(ctx, site); failures[site] == nil {
			logf("%s serves every table", site)
			return nil
		}
		site = otherSite[site]
		return fmt.Errorf("no site serves every table: %v", failures)
	})
	return errors.Join(err, heal())
}

// checkServes returns an error unless site can write and read every table. The write
// deletes a time range that has no rows, so it does not affect the other checks.
func (s *sitesScenario) checkServes(ctx context.Context, site string) error {
	var tables []string
	for i := range *writers {
		tables = append(tables, table(i))
	}
	for key := range *keys {
		tables = append(tables, registerTable(key))
	}
	for i, t := range tables {
		name := siteHosts[site][i%2]
		for _, statement := range []string{fmt.Sprintf("DELETE FROM %s WHERE ts = %d", t, firstRow-1), "SELECT COUNT(*) FROM " + t} {
			if _, err := query(ctx, s.load.client, s.EndPoint(name), statement); err != nil {
				return fmt.Errorf("%s at %s: %w", statement, name, err)
			}
		}
	}
	return nil
}

// randomFault injects and heals the next fault. Half of the faults hit a site or the link between
// the sites, and the others hit single machines.
func (s *sitesScenario) randomFault(ctx context.Context) error {
	x := pick(s.random, fourHosts)
	others := without(fourHosts, x)
	lists := [][][]fault{
		matchingFaults(siteFaults(pick(s.random, []string{east, west})), *only),
		matchingFaults(hostFaults(x, pick(s.random, others), others), *only),
	}
	if lists = slices.DeleteFunc(lists, func(kinds [][]fault) bool { return len(kinds) == 0 }); len(lists) == 0 {
		return fmt.Errorf("no fault is called %q", *only)
	}
	kinds := lists[s.faults%len(lists)]
	f := pick(s.random, kinds[s.faults/len(lists)%len(kinds)])
	logf("%s", f)
	return s.injectAndHeal(ctx, f)
}

// siteFaults returns the faults of a whole site, and of the link between the sites.
func siteFaults(site string) []fault {
	hosts := siteHosts[site]
	return []fault{
		{"kill site", site, killing(hosts...)},
		{"freeze site", site, freezing(hosts...)},
		{"isolate site", site, func(cl *cluster) (func() error, error) { return cl.Heal, cl.CutBetween(hosts, outside(site)) }},
		{"flap site link", "", flappingSiteLink},
		{"cut site link", "", cuttingSiteLink},
		{"power cut of site", site, powerCut(hosts...)},
	}
}

func cuttingSiteLink(cl *cluster) (func() error, error) {
	return cl.Heal, cl.CutBetween(siteHosts[east], siteHosts[west])
}

// flappingSiteLink cuts and restores the link several times, for periods both shorter and longer
// than the election timeout. It leaves the link cut.
func flappingSiteLink(cl *cluster) (func() error, error) {
	for range 4 {
		heal, err := cuttingSiteLink(cl)
		cl.pause(context.Background(), 1500*time.Millisecond)
		if err := errors.Join(err, heal()); err != nil {
			return nil, err
		}
		cl.pause(context.Background(), time.Second)
	}
	return cuttingSiteLink(cl)
}

func (s *sitesScenario) vacuous() error {
	for _, what := range []string{switchedOver, cutUnited, cutDivided} {
		if s.tally.counts[what] == 0 {
			return fmt.Errorf("vacuous: saw no %s", what)
		}
	}
	for _, f := range siteFaults(east) {
		if s.kinds[f.kind] == 0 {
			return fmt.Errorf("vacuous: saw no fault %q", f.kind)
		}
	}
	if *length >= longRun {
		return s.checkMinimums()
	}
	return nil
}
