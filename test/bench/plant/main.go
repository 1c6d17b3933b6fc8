// Command plant measures what a steady load of sensors costs each machine: CPU time, memory and
// writes to disk. The sizing page has its figures. It runs a pair in network namespaces, each
// machine on a file system of its own, and needs root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin         = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	length      = flag.Duration("for", 5*time.Minute, "how long the sensors report")
	sensorCount = flag.Int("sensors", 10_000, "number of sensors")
	backfill    = flag.Bool("backfill", false, "send past readings without pauses")
	watched     = flag.Bool("watched", false, "add a stream and an alarm on all sensors")
)

const (
	vgroups      = 2
	startTimeout = 3 * time.Minute
)

func main() { rig.Main(run) }

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "plant")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	r, err := rig.New(dir, rig.Options{Bin: *bin, Disks: true, FullBlocks: true, LogsOnDisk: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	b, err := start(ctx, r)
	if err != nil {
		return fmt.Errorf("start the pair: %w", err)
	}
	return b.measure(ctx, dir)
}

// bench is a running pair with the database d.
type bench struct {
	rig           *rig.Rig
	leader, other string
}

func start(ctx context.Context, r *rig.Rig) (*bench, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := sender.Prepare(ctx, r, vgroups); err != nil {
		return nil, err
	}

	leader, other, err := sender.Leader(ctx, r, vgroups)
	return &bench{rig: r, leader: leader, other: other}, err
}
