package demo

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the scenario of tnode demo pair. Two clusters, east and west, replicate to each
// other while both accept writes, and the west is killed and restarted. The scenario verifies that
// no row is lost, delivered twice, or echoed, that is, sent back to the cluster that it came from.

// pairScenario is the scenario of two clusters with pipes in both directions.
type pairScenario struct {
	*journal   // the event log of both clusters; provides logf
	config     Config
	east, west *cluster
	base       time.Time // first timestamp of the latest load; loads share tables but use different days
}

// outageDuration is how long the west cluster stays down.
const outageDuration = 4 * time.Second

// runPair is Run for two clusters.
func runPair(ctx context.Context, config Config, dir string) error {
	ps := &pairScenario{
		journal: newJournal(config.Out),
		config:  config,
		east:    &cluster{name: "east"},
		west:    &cluster{name: "west"},
		base:    time.Now(),
	}
	err := ps.run(ctx, dir)
	if config.Keep && err == nil {
		fmt.Fprint(config.Out, ps.keptHelp(dir))
		return nil
	}
	return stopClusters(ctx, ps.journal, ps.clusters(), dir, err)
}

func (ps *pairScenario) clusters() []*cluster { return []*cluster{ps.east, ps.west} }

func (ps *pairScenario) run(ctx context.Context, dir string) error {
	hosts := 2
	if ps.config.Scenario == Single {
		hosts = 1
	}
	for _, s := range ps.clusters() {
		if err := s.open(ctx, ps.journal, filepath.Join(dir, s.name), hosts, ps.config.Keep); err != nil {
			return err
		}
		if err := s.exec(ctx, fmt.Sprintf("CREATE DATABASE demo REPLICA %d", hosts)); err != nil {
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

// join creates a pipe in each direction and the tables, and waits until both clusters are in sync.
func (ps *pairScenario) join(ctx context.Context) error {
	for i, s := range ps.clusters() {
		to := ps.clusters()[1-i]
		statement := fmt.Sprintf("CREATE PIPE to_%s WITH SINK ('sink.node-urls'='%s')", to.name, strings.Join(to.endPoints(), ","))
		if err := s.exec(ctx, statement); err != nil {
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
	return s.writeDuring(ctx, ps.base, meanwhile)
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
	return awaitSync(ctx, ps.east, ps.west, ps.east)
}

// keptHelp returns commands to try on clusters that are left running, and the command to stop them.
func (ps *pairScenario) keptHelp(dir string) string {
	east, west := ps.east.rig.hosts[0], ps.west.rig.hosts[0]
	return fmt.Sprintf(`
The clusters are still running. Their consoles are at

  %[4]s
  %[5]s

Write a row in the east, and read it in the west:

  %[1]s sql -h %[2]s -s "INSERT INTO demo.numbered0 VALUES (NOW, 42); SHOW PIPES"
  %[1]s sql -h %[3]s -s "SELECT LAST(n) FROM demo.numbered0"

%[6]s`, east.path, east.http, west.http, consoleHelp(east), consoleHelp(west), removalHelp(ps.clusters(), dir))
}
