// Command sites measures a switchover, and the loss of the primary site, on two sites of two hosts
// each and an arbitrator. Each event gets a fresh cluster.
//
// The client connects to a host of the surviving site, so the figures include no client timeout. For
// each kind of statement, the command prints the longest time until success, including retries. Rows
// go to a sample of eight vgroups, the query reads all vgroups, and the DDL needs the metadata.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/cli/sites"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin      = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	vgroups  = flag.Int("vgroups", 8, "vgroups of the database")
	replica  = flag.Int("replica", 4, "replicas of each vgroup: 2 or 4")
	only     = flag.String("event", "", "measure only events whose name contains this")
	rowsOnly = flag.Bool("rows-only", false, "run no queries and no DDL, whose cost grows with -vgroups")
	window   = flag.Duration("window", 3*time.Second, "how long to watch before and after the event")
)

const (
	eventTimeout  = 10 * time.Minute // including the creation of 1,000 vgroups
	probeInterval = 20 * time.Millisecond
)

// A cluster has hosts A and C in the primary site a, and B and D in site b.
type cluster struct {
	*rig.Rig
	tool   sites.Tool
	output strings.Builder // of tool; printed after an error
	load   *sites.Load
}

type event struct {
	name string
	run  func(context.Context, *cluster) error
}

var events = []event{
	{"switchover", func(ctx context.Context, c *cluster) error {
		began := time.Now()
		took, err := c.tool.Switchover(ctx, "b")
		if err == nil {
			fmt.Printf("(all masters moved in %d ms; the command took %d ms)\n", took.Milliseconds(), time.Since(began).Milliseconds())
		}
		return err
	}},
	{"site killed", func(_ context.Context, c *cluster) error {
		// Kill waits for the exit, during which the second host must not take over.
		return errors.Join(c.Freeze(rig.C), c.Kill(rig.A), c.Kill(rig.C))
	}},
	{"site frozen", func(_ context.Context, c *cluster) error { return errors.Join(c.Freeze(rig.A), c.Freeze(rig.C)) }},
}

func main() {
	rig.Main(func(ctx context.Context) error {
		fmt.Printf("%-12s %9s %9s %9s\n", "event", "rows", "queries", "DDL")
		for _, e := range events {
			if !strings.Contains(e.name, *only) {
				continue
			}
			if err := measure(ctx, e); err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
		}
		return nil
	})
}

func measure(ctx context.Context, e event) (err error) {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "sites")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var c cluster
	c.Rig, err = rig.New(dir, rig.Options{
		Bin: *bin, Spares: true, Sites: map[string][]string{"a": {rig.A, rig.C}, "b": {rig.B, rig.D}},
	})
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, c.Close()); err != nil {
			fmt.Print(c.output.String())
		}
	}()
	began := time.Now()
	if err := c.prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("(ready after %.0f s)\n", time.Since(began).Seconds())
	if err := c.watch(ctx, event{"none", func(context.Context, *cluster) error { return nil }}); err != nil {
		return err
	}
	return c.watch(ctx, e)
}

// prepare forms the cluster, and creates its databases.
func (c *cluster) prepare(ctx context.Context) error {
	if err := errors.Join(c.Up(ctx), c.Start(rig.C), c.Start(rig.D)); err != nil {
		return err
	}
	if err := errors.Join(c.Admit(ctx, rig.B, rig.C), c.Admit(ctx, rig.B, rig.D)); err != nil {
		return err
	}
	for _, statement := range []string{
		"ALTER CLUSTER PRIMARY SITE 'a'",
		"CREATE DATABASE ddl REPLICA 4 VGROUPS 1", // repeated until all hosts have joined
		fmt.Sprintf("CREATE DATABASE d REPLICA %d VGROUPS %d", *replica, *vgroups),
	} {
		if err := c.SQL(ctx, rig.B, statement); err != nil {
			return err
		}
	}
	client, err := c.Client(rig.B)
	if err != nil {
		return err
	}
	c.tool = sites.Tool{Client: client, Hosts: []string{c.EndPoint(rig.B)}, Out: &c.output}
	if err := c.awaitSteady(ctx); err != nil {
		return err
	}
	c.load, err = sites.NewLoad(ctx, client, "d", *vgroups)
	return err
}

// awaitSteady waits until site a leads all groups and may fail.
func (c *cluster) awaitSteady(ctx context.Context) error {
	for range loop.Every(ctx, time.Second) {
		m, err := c.tool.Client.ReplicationMode(ctx, c.EndPoint(rig.B))
		if err == nil && m.State == "sync" && m.Sites[0].Masters == *vgroups+2 { // and ddl, and the metadata
			return c.tool.AwaitReady(ctx, "b")
		}
	}
	return fmt.Errorf("wait until site a leads all groups: %w", ctx.Err())
}

// watch runs statements during e, and prints their longest waits.
func (c *cluster) watch(ctx context.Context, e event) error {
	if err := c.awaitSteady(ctx); err != nil {
		return err
	}
	var queries, ddl time.Duration
	rows, err := c.load.During(ctx, eventTimeout, func(ctx context.Context) error {
		running, stop := context.WithCancel(ctx)
		var probes errgroup.Group
		probe := func(longest *time.Duration, statement func() string) {
			probes.Go(func() error {
				for range loop.NowAndEvery(running, probeInterval) {
					began := time.Now()
					if err := c.SQL(ctx, rig.B, statement()); err != nil {
						return err
					}
					*longest = max(*longest, time.Since(began))
				}
				return nil
			})
		}
		if !*rowsOnly {
			probe(&queries, func() string { return "SELECT COUNT(*) FROM d.counted" })
			probe(&ddl, func() string { return "CREATE STABLE ddl.s" + rand.Text() + " (ts TIMESTAMP, n INT) TAGS (t INT)" })
		}
		err := errors.Join(e.run(ctx, c), loop.Pause(ctx, *window))
		stop()
		return errors.Join(err, probes.Wait())
	})
	if err != nil {
		return err
	}
	fmt.Printf("%-12s %6d ms", e.name, rows.Milliseconds())
	if !*rowsOnly {
		fmt.Printf(" %6d ms %6d ms", queries.Milliseconds(), ddl.Milliseconds())
	}
	fmt.Println()
	acked, lost, err := c.load.Count(ctx)
	if lost != 0 {
		return fmt.Errorf("%d of %d acknowledged rows were lost", lost, acked)
	}
	return err
}
