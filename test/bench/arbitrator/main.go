// Command arbitrator measures how much the arbitrator writes to its disk and uses its network in a
// day, in mode sync and with a host offline. The figures size its storage and its line. It needs root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin     = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	length  = flag.Duration("for", 30*time.Second, "length of each of four measurements")
	vgroups = flag.Int("vgroups", 4, "vgroups of the database")
)

func main() { rig.Main(measure) }

func measure(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "arbitrator")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	r, err := rig.New(dir, rig.Options{Bin: *bin, Disks: true, Memory: true, FullBlocks: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	if err := prepare(ctx, r); err != nil {
		return err
	}
	return measureWrites(ctx, r)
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
	return r.SQL(ctx, rig.A, "CREATE TABLE d.t0 (ts TIMESTAMP, v BIGINT)")
}

// sample holds the counters at one moment.
type sample struct {
	at          time.Time
	syncs       uint64
	written     uint64 // bytes, to its disk
	traffic     uint64 // bytes sent and received, with Ethernet headers
	elections   int
	engagements int
}

var syncsLine = regexp.MustCompile(`(?m)^tarbitrator_generation (\d+)`)

func takeSample(r *rig.Rig) (s sample, err error) {
	s.at = time.Now()
	if s.written, err = r.DiskWritten(rig.Arbitrator); err != nil {
		return s, err
	}

	if s.traffic, err = traffic(r); err != nil {
		return s, err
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

// traffic returns the bytes that the arbitrator's interface has received and sent.
func traffic(r *rig.Rig) (uint64, error) {
	devices, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", r.Pid(rig.Arbitrator)))
	if err != nil {
		return 0, err
	}

	// Seven other counters of received packets lie between the two; see proc_pid_net(5).
	_, counters, _ := strings.Cut(string(devices), "eth0:")
	var received, sent, other uint64
	if _, err := fmt.Sscan(counters, &received, &other, &other, &other, &other, &other, &other, &other, &sent); err != nil {
		return 0, fmt.Errorf("read the counters of the arbitrator's interface: %w", err)
	}
	return received + sent, nil
}
