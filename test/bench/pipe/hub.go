package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// startHub starts a pair with default settings, which has a database for each site. One
// host stands in for all sites: it has a database with the default vgroups for each, so the hub gets
// the same streams and connections.
func (b *bench) startHub(ctx context.Context) (err error) {
	if err := errors.Join(rig.Connect(b.source, b.sink), b.sink.Up(ctx), b.source.UpAlone(ctx)); err != nil {
		return err
	}
	if b.atSource, err = b.source.Client(rig.A); err != nil {
		return err
	}
	if b.atSink, err = b.sink.Client(rig.A); err != nil {
		return err
	}
	var all errgroup.Group
	all.SetLimit(40)
	for n := range *sites {
		db := fmt.Sprint("plant_ship", n)
		insert := "INSERT INTO"
		for k := range 10 {
			insert += fmt.Sprintf(" %s.p%d USING %[1]s.pumps TAGS (%[2]d) VALUES (NOW, 1)", db, k)
		}
		all.Go(func() error { return b.sink.SQL(ctx, rig.A, "CREATE DATABASE "+db+" REPLICA 2 VGROUPS 1 READONLY 1") })
		all.Go(func() error {
			return errors.Join(
				b.source.SQL(ctx, rig.A, "CREATE DATABASE "+db),
				b.source.SQL(ctx, rig.A, "CREATE STABLE "+db+".pumps (ts TIMESTAMP, flow DOUBLE) TAGS (k INT)"),
				b.source.SQL(ctx, rig.A, insert),
			)
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return execAll(ctx, b.atSource, fmt.Sprintf(
		"CREATE PIPE p WITH SINK ('sink.node-urls'='%s', 'sink.password'='%s', 'sink.interval'='1m')", b.sink.EndPoint(rig.A), rig.Password))
}

// idleHub measures the CPU time and the memory of the hub's hosts once all sites are in sync.
func (b *bench) idleHub(ctx context.Context) error {
	const settle, window = 30 * time.Second, time.Minute
	if err := errors.Join(b.awaitStreams(ctx, *sites*vgroups, 10*time.Minute), loop.Pause(ctx, settle)); err != nil {
		return err
	}
	before := map[string]time.Duration{}
	for _, name := range rig.AllMachines {
		var err error
		if before[name], err = b.sink.CPUTime(name); err != nil {
			return err
		}
	}
	if err := loop.Pause(ctx, window); err != nil {
		return err
	}
	for _, name := range rig.AllMachines {
		cpu, cpuErr := b.sink.CPUTime(name)
		resident, err := b.sink.ResidentBytes(name)
		if err := errors.Join(cpuErr, err); err != nil {
			return err
		}
		fmt.Printf("  machine %s: %.1f %% of a core, %d MB resident\n", name, 100*float64(cpu-before[name])/float64(window), resident/1e6)
	}
	listed, err := b.atSink.Query(ctx, "SELECT db_name FROM information_schema.ins_replication_sites WHERE state = 'connected'")
	if err == nil && len(listed.Data) != *sites {
		return fmt.Errorf("the hub lists %d connected sites, want %d", len(listed.Data), *sites)
	}
	return err
}
