package demo

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the scenario of tnode demo grow. It adds two hosts under a steady write load
// (steadyload.go), and prints the latency before, during and after rebalancing. It verifies the
// result with a census, a list of every host's replicas (census.go).

const (
	grownHosts  = 4
	growVgroups = 8
	growConfig  = "balanceInterval 1\n" // by default the balancer observes for ten minutes first

	warmUp           = 5 * time.Second  // lets the stores finish processing the initial data
	measureDuration  = 20 * time.Second // 2,000 writes, of which 20 are above the p99
	movePollInterval = 500 * time.Millisecond
	// progressTimeout is how long the demo waits without progress before it evaluates the result.
	progressTimeout = 2 * time.Minute
)

// phase is a time interval whose writes are measured together.
type phase struct {
	name     string
	from, to time.Time
}

// grow runs the scenario that adds two hosts to a two-host cluster under load.
func (s *scenario) grow(ctx context.Context) error {
	if err := s.bootstrap(ctx, fmt.Sprintf("CREATE DATABASE demo REPLICA 2 VGROUPS %d", growVgroups), createNumbered); err != nil {
		return err
	}
	l := &steadyLoad{client: s.client, base: time.Now().Add(-time.Hour).UnixMilli()}
	s.logf("filling %d tables with %d MB", steadyTables, fillBytes/1_000_000)
	if err := l.fill(ctx); err != nil {
		return err
	}
	if _, err := s.showCensus(ctx, s.rig.hosts[:2]); err != nil {
		return err
	}
	syscall.Sync() // flushing the initial data later would inflate the baseline latency
	s.logf("starting %d writes per second of %d rows each; measuring with two hosts", steadyRate, steadyRows)
	var phases []phase
	err := l.during(ctx, func(ctx context.Context) (err error) {
		phases, err = s.runPhases(ctx)
		return err
	})
	if err != nil {
		return err
	}
	s.printLatencies(l, phases)
	return s.verifyGrowth(ctx, l)
}

// runPhases measures two hosts, adds two more, waits for rebalancing, and measures all four. It
// returns the three intervals.
func (s *scenario) runPhases(ctx context.Context) ([]phase, error) {
	if err := loop.Pause(ctx, warmUp+measureDuration); err != nil {
		return nil, err
	}
	baselineEnd := time.Now()
	if err := s.start(s.rig.hosts[2:]...); err != nil {
		return nil, err
	}
	if err := s.createDnodes(ctx, s.rig.hosts[2:]...); err != nil {
		return nil, err
	}
	s.logf("from here on, only SHOW statements are run")
	moving, err := s.watchMoves(ctx)
	if err != nil {
		return nil, err
	}
	s.logf("no more moves; measuring with four hosts")
	return []phase{
		{"before", baselineEnd.Add(-measureDuration), baselineEnd}, moving, {"after", moving.to, moving.to.Add(measureDuration)},
	}, loop.Pause(ctx, measureDuration)
}

// watchMoves prints the balance plan and each change in placement, until the data is balanced and
// no task remains. The returned phase starts with the first plan that covers all four hosts.
func (s *scenario) watchMoves(ctx context.Context) (phase, error) {
	moving, planned, shown := phase{name: "while moving", from: time.Now()}, false, ""
	for changed := time.Now(); time.Since(changed) < progressTimeout; {
		err := loop.Pause(ctx, movePollInterval)
		show := func(what string) (rows *client.Rows) {
			if err == nil {
				rows, err = s.client.Query(ctx, "SHOW "+what)
			}
			return rows
		}
		dnodes := show("DNODES")
		plan, groups, tasks := show("BALANCE PLAN"), show("demo.VGROUPS"), show("TRANSACTIONS")
		if err != nil {
			return moving, fmt.Errorf("watch the moves: %w", err)
		}

		empty := allRowsMatch(plan, "kind", "none")
		if !planned && !empty && allRowsMatch(dnodes, "status", "ready") {
			planned, moving.from = true, time.Now()
			s.printPlan(plan)
		}

		shares := sharesOf(groups)
		if line := shares.String(); line != shown {
			shown, changed = line, time.Now()
			s.logf("%s", line)
		}
		if empty && len(tasks.Data) == 0 && shares.checkBalanced() == nil {
			break
		}
	}

	moving.to = time.Now()
	return moving, nil
}

func (s *scenario) printPlan(plan *client.Rows) {
	s.logf("SHOW BALANCE PLAN")
	for i := range plan.Data {
		cell := func(name string) string { return plan.Text(i, plan.Index(name)) }
		bytes, _ := plan.Int(i, plan.Index("bytes"))
		s.logf("  %-7s of vgroup %s, %s to %s, %2d MB: %s",
			cell("kind"), cell("vgroup_id"), cell("from_dnode"), cell("to_dnode"), bytes/1_000_000, cell("reason"))
	}
}

// printLatencies prints the latencies of each phase relative to the first. They do not affect the
// verdict, because the hosts share processors and a disk with each other and with other programs.
func (s *scenario) printLatencies(l *steadyLoad, phases []phase) {
	ms := func(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1000) }
	before := l.between(phases[0].from, phases[0].to)
	s.logf("%s writes       p50       p99   longest   p99 vs. before", strings.Repeat(" ", 12))
	for _, p := range phases {
		x := l.between(p.from, p.to)
		s.logf("%-12s %6d %9s %9s %9s   %.2f x", p.name, x.writes, ms(x.p50), ms(x.p99), ms(x.longest), float64(x.p99)/float64(before.p99))
	}
	s.logf("(measured from each write's scheduled time; all hosts share this machine's processors and disk)")
}

// verifyGrowth reads every row back and checks each host's replicas.
func (s *scenario) verifyGrowth(ctx context.Context, l *steadyLoad) error {
	c, err := s.showCensus(ctx, s.rig.hosts)
	if err != nil {
		return err
	}
	var acked int64
	var perTable []int64
	for _, table := range l.tables {
		acked += table.acked
		perTable = append(perTable, table.acked)
	}
	lost, err := s.countMissing(ctx, l.base, perTable)
	if err != nil {
		return err
	}
	s.logf("rows acknowledged %d, lost %d", acked, lost)
	if err := c.verify(acked, lost); err != nil {
		s.logf("VERDICT  FAILED")
		return err
	}
	s.logf("VERDICT  nothing lost: every row is on two identical replicas, and all four hosts have replicas and leaders")
	return nil
}
