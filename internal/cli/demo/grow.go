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

const (
	grownHosts  = 4
	growVgroups = 8
	growConfig  = "balanceInterval 1\n" // by default the cluster would watch for ten minutes first

	warmUp     = 5 * time.Second  // for the stores to digest what they were filled with
	measureFor = 20 * time.Second // 2,000 writes, of which 20 are above the p99
	lookEvery  = 500 * time.Millisecond
	// stuckAfter without any change the demo stops waiting, and judges what there is.
	stuckAfter = 2 * time.Minute
)

// phase is a stretch of time whose writes are measured together.
type phase struct {
	name     string
	from, to time.Time
}

// grow is the other story: a pair with data and load is given two more hosts.
func (s *story) grow(ctx context.Context) error {
	if err := s.bootstrap(ctx, fmt.Sprintf("CREATE DATABASE demo REPLICA 2 VGROUPS %d", growVgroups), createCounted); err != nil {
		return err
	}
	l := &steady{client: s.client, base: time.Now().Add(-time.Hour).UnixMilli()}
	s.say("filling %d tables with %d MB", steadyTables, fillBytes/1_000_000)
	if err := l.fill(ctx); err != nil {
		return err
	}
	if _, err := s.showCensus(ctx, s.rig.hosts[:2]); err != nil {
		return err
	}
	syscall.Sync() // or the filling reaches the disk while the pair is measured, and flatters the ratio
	s.say("from now on %d writes a second of %d rows each; measuring the pair", steadyRate, steadyRows)
	var phases []phase
	err := l.during(ctx, func(ctx context.Context) (err error) {
		phases, err = s.phases(ctx)
		return err
	})
	if err != nil {
		return err
	}
	s.sayLatencies(l, phases)
	return s.grownVerdict(ctx, l)
}

// phases lets the pair work, makes four hosts of it, and lets those work.
func (s *story) phases(ctx context.Context) ([]phase, error) {
	if err := loop.Pause(ctx, warmUp+measureFor); err != nil {
		return nil, err
	}
	calmUntil := time.Now()
	if err := s.start(s.rig.hosts[2:]...); err != nil {
		return nil, err
	}
	for _, h := range s.rig.hosts[2:] {
		if err := s.exec(ctx, "CREATE DNODE '"+h.listen+"'"); err != nil {
			return nil, err
		}
	}
	s.say("nothing more is typed but SHOW")
	moving, err := s.watchMoves(ctx)
	if err != nil {
		return nil, err
	}
	s.say("nothing moves any more; measuring the four")
	return []phase{
		{"before", calmUntil.Add(-measureFor), calmUntil}, moving, {"after", moving.to, moving.to.Add(measureFor)},
	}, loop.Pause(ctx, measureFor)
}

// watchMoves shows the plan and every change, until all hosts have their part and nothing
// is left to do. It returns the time from the first plan for all four on.
func (s *story) watchMoves(ctx context.Context) (phase, error) {
	moving, planned, shown := phase{name: "while moving", from: time.Now()}, false, ""
	for changed := time.Now(); time.Since(changed) < stuckAfter; {
		var plan, groups, tasks *client.Rows
		err := loop.Pause(ctx, lookEvery)
		show := func(what string) (rows *client.Rows) {
			if err == nil {
				rows, err = s.client.Query(ctx, "SHOW "+what)
			}
			return rows
		}
		dnodes := show("DNODES")
		if plan, groups, tasks = show("BALANCE PLAN"), show("demo.VGROUPS"), show("TRANSACTIONS"); err != nil {
			return moving, fmt.Errorf("watch the moves: %w", err)
		}
		empty := all(plan, "kind", "none")
		if !planned && !empty && all(dnodes, "status", "ready") {
			planned, moving.from = true, time.Now()
			s.sayPlan(plan)
		}
		shares := sharesOf(groups)
		if line := shares.String(); line != shown {
			shown, changed = line, time.Now()
			s.say("%s", line)
		}
		if empty && len(tasks.Data) == 0 && shares.spread() == nil {
			break
		}
	}
	moving.to = time.Now()
	return moving, nil
}

func (s *story) sayPlan(plan *client.Rows) {
	s.say("SHOW BALANCE PLAN (hosts A to D are dnodes 1 to 4)")
	for i := range plan.Data {
		cell := func(name string) string { return plan.Text(i, plan.Index(name)) }
		bytes, _ := plan.Int(i, plan.Index("bytes"))
		s.say("  %-7s of vgroup %s, %s to %s, %2d MB: %s", cell("kind"), cell("vgroup_id"), cell("from_dnode"), cell("to_dnode"), bytes/1_000_000, cell("reason"))
	}
}

// sayLatencies compares each phase with the first. It judges nothing: here all hosts share
// their processors and their disk, with each other and with whatever else runs.
func (s *story) sayLatencies(l *steady, phases []phase) {
	ms := func(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1000) }
	before := l.between(phases[0].from, phases[0].to)
	s.say("%s writes       p50       p99   longest   p99 against before", strings.Repeat(" ", 12))
	for _, p := range phases {
		x := l.between(p.from, p.to)
		s.say("%-12s %6d %9s %9s %9s   %.2f x", p.name, x.writes, ms(x.p50), ms(x.p99), ms(x.longest), float64(x.p99)/float64(before.p99))
	}
	s.say("(from when a write was due; all hosts share this machine's processors and disk)")
}
