package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the scenario of tnode demo --grow. It adds two hosts under a steady write load, and
// prints the latency before, during and after rebalancing. It also defines the census, a list of
// every host's replicas, which the default scenario uses for its verification too.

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
	if err := s.bootstrap(ctx, fmt.Sprintf("CREATE DATABASE demo REPLICA 2 VGROUPS %d", growVgroups), createCounted); err != nil {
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
		phases, err = s.phases(ctx)
		return err
	})
	if err != nil {
		return err
	}
	s.printLatencies(l, phases)
	return s.verifyGrowth(ctx, l)
}

// phases measures two hosts, adds two more, waits for rebalancing, and measures all four. It
// returns the three intervals.
func (s *scenario) phases(ctx context.Context) ([]phase, error) {
	if err := loop.Pause(ctx, warmUp+measureDuration); err != nil {
		return nil, err
	}
	baselineEnd := time.Now()
	if err := s.start(s.rig.hosts[2:]...); err != nil {
		return nil, err
	}
	for _, h := range s.rig.hosts[2:] {
		if err := s.exec(ctx, "CREATE DNODE '"+h.listen+"'"); err != nil {
			return nil, err
		}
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
		var plan, groups, tasks *client.Rows
		err := loop.Pause(ctx, movePollInterval)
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
	s.logf("SHOW BALANCE PLAN (hosts A to D are dnodes 1 to 4)")
	for i := range plan.Data {
		cell := func(name string) string { return plan.Text(i, plan.Index(name)) }
		bytes, _ := plan.Int(i, plan.Index("bytes"))
		s.logf("  %-7s of vgroup %s, %s to %s, %2d MB: %s", cell("kind"), cell("vgroup_id"), cell("from_dnode"), cell("to_dnode"), bytes/1_000_000, cell("reason"))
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

// errNotBalanced ends the demo with exit code 1.
var errNotBalanced = errors.New("the data was not rebalanced")

// shares holds each host's share of the database, in dnode order.
type shares [grownHosts]struct {
	replicas, leaders int
	rows              uint64 // set only by census.shares
}

// sharesOf parses the result of SHOW VGROUPS. A replica still being moved to a host is not counted.
func sharesOf(groups *client.Rows) (s shares) {
	for row := range groups.Data {
		for v := 1; v <= 2; v++ {
			dnode, _ := groups.Int(row, groups.Index(fmt.Sprintf("v%d_dnode", v)))
			if dnode < 1 || dnode > grownHosts {
				continue
			}
			s[dnode-1].replicas++
			if groups.Text(row, groups.Index(fmt.Sprintf("v%d_status", v))) == "master" {
				s[dnode-1].leaders++
			}
		}
	}
	return s
}

func (s shares) String() string {
	var replicas, leaders string
	for i, h := range s {
		replicas += fmt.Sprintf("  %c %d", 'A'+i, h.replicas)
		leaders += fmt.Sprintf("  %c %d", 'A'+i, h.leaders)
	}
	return "replicas" + replicas + "     leaders" + leaders
}

// checkBalanced returns errNotBalanced unless every host has at least half of an equal share of replicas
// and leaders. Vgroups differ in size, so the balancer does not aim for equal counts.
func (s shares) checkBalanced() error {
	const equal = growVgroups / grownHosts // equal share of leaders; that of replicas is twice as large
	for _, h := range s {
		if h.replicas < equal || h.leaders < equal/2 {
			return fmt.Errorf("%w: %s", errNotBalanced, s)
		}
	}
	return nil
}

// census holds the replicas that each host reports.
type census [][]client.Vnode

func (c census) shares() (s shares) {
	for i, own := range c {
		for _, v := range own {
			s[i].replicas++
			s[i].rows += v.Rows
			if v.Role == "master" {
				s[i].leaders++
			}
		}
	}
	return s
}

func (c census) byGroup() map[uint32][]client.Vnode {
	groups := map[uint32][]client.Vnode{}
	for _, own := range c {
		for _, v := range own {
			groups[v.Group] = append(groups[v.Group], v)
		}
	}
	return groups
}

// checkSettled returns an error unless each vgroup has two replicas at the same applied index, exactly
// one of which is the master.
func (c census) checkSettled() error {
	for g, r := range c.byGroup() {
		if len(r) != 2 || r[0].Applied != r[1].Applied || (r[0].Role == "master") == (r[1].Role == "master") {
			return fmt.Errorf("the replicas of vgroup %d are %+v", g, r)
		}
	}
	return nil
}

// verify checks a settled census for data loss and imbalance. acked is the number of acknowledged
// rows, and lost is the number of those that could not be read back.
func (c census) verify(acked, lost int64) error {
	var rows uint64
	for g, r := range c.byGroup() {
		if r[0].Digest != r[1].Digest {
			return fmt.Errorf("%w: the replicas of vgroup %d differ", errLost, g)
		}
		rows += r[0].Rows
	}
	if lost > 0 || rows != uint64(acked) {
		return fmt.Errorf("%w: %d rows acknowledged, %d stored, %d unreadable", errLost, acked, rows, lost)
	}
	return c.shares().checkBalanced()
}

// censusTimeout is the timeout of a census. It is long because the hosts read all their rows. For
// the same reason, no census is taken while latency is measured.
const censusTimeout = 2 * time.Minute

// census polls hosts for their replicas until the result is settled.
func (s *scenario) census(ctx context.Context, hosts []*process, timeout time.Duration) (census, error) {
	c, began := make(census, len(hosts)), time.Now()
	err := await(ctx, "every vgroup has two replicas in sync", timeout, func(ctx context.Context) (ok bool, err error) {
		for i, h := range hosts {
			if c[i], err = s.client.Vnodes(ctx, h.http); err != nil {
				return false, err
			}
		}
		err = c.checkSettled()
		// On a busy machine, an election may have just moved a leader. Give the balancer time to react.
		early := len(hosts) == grownHosts && c.shares().checkBalanced() != nil && time.Since(began) < timeout/4
		return err == nil && !early, err
	})
	return c, err
}

// showCensus takes a census and prints the share of each host.
func (s *scenario) showCensus(ctx context.Context, hosts []*process) (census, error) {
	c, err := s.census(ctx, hosts, censusTimeout)
	if err != nil {
		return nil, err
	}
	shares, rows := c.shares(), uint64(0)
	for _, h := range shares {
		rows += h.rows
	}
	const bar = 60 // characters for all rows
	for i, p := range hosts {
		h := shares[i]
		s.logf("%s  replicas %d  leaders %d  rows %6d  %s", p.name, h.replicas, h.leaders, h.rows, strings.Repeat("#", int(bar*h.rows/max(rows, 1))))
	}
	return c, nil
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

// steadyLoad writes numbered rows on a fixed schedule. Latency runs from the scheduled time to the
// acknowledgement, so a stall counts against every write that it delays.
type steadyLoad struct {
	client *client.Client
	base   int64 // timestamp of row 0 of each table
	// Each element is owned by its writer goroutine while fill or during runs.
	tables [steadyTables]struct {
		acked  int64 // rows 0 to acked-1 are acknowledged
		writes []timedWrite
	}
}

type timedWrite struct {
	due  time.Time
	took time.Duration
}

const (
	steadyTables = 100
	steadyRate   = 100 // statements per second; five processes on two cores handle this easily
	steadyRows   = 10  // rows per statement

	// The initial data is large enough that a move takes seconds.
	fillStatements = 6 // per table
	fillRows       = 200
	noteBytes      = 1000 // random text per row
	fillBytes      = steadyTables * fillStatements * fillRows * noteBytes

	createCounted = "CREATE STABLE demo.counted (ts TIMESTAMP, n BIGINT, note VARCHAR(1000)) TAGS (writer INT)"
)

// fill creates the tables and writes the initial data.
func (l *steadyLoad) fill(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(2)
	for t := range steadyTables {
		all.Go(func() error {
			_, err := l.client.Exec(ctx, fmt.Sprintf("CREATE TABLE IF NOT EXISTS "+tableName+" USING demo.counted TAGS (%d)", t, t))
			for i := 0; i < fillStatements && err == nil; i++ {
				err = l.insert(ctx, t, fillRows, noteBytes)
			}
			return err
		})
	}
	return all.Wait()
}

// insert appends rows to table t, each with note bytes of random text.
func (l *steadyLoad) insert(ctx context.Context, t int, rows int64, note int) error {
	statement, noise := fmt.Appendf(nil, "INSERT INTO "+tableName+" VALUES", t), make([]byte, note/2)
	for i := range rows {
		n := l.tables[t].acked + i
		rand.Read(noise) // never fails
		statement = fmt.Appendf(statement, " (%d, %d, '%x')", l.base+n, n, noise)
	}
	if _, err := l.client.Exec(ctx, string(statement)); err != nil {
		return fmt.Errorf("write failed: %w", err)
	}
	l.tables[t].acked += rows
	return nil
}

// during writes while f runs. Writes that are due before f returns are still completed.
func (l *steadyLoad) during(ctx context.Context, f func(context.Context) error) error {
	const step = time.Second / steadyRate
	all, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	var ended atomic.Pointer[time.Time]
	began := time.Now()
	for t := range steadyTables {
		all.Go(func() error {
			for due := began.Add(time.Duration(t) * step); ; due = due.Add(steadyTables * step) {
				_ = loop.Pause(running, time.Until(due)) // returns early when f ends, or on an error that insert also reports
				if end := ended.Load(); end != nil && due.After(*end) {
					return nil
				}
				if err := l.insert(ctx, t, steadyRows, 0); err != nil {
					return err
				}
				l.tables[t].writes = append(l.tables[t].writes, timedWrite{due, time.Since(due)})
			}
		})
	}
	all.Go(func() error {
		err := f(ctx)
		end := time.Now()
		ended.Store(&end)
		stop()
		return err
	})
	return all.Wait()
}

// latency summarizes the durations of a set of writes.
type latency struct {
	writes            int
	p50, p99, longest time.Duration
}

// between returns the latency of the writes scheduled in [from, to).
func (l *steadyLoad) between(from, to time.Time) latency {
	var took []time.Duration
	for _, t := range l.tables {
		for _, w := range t.writes {
			if !w.due.Before(from) && w.due.Before(to) {
				took = append(took, w.took)
			}
		}
	}
	n := len(took)
	if n == 0 {
		return latency{}
	}
	slices.Sort(took)
	return latency{writes: n, p50: took[n/2], p99: took[n*99/100], longest: took[n-1]}
}
