// Command backup measures statement latency while tnode backup reads the database that the
// statements write to. It then restores the backup into another cluster and compares the rows. It
// runs real processes in network namespaces, under the same load as test/bench/copy.
//
// It measures before the backup, during it, and after an incremental one. The hosts'
// disks are in memory, because the disks of virtual machines stall unpredictably. The backup goes
// to the real disk. All processes share the CPUs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin     = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	million = flag.Int("million", 100, "millions of rows to write before the load starts")
	window  = flag.Duration("window", 80*time.Second, "how long to measure before and after")
	rate    = flag.Int("rate", 200, "statements per second")
	rows    = flag.Int("rows", 100, "rows of one statement")
	from    = flag.String("from", rig.A, "host to back up from: a is the leader, b is not")
	keep    = flag.Bool("keep", false, "keep the logs and the backups")
)

const vgroups = 2

func main() { rig.Main(run) }

// bench is the state of one run.
type bench struct {
	dir                 string
	before, full, after steady.Phase
	acknowledged        int64 // the load's rows before this timestamp must be in the backup
	want                contents
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "backup")
	if err != nil {
		return err
	}
	if *keep {
		fmt.Fprintln(os.Stderr, "logs and backups in", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	b := &bench{dir: dir}
	if err := os.WriteFile(b.path("password"), []byte(rig.Password), 0o600); err != nil {
		return err
	}
	if err := b.onCluster(ctx, "here", b.take); err != nil {
		return err
	}
	steady.PrintP99("a backup", b.full)
	return b.onCluster(ctx, "elsewhere", b.restore)
}

func (b *bench) path(name string) string { return filepath.Join(b.dir, name) }

// onCluster calls do with a new rig.
func (b *bench) onCluster(ctx context.Context, name string, do func(context.Context, *rig.Rig) error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	if err := os.Mkdir(b.path(name), 0o700); err != nil {
		return err
	}
	r, err := rig.New(b.path(name), rig.Options{Bin: *bin, Disks: true, DiskMB: 2048 + 20**million, Memory: true})
	if err != nil {
		return err
	}
	return errors.Join(do(ctx, r), r.Close())
}

// tool runs tnode backup or tnode restore against a host.
func (b *bench) tool(ctx context.Context, verb, host string, args ...string) error {
	args = append([]string{verb, "-h", host, "--password-file", b.path("password")}, args...)
	cmd := exec.CommandContext(ctx, filepath.Join(*bin, "tnode"), args...)
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("tnode %s: %w", verb, err)
	}
	return nil
}

// take fills a cluster and takes the backups.
func (b *bench) take(ctx context.Context, r *rig.Rig) (err error) {
	if err := steady.Prepare(ctx, r, vgroups); err != nil {
		return err
	}
	begun := time.Now()
	if err := fill(ctx, r); err != nil {
		return err
	}
	fmt.Printf("%d million rows written in %.0f s\n", *million, time.Since(begun).Seconds())
	if err := steady.AwaitSync(ctx, r, vgroups); err != nil {
		return err
	}
	if err := b.measure(ctx, r); err != nil {
		return err
	}
	steady.PrintHeader()
	b.before.Print("before")
	b.full.Print("backup")
	b.after.Print("after")
	b.want, err = contentsOf(ctx, r, b.acknowledged)
	return err
}

func (b *bench) measure(ctx context.Context, r *rig.Rig) error {
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return err
	}
	defer l.Stop()
	baseline := func() error { return l.Wait(*window) }
	backup := func() error {
		b.acknowledged = l.Acknowledged()
		return b.tool(ctx, "backup", r.EndPoint(*from), "--keep", "1", b.path("series"))
	}
	if err := baseline(); err != nil { // let the stores flush and compact the bulk load
		return err
	}
	if b.before, err = l.Watch(r, rig.AllMachines, baseline); err != nil {
		return err
	}
	if b.full, err = l.Watch(r, rig.AllMachines, backup); err != nil {
		return err
	}
	begun := time.Now()
	if err := backup(); err != nil {
		return err
	}
	fmt.Printf("incremental backup in %.1f s\n", time.Since(begun).Seconds())
	b.after, err = l.Watch(r, rig.AllMachines, baseline)
	return err
}

// restore restores the second backup into a new cluster. The first backup, which
// wrote the files of all but the newest days of the second, has been removed.
func (b *bench) restore(ctx context.Context, r *rig.Rig) error {
	if err := r.Up(ctx); err != nil {
		return err
	}
	begun := time.Now()
	if err := b.tool(ctx, "restore", r.EndPoint(rig.A), b.path("series")); err != nil {
		return err
	}
	fmt.Printf("restored into another cluster in %.0f s\n", time.Since(begun).Seconds())
	got, err := contentsOf(ctx, r, b.acknowledged)
	if err != nil {
		return err
	}
	if got != b.want || got.filled.rows != int64(*million)*1e6 || got.loaded.rows != (b.acknowledged-steady.Epoch)/1000 {
		return fmt.Errorf("restored rows differ: got %+v, the first cluster had %+v", got, b.want)
	}
	fmt.Printf("the same rows by SHA-256: %d, and %d that the load had written\n", got.filled.rows, got.loaded.rows)
	return nil
}
