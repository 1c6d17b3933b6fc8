// Command arbitrator measures what a healthy cluster under full write load costs its arbitrator:
// network bytes including headers, syncs, and memory. It also counts elections and engagements of
// the arbitrator, which would raise these figures.
//
// With -writes, it measures instead how much the arbitrator writes to its disk in a day.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin     = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	length  = flag.Duration("for", 60*time.Second, "how long to measure")
	clients = flag.Int("clients", 32, "connections that write one row at a time")
	vgroups = flag.Int("vgroups", 4, "vgroups of the database")
	writes  = flag.Bool("writes", false, "measure the bytes written to the arbitrator's disk, in mode sync and with a host offline")
)

func main() { rig.Main(measure) }

func measure(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "arbitrator")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	options := rig.Options{Bin: *bin}
	if *writes {
		options = rig.Options{Bin: *bin, Disks: true, Memory: true, FullBlocks: true}
	}
	r, err := rig.New(dir, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := prepare(ctx, r); err != nil {
		return err
	}
	if *writes {
		return measureWrites(ctx, r)
	}
	ctx, cancel := context.WithCancel(ctx)
	var written atomic.Int64
	var done sync.WaitGroup
	for c := range *clients {
		done.Go(func() { write(ctx, r, c, &written) })
	}
	time.Sleep(8 * time.Second) // wait for start-up and the first pulse of every group
	before, err := takeSample(r)
	if err != nil {
		cancel()
		return err
	}
	rows := written.Load()
	time.Sleep(*length)
	after, err := takeSample(r)
	rows = written.Load() - rows
	cancel()
	done.Wait()
	if err != nil {
		return err
	}
	if rows == 0 {
		return errors.New("no row was acknowledged")
	}
	printFigures(before, after, rows)
	return nil
}

func prepare(ctx context.Context, r *rig.Rig) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := r.Up(ctx); err != nil {
		return err
	}
	if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE DATABASE d REPLICA 2 VGROUPS %d", *vgroups)); err != nil {
		return err
	}
	for c := range *clients {
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE d.t%d (ts TIMESTAMP, v BIGINT)", c)); err != nil {
			return err
		}
	}
	return nil
}

// write inserts one row at a time. Even clients write to host A, and odd ones to host B.
func write(ctx context.Context, r *rig.Rig, c int, written *atomic.Int64) {
	h := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 2}, Timeout: 5 * time.Second}
	host := r.EndPoint([]string{rig.A, rig.B}[c%2])
	for i := int64(0); ctx.Err() == nil; i++ {
		body, err := rig.PostSQL(ctx, h, host, fmt.Sprintf("INSERT INTO d.t%d VALUES (%d, %d)", c, 1_700_000_000_000+i, i))
		if err == nil && strings.HasPrefix(body, `{"code":0`) {
			written.Add(1)
		}
	}
}

// sample holds the counters at one moment.
type sample struct {
	at          time.Time
	wire        uint64
	syncs       uint64
	written     uint64 // bytes, to its disk; only with -writes
	resident    uint64
	elections   int
	engagements int
}

var syncsLine = regexp.MustCompile(`(?m)^tarbitrator_generation (\d+)`)

func takeSample(r *rig.Rig) (s sample, err error) {
	s.at = time.Now()
	if s.wire, err = r.WireBytes(rig.Arbitrator); err != nil {
		return s, err
	}
	if s.resident, err = r.ResidentBytes(rig.Arbitrator); err != nil {
		return s, err
	}
	if *writes {
		if s.written, err = r.DiskWritten(rig.Arbitrator); err != nil {
			return s, err
		}
	}
	page, err := r.Get(rig.Arbitrator, "http://127.0.0.1:6043/metrics")
	if err != nil {
		return s, err
	}
	m := syncsLine.FindStringSubmatch(page)
	if m == nil {
		return s, errors.New("the arbitrator's metrics have no tarbitrator_generation")
	}
	s.syncs, _ = strconv.ParseUint(m[1], 10, 64) // the pattern matches only digits
	for _, n := range []string{rig.A, rig.B} {
		log, err := os.ReadFile(r.Log(n))
		if err != nil {
			return s, err
		}
		s.elections += strings.Count(string(log), "became leader")
		s.engagements += strings.Count(string(log), "to=engaged")
	}
	return s, nil
}

func printFigures(before, after sample, rows int64) {
	took := after.at.Sub(before.at).Seconds()
	fmt.Printf("rows acknowledged        %.0f/s\n", float64(rows)/took)
	fmt.Printf("on the arbitrator's wire %.0f bytes/s\n", float64(after.wire-before.wire)/took)
	fmt.Printf("syncs                    %.2f/s\n", float64(after.syncs-before.syncs)/took)
	fmt.Printf("resident memory          %.1f MB\n", float64(after.resident)/1e6)
	fmt.Printf("elections %d, arbitrator engagements %d\n", after.elections-before.elections, after.engagements-before.engagements)
}
