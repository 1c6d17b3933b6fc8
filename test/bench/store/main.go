// Command store measures the user-visible performance of the store: ingest rates, the longest
// response time, and the cost of many tables. It alternates between several builds of the programs,
// each run as a pair with its arbitrator, and the installed peer databases, each as a single host:
//
//	go install github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics@v1.151.0
//	apt-get install influxdb
//	bin/bench/store -bin bin,../before/bin
//
// All get the same rows over the same network, and an empty directory for each trial. It prints a
// Markdown table of medians, and each individual result to standard error.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const allRows = "single,singles,batch,wide,using,longest,create,autocreate"

var (
	bins       = flag.String("bin", "bin", "comma-separated directories of tnode and tarbitrator")
	withPeers  = flag.Bool("peers", true, "measure VictoriaMetrics and InfluxDB too, if they are installed")
	rows       = flag.String("rows", allRows, "what to measure")
	length     = flag.Duration("for", 2500*time.Millisecond, "length of one measurement of a rate")
	rounds     = flag.Int("rounds", 3, "number of trials for the rates")
	longRounds = flag.Int("long-rounds", 1, "number of trials for longest, create and autocreate")
	longestFor = flag.Duration("longest-for", time.Minute, "length of the ingest for longest")
	thousands  = flag.Int("thousands", 100, "thousands of tables for create and autocreate")
	vgroups    = flag.Int("vgroups", 2, "vgroups of the database")
	forwarded  = flag.Bool("forwarded", false, "send to the host that does not lead")
)

func wanted(row string) bool { return slices.Contains(strings.Split(*rows, ","), row) }

// contender is one column of the table: a build of ours, or a peer.
type contender struct {
	name string // for our builds, the directory
	peer *peer  // nil for our builds
}

func contenders() (ours, all []contender) {
	for dir := range strings.SplitSeq(*bins, ",") {
		ours = append(ours, contender{name: dir})
	}
	all = slices.Clone(ours)
	if !*withPeers {
		return ours, all
	}
	for _, p := range peers {
		if _, err := exec.LookPath(p.program); err != nil {
			fmt.Fprintf(os.Stderr, "%s is left out: apt-get install %s\n", p.name, p.debian)
			continue
		}
		all = append(all, contender{p.name, &p})
	}
	return ours, all
}

func main() { rig.Main(run) }

func run(ctx context.Context) error {
	for row := range strings.SplitSeq(*rows, ",") {
		if !slices.Contains(strings.Split(allRows, ","), row) {
			return fmt.Errorf("-rows: %q is none of %s", row, allRows)
		}
	}
	ours, all := contenders()
	results := &table{}
	defer results.print(all) // print partial results after an error, too
	var errs []error
	for _, m := range []struct {
		wanted  bool
		rounds  int
		among   []contender
		measure func(*trial, context.Context) error
	}{
		{slices.ContainsFunc(loads, func(l load) bool { return wanted(l.name) }), *rounds, all, (*trial).rates},
		{wanted("longest"), *longRounds, ours, (*trial).longest},
		{wanted("create"), *longRounds, ours, (*trial).create},
		{wanted("autocreate"), *longRounds, ours, (*trial).autocreate},
	} {
		for n := 0; m.wanted && n < m.rounds*len(m.among) && ctx.Err() == nil; n++ {
			t := &trial{contender: m.among[n%len(m.among)], results: results}
			if err := t.run(ctx, m.measure); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
			}
		}
	}
	return errors.Join(errs...)
}
