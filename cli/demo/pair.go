package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the scenario of tnode demo --pair. Two clusters, east and west, replicate to each
// other while both accept writes, and the west is killed and restarted. The scenario verifies that
// no row is lost, delivered twice, or echoed, that is, sent back to the cluster that it came from.

// pairScenario is the scenario of two clusters with pipes in both directions.
type pairScenario struct {
	*journal   // the event log of both clusters; provides logf
	config     Config
	east, west *cluster
	base       time.Time // first timestamp of the latest load; loads share tables but use different days
}

// cluster is one of the two clusters.
type cluster struct {
	scenario   // provides the cluster's processes (rig) and its client
	name       string
	loads      []*load      // every write load that has run on this cluster
	beforeKill pipeCounters // pipe counters from before the cluster was killed
}

// outageDuration is how long the west cluster stays down.
const outageDuration = 4 * time.Second

// runPair is Run for two clusters.
func runPair(ctx context.Context, config Config, dir string) error {
	ps := &pairScenario{journal: newJournal(config.Out), config: config, east: &cluster{name: "east"}, west: &cluster{name: "west"}, base: time.Now()}
	err := ps.run(ctx, dir)
	if config.Keep && err == nil {
		fmt.Fprint(config.Out, ps.keptHelp(dir))
		return nil
	}
	for _, s := range ps.clusters() {
		if s.client != nil {
			s.client.Close()
			s.rig.stop()
		}
	}
	if err != nil && ctx.Err() == nil {
		ps.logf("data and logs are kept in %s", dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func (ps *pairScenario) clusters() []*cluster { return []*cluster{ps.east, ps.west} }

func (ps *pairScenario) run(ctx context.Context, dir string) error {
	for _, s := range ps.clusters() {
		if err := ps.open(ctx, s, filepath.Join(dir, s.name)); err != nil {
			return err
		}
	}
	if err := ps.join(ctx); err != nil {
		return err
	}
	ps.logf("both clusters write to the same tables")
	if err := ps.writeDuring(ctx, ps.east, ps.runOutage); err != nil {
		return err
	}
	return ps.verify(ctx)
}

// open starts one cluster.
func (ps *pairScenario) open(ctx context.Context, s *cluster, dir string) (err error) {
	hosts := 2
	if ps.config.Single {
		hosts = 1
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("create the demo directory: %w", err)
	}
	if s.rig, err = newRig(dir, hosts, "", ps.config.Keep); err != nil {
		return err
	}
	for _, p := range s.processes() {
		p.name = s.name + " " + p.name
	}
	c := client.DefaultConfig()
	c.EndPoints = s.endPoints()[:1] // a write retried on another host would be shipped twice
	if s.client, err = client.New(c); err != nil {
		return err
	}
	s.journal = ps.journal
	create := fmt.Sprintf("CREATE DATABASE demo REPLICA %d", hosts)
	if !ps.config.Single {
		return s.bootstrap(ctx, create)
	}
	if err := s.start(s.processes()...); err != nil {
		return err
	}
	return s.exec(ctx, create)
}

func (s *cluster) processes() []*process {
	if len(s.rig.hosts) == 1 {
		return s.rig.hosts
	}
	return append([]*process{s.rig.arbitrator}, s.rig.hosts...)
}

func (s *cluster) endPoints() (list []string) {
	for _, h := range s.rig.hosts {
		list = append(list, h.http)
	}
	return list
}

// join creates a pipe in each direction and the tables, and waits until both clusters are in sync.
func (ps *pairScenario) join(ctx context.Context) error {
	for i, s := range ps.clusters() {
		to := ps.clusters()[1-i]
		if err := s.exec(ctx, fmt.Sprintf("CREATE PIPE to_%s WITH SINK ('sink.node-urls'='%s')", to.name, strings.Join(to.endPoints(), ","))); err != nil {
			return err
		}
	}
	ps.logf("tables are created in the east only")
	for w := range writers {
		if err := ps.east.exec(ctx, fmt.Sprintf("CREATE TABLE "+tableName+" (ts TIMESTAMP, n BIGINT)", w)); err != nil {
			return err
		}
	}
	return ps.awaitSync(ctx)
}

// writeDuring runs a write load on s while meanwhile runs.
func (ps *pairScenario) writeDuring(ctx context.Context, s *cluster, meanwhile func(context.Context) error) error {
	ps.base = ps.base.AddDate(0, 0, -1)
	l := &load{client: s.client, base: ps.base.UnixMilli()}
	s.loads = append(s.loads, l)
	err := l.during(ctx, meanwhile)
	_, _, failed := l.counts()
	return errors.Join(err, failed)
}

func pause(ctx context.Context) error { return loop.Pause(ctx, steadyPeriod) }

// runOutage kills and restarts the west cluster while the east one takes writes. The west's clients
// write only before and after the outage.
func (ps *pairScenario) runOutage(ctx context.Context) (err error) {
	if err := ps.writeDuring(ctx, ps.west, pause); err != nil {
		return err
	}
	if ps.west.beforeKill, err = ps.west.readPipeCounters(ctx); err != nil {
		return err
	}
	at, before := time.Now(), ps.east.written()
	for _, p := range ps.west.processes() {
		if _, err := p.kill(); err != nil {
			return err
		}
		ps.logf("SIGKILL %s", p.name)
	}
	if err := loop.Pause(ctx, outageDuration); err != nil {
		return err
	}
	ps.logf("the east accepted %d rows during the outage; its longest time without an acknowledgement was %d ms",
		ps.east.written()-before, ps.east.loads[0].stall(at, time.Now()).Milliseconds())
	if err := ps.west.start(ps.west.processes()...); err != nil {
		return err
	}
	if _, err := ps.west.countRows(ctx); err != nil { // blocks until masters are elected
		return err
	}
	ps.logf("both clusters write again, without manual intervention")
	return ps.writeDuring(ctx, ps.west, pause)
}

// awaitSync waits until each cluster has received the other's entire log. It checks the east twice,
// because data shipped from the west adds entries to the east's log.
func (ps *pairScenario) awaitSync(ctx context.Context) error {
	return await(ctx, "all streams in sync", catchUpTimeout, func(ctx context.Context) (bool, error) {
		for _, s := range append(ps.clusters(), ps.east) {
			streams, err := s.client.Query(ctx, "SHOW REPLICATION STREAMS")
			if err != nil {
				return false, err
			}
			if len(streams.Data) == 0 || !allRowsMatch(streams, "status", "RUNNING") || !allRowsMatch(streams, "diff", "0") {
				return false, fmt.Errorf("streams of the %s cluster: %v", s.name, streams.Data)
			}
		}
		return true, nil
	})
}

// keptHelp returns commands to try on clusters that are left running, and the command to stop them.
func (ps *pairScenario) keptHelp(dir string) string {
	pids := ""
	for _, s := range ps.clusters() {
		for _, p := range s.processes() {
			pids += fmt.Sprintf(" %d", p.pid())
		}
	}
	east, west := ps.east.rig.hosts[0], ps.west.rig.hosts[0]
	return fmt.Sprintf(`
The clusters are still running. Their consoles are at

  %[6]s
  %[7]s

Write a row in the east, and read it in the west:

  %[1]s sql -h %[2]s -s "INSERT INTO demo.numbered0 VALUES (NOW, 42); SHOW PIPES"
  %[1]s sql -h %[3]s -s "SELECT LAST(n) FROM demo.numbered0"

Logs and configuration are in %[4]s. Stop and remove them with

  kill%[5]s; sleep 5; rm -r %[4]s
`, east.path, east.http, west.http, dir, pids, consoleHelp(east), consoleHelp(west))
}
