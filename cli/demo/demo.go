// Package demo implements tnode demo, which runs one [Scenario] on this machine.
//
// The demo observes the clusters only through their client interfaces.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// A Scenario selects what the demo shows. Only Failover has a live view.
type Scenario string

// The scenarios.
const (
	Failover Scenario = ""       // kill each process of a pair in turn, and verify that no acknowledged row is lost
	Grow     Scenario = "grow"   // add two hosts under load
	Pair     Scenario = "pair"   // join two clusters by pipes, and kill one of them
	Single   Scenario = "single" // like Pair, with one host in each cluster
	Sites    Scenario = "sites"  // kill one of two sites, and then switch over
	Hub      Scenario = "hub"    // run three ships and a hub, and cut one link
)

// Valid reports whether s is one of the scenarios.
func (s Scenario) Valid() bool {
	return slices.Contains([]Scenario{Failover, Grow, Pair, Single, Sites, Hub}, s)
}

// Config configures the demo.
type Config struct {
	Scenario Scenario
	Keep     bool // leave the cluster running after a successful demo
	// Out receives one line per event. If it is a terminal, the demo shows a live view and prints
	// the lines when the view ends.
	Out io.Writer
}

// Timeouts and pauses of the demo.
const (
	startTimeout    = 15 * time.Second
	failoverTimeout = 10 * time.Second
	catchUpTimeout  = 20 * time.Second
	steadyPeriod    = 2 * time.Second // undisturbed writing between two kills
)

// scenario is the state of one demo run.
type scenario struct {
	config  Config
	rig     *rig     // the processes of the cluster
	journal *journal // the event log
	client  *client.Client
	load    *load           // writes numbered rows; only in the default scenario
	writer  *process        // writes live data after the demo; only with Config.Keep
	machine *machineMetrics // writes system metrics; only in the default scenario
}

// Run runs the demo and cleans up, even if ctx ends early. It returns an error if an acknowledged
// row is missing at the end.
func Run(ctx context.Context, config Config) (err error) {
	dir, err := os.MkdirTemp("", "tarbitrator-demo-")
	if err != nil {
		return fmt.Errorf("create the demo directory: %w", err)
	}

	if config.Scenario == Pair || config.Scenario == Single {
		return runPair(ctx, config, dir)
	}
	if config.Scenario == Hub {
		return runHub(ctx, config, dir)
	}

	s := &scenario{config: config, journal: newJournal(config.Out)}
	hosts, extraConfig := 2, "numOfMnodes 2\n"
	if config.Scenario == Grow {
		hosts, extraConfig = grownHosts, growConfig
	}
	var sites []string
	if config.Scenario == Sites {
		hosts, extraConfig, sites = len(hostSites), "", hostSites
	}
	if s.rig, err = newRig(dir, hosts, extraConfig, config.Keep, sites...); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	defer func() { err = errors.Join(err, s.cleanup(ctx, dir, err)) }()

	c := client.DefaultConfig()
	c.EndPoints = []string{s.rig.hosts[0].http, s.rig.hosts[1].http}
	if config.Scenario == Sites {
		c.EndPoints[1] = s.rig.hosts[2].http // one host in each site
	}
	c.TryTimeout = time.Second
	if config.Scenario == Grow { // no process is killed, so retrying a slow write would only add load
		c.TryTimeout, c.Timeout = progressTimeout, progressTimeout
	}
	if s.client, err = client.New(c); err != nil {
		return err
	}
	defer s.client.Close()

	switch config.Scenario {
	case Grow:
		err = s.grow(ctx)
	case Sites:
		err = s.twoSites(ctx)
	default:
		stopView := s.startLiveView(ctx)
		err = s.run(ctx)
		stopView()
	}

	if ctx.Err() != nil {
		s.logf("stopped")
		return ctx.Err()
	}
	if err == nil && config.Keep {
		s.writer, err = s.rig.startWriter(ctx, s.client)
	}
	return err
}

// cleanup stops the processes and removes dir. With Config.Keep, a successful run leaves both. A
// failed run leaves dir for diagnosis. In both cases cleanup prints the location.
func (s *scenario) cleanup(ctx context.Context, dir string, err error) error {
	if s.config.Keep && err == nil {
		query := "SELECT COUNT(*), AVG(cpu_percent) FROM demo.machine"
		switch s.config.Scenario {
		case Grow:
			query = "SHOW BALANCE PLAN"
		case Sites:
			query = "SHOW REPLICATION MODE"
		}
		fmt.Fprint(s.config.Out, s.rig.keptHelp(query, s.writer))
		return nil
	}
	s.rig.stop()
	if err != nil && ctx.Err() == nil {
		s.logf("data and logs are kept in %s", dir)
		return nil
	}
	return os.RemoveAll(dir)
}

func (s *scenario) logf(format string, args ...any) { s.journal.logf(format, args...) }

// run runs the default scenario: bootstrap, write load, three kills and verification.
func (s *scenario) run(ctx context.Context) error {
	schema := []string{"CREATE DATABASE demo REPLICA 2", createMachine}
	for w := range writers {
		schema = append(schema, fmt.Sprintf("CREATE TABLE "+tableName+" (ts TIMESTAMP, n BIGINT)", w))
	}
	if err := s.bootstrap(ctx, schema...); err != nil {
		return err
	}
	s.logf("writing rows numbered 0, 1, 2, ... to detect any loss")
	s.load = &load{client: s.client, base: time.Now().UnixMilli()}
	s.machine = &machineMetrics{client: s.client}
	s.journal.watch(s.load)
	stop := loop.Go(ctx, func(ctx context.Context) { s.machine.run(ctx, "this machine") })
	err := s.load.during(ctx, s.killEach)
	stop()
	if err != nil {
		return err
	}
	return s.verify(ctx)
}

// bootstrap starts the three processes, forms a cluster and executes the schema statements.
func (s *scenario) bootstrap(ctx context.Context, schema ...string) error {
	if err := s.start(s.rig.arbitrator, s.rig.hosts[0], s.rig.hosts[1]); err != nil {
		return err
	}
	if err := s.admit(ctx, s.rig.hosts[1]); err != nil {
		return err
	}
	if err := s.awaitPaired(ctx); err != nil {
		return s.withLog(err, s.rig.hosts[1])
	}
	return s.exec(ctx, schema...)
}

// admit waits until dnode 1 has bootstrapped the cluster, and runs CREATE DNODE for other hosts.
func (s *scenario) admit(ctx context.Context, others ...*process) error {
	a := s.rig.hosts[0]
	err := await(ctx, "dnode 1 bootstraps a cluster", startTimeout, func(ctx context.Context) (bool, error) {
		err := s.client.Ping(ctx, a.http)
		return err == nil, err
	})
	if err != nil {
		return s.withLog(err, a)
	}
	s.logf("console: %s", consoleHelp(a))
	return s.createDnodes(ctx, others...)
}

// createDnodes runs CREATE DNODE on the Unix socket of dnode 1, because a password cannot admit a host.
func (s *scenario) createDnodes(ctx context.Context, hosts ...*process) error {
	member := s.rig.hosts[0]
	config := client.DefaultConfig()
	config.EndPoints, config.User = []string{member.http}, ""
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, member.data) }
	local, err := client.New(config)
	if err != nil {
		return err
	}
	defer local.Close()

	for _, h := range hosts {
		statement := "CREATE DNODE '" + h.listen + "'"
		if _, err := local.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
		s.logf("%s", statement)
	}
	return nil
}

// start starts processes, and prints their addresses.
func (s *scenario) start(processes ...*process) error {
	for _, p := range processes {
		if err := p.start(); err != nil {
			return err
		}
		s.journal.started(p)
		s.logf("%s started on %s (pid %d)", p.name, p.listen, p.pid())
	}
	return nil
}

// exec executes statements and prints them.
func (s *scenario) exec(ctx context.Context, statements ...string) error {
	for _, statement := range statements {
		if _, err := s.client.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
		s.logf("%s", statement)
	}
	return nil
}

// awaitPaired waits until both hosts replicate the metadata and all three machines are ready.
func (s *scenario) awaitPaired(ctx context.Context) error {
	return await(ctx, "dnode 2 joins and the arbitrator responds", startTimeout, func(ctx context.Context) (bool, error) {
		mnodes, err := s.client.Query(ctx, "SHOW MNODES")
		if err != nil {
			return false, err
		}
		dnodes, err := s.client.Query(ctx, "SHOW DNODES")
		if err != nil {
			return false, err
		}
		mnodesReady := len(mnodes.Data) == 2 && allRowsMatch(mnodes, "role", "master", "slave")
		dnodesReady := len(dnodes.Data) == 3 && allRowsMatch(dnodes, "status", "ready")
		return mnodesReady && dnodesReady, nil
	})
}

// allRowsMatch reports whether every row has one of the values in a column.
func allRowsMatch(rows *client.Rows, column string, values ...string) bool {
	at := rows.Index(column)
	if at < 0 {
		return false
	}
	for row := range rows.Data {
		if !slices.Contains(values, rows.Text(row, at)) {
			return false
		}
	}
	return true
}

// killEach kills the master, the arbitrator and then the other host. It waits for the cluster to
// recover after each kill.
func (s *scenario) killEach(ctx context.Context) error {
	if err := s.awaitHealthy(ctx); err != nil {
		return err
	}
	if err := s.observeLoad(ctx); err != nil {
		return err
	}
	for _, victim := range []func(context.Context) (*process, error){
		s.master, func(context.Context) (*process, error) { return s.rig.arbitrator, nil }, s.master,
	} {
		p, err := victim(ctx)
		if err != nil {
			return err
		}
		if err := s.killAndRestart(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// killAndRestart kills one process, measures the write stall, and restarts the process.
func (s *scenario) killAndRestart(ctx context.Context, p *process) error {
	role := "the master"
	if p == s.rig.arbitrator {
		role = "which only votes"
	}
	at, err := p.kill()
	if err != nil {
		return err
	}
	s.journal.killed(p, at)
	s.logf("SIGKILL %s, %s", p.name, role)

	err = await(ctx, "writes resume", failoverTimeout, func(context.Context) (bool, error) {
		_, _, failed := s.load.counts()
		return s.load.ackedAfter(at), failed
	})
	if err != nil {
		return err
	}
	if err := s.observeLoad(ctx); err != nil {
		return err
	}
	longest := s.load.stall(at, time.Now())
	s.logf("writes continued; the longest time without an acknowledgement was %d ms", longest.Milliseconds())

	if err := p.start(); err != nil {
		return err
	}
	back := time.Now()
	s.journal.started(p)
	s.logf("%s restarted (pid %d)", p.name, p.pid())
	if err := s.awaitHealthy(ctx); err != nil {
		return s.withLog(err, p)
	}
	s.logf("recovered after %.1f s: both hosts in sync, arbitrator idle", time.Since(back).Seconds())
	return s.observeLoad(ctx)
}

// observeLoad lets the load run undisturbed for steadyPeriod and prints the number of acknowledged
// rows.
func (s *scenario) observeLoad(ctx context.Context) error {
	if loop.Pause(ctx, steadyPeriod) != nil {
		return ctx.Err()
	}
	_, n, err := s.load.counts()
	if err != nil {
		return fmt.Errorf("write failed: %w", err)
	}
	s.logf("%d numbered rows acknowledged", n)
	return nil
}

// awaitHealthy waits until every group has both replicas in sync, the arbitrator is idle, and all
// processes respond.
func (s *scenario) awaitHealthy(ctx context.Context) error {
	return await(ctx, "both hosts in sync and the arbitrator idle", catchUpTimeout, func(ctx context.Context) (bool, error) {
		groups, err := s.client.Query(ctx, "SHOW demo.VGROUPS")
		if err != nil {
			return false, err
		}
		dnodes, err := s.client.Query(ctx, "SHOW DNODES")
		if err != nil {
			return false, err
		}
		if _, err := s.rig.arbitrator.get(ctx, "/healthz"); err != nil {
			return false, err
		}
		return len(groups.Data) > 0 && allRowsMatch(groups, "mode", "sync") && allRowsMatch(groups, "arbitrator", "idle") &&
			allRowsMatch(groups, "onlines", "2") && allRowsMatch(dnodes, "status", "ready"), nil
	})
}

// master returns the host that leads all vgroups of the database.
func (s *scenario) master(ctx context.Context) (*process, error) {
	groups, err := s.client.Query(ctx, "SHOW demo.VGROUPS")
	if err != nil {
		return nil, fmt.Errorf("find the master: %w", err)
	}
	for i, h := range s.rig.hosts {
		if allRowsMatch(groups, fmt.Sprintf("v%d_status", i+1), "master") {
			return h, nil
		}
	}
	return nil, errors.New("find the master: no host leads all groups")
}

// logTail is the maximum number of log bytes quoted in an error.
const logTail = 2 << 10

// withLog adds the end of a process's log to an error.
func (s *scenario) withLog(err error, p *process) error {
	b, readErr := os.ReadFile(p.log)
	if readErr != nil {
		return err
	}
	if len(b) > logTail {
		b = b[len(b)-logTail:]
	}
	return fmt.Errorf("%w\nlast lines of %s:\n%s", err, filepath.Base(p.log), b)
}

// keptHelp returns commands to try on a cluster that is left running, and the command to stop it.
func (r *rig) keptHelp(query string, writer *process) string {
	a, b, w := r.hosts[0], r.hosts[1], r.arbitrator
	pids := fmt.Sprintf("%d ", writer.pid())
	for _, h := range r.hosts {
		pids += fmt.Sprintf("%d ", h.pid())
	}
	tool := func(command string, at *process, more string) string {
		host, port, _ := net.SplitHostPort(at.http)
		return fmt.Sprintf("%s %s -h %s -P %s%s", at.path, command, host, port, more)
	}
	return fmt.Sprintf(`
The cluster is still running, and receives this machine's metrics. Open the console of dnode 2:

  %s

Watch it while you try these commands, which kill dnode 1 and start it again:

  %s

Logs and configuration are in %s. To remove the cluster,
stop any host that you started yourself with Ctrl-C, and run

  kill %s%d; sleep 5; rm -r %s
`, consoleHelp(b), strings.Join([]string{
		tool("status", a, ""),
		tool("sql", a, ` -s "`+query+`"`),
		tool("sql", a, ` -s "SHOW FAILOVERS"`),
		w.path + " status --http " + w.http,
		fmt.Sprintf("kill -9 %d", a.pid()),
		tool("status", b, ""),
		a.path + " " + strings.Join(a.args, " "),
	}, "\n  "), r.dir, pids, w.pid(), r.dir)
}

// errLost ends the demo with exit code 1.
var errLost = errors.New("the stored rows do not match the acknowledged writes")

// verify checks that all acknowledged rows are stored. It reads each row through the cluster,
// and compares the row counts and digests of each host's replicas.
func (s *scenario) verify(ctx context.Context) error {
	acked, numbered, err := s.load.counts()
	if err != nil {
		return fmt.Errorf("write failed: %w", err)
	}
	lost, err := s.countMissing(ctx, s.load.base, acked[:])
	if err != nil {
		return err
	}
	total := numbered + s.machine.acked.Load()
	s.logf("rows acknowledged    %d (%d numbered, %d with this machine's metrics)", total, numbered, s.machine.acked.Load())

	c, err := s.takeCensus(ctx, s.rig.hosts, catchUpTimeout)
	if err != nil {
		return err
	}
	shares, groups := c.shares(), c.byGroup()
	for i, h := range s.rig.hosts {
		s.logf("rows in %s      %d in its own replicas", h.name, shares[i].rows)
	}
	equal := true
	for _, a := range c[0] {
		b := groups[a.Group][1]
		equal = equal && a.Digest == b.Digest
		s.logf("group %-3d            applied %d: digest %.16s… on dnode 1, %.16s… on dnode 2", a.Group, a.Applied, a.Digest, b.Digest)
	}
	s.logf("lost                 %d", lost)
	if lost > 0 || !equal || min(shares[0].rows, shares[1].rows) < uint64(total) {
		s.logf("VERDICT              FAILED: lost %d, digests equal: %v", lost, equal)
		return errLost
	}
	s.logf("VERDICT              every acknowledged row is on both hosts, and their data is identical")
	return nil
}

// countMissing counts the acknowledged rows that are absent or hold another value. Rows 0 to
// acked[w]-1 of the table of writer w were acknowledged. base is the timestamp of row 0.
func (s *scenario) countMissing(ctx context.Context, base int64, acked []int64) (int64, error) {
	const page = 20_000
	var missing int64
	for w, count := range acked {
		found := map[int64]bool{}
		for from := int64(0); from < count; from += page {
			rows, err := s.client.Query(ctx, fmt.Sprintf("SELECT ts, n FROM "+tableName+" WHERE ts >= %d AND ts < %d",
				w, base+from, base+min(from+page, count)))
			if err != nil {
				return 0, fmt.Errorf("read back: %w", err)
			}
			for i := range rows.Data {
				at, err := time.Parse(time.RFC3339Nano, rows.Text(i, 0))
				n, ok := rows.Int(i, 1)
				if err != nil || !ok {
					return 0, fmt.Errorf("unexpected row %v", rows.Data[i])
				}
				if row := at.UnixMilli() - base; row == n && row >= 0 && row < count {
					found[row] = true
				}
			}
		}
		missing += count - int64(len(found))
	}
	return missing, nil
}
