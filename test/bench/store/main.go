// Command store measures the user-visible performance of the store: ingest rates, the longest
// response time, and the cost of many tables. It alternates between several builds of the programs,
// each run as a pair with its arbitrator, and the installed peer databases, each as a single host:
//
//	go install github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics@v1.151.0
//	apt-get install influxdb
//	bin/bench/store -bin bin,../before/bin
//
// With -tdengine it also runs TDengine 2.7 as a pair, with its default settings and its safest ones.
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

const allRows = "single,singles,batch,wide,using,idle,longest,create,autocreate"

var (
	bins       = flag.String("bin", "bin", "comma-separated directories of tnode and tarbitrator")
	withPeers  = flag.Bool("peers", true, "measure VictoriaMetrics and InfluxDB too, if they are installed")
	tdengine   = flag.String("tdengine", "", "directory of TDengine's taosd and tarbitrator, to measure them too")
	rows       = flag.String("rows", allRows, "what to measure")
	length     = flag.Duration("for", 2500*time.Millisecond, "length of one measurement of a rate")
	rounds     = flag.Int("rounds", 3, "number of trials for the rates")
	longRounds = flag.Int("long-rounds", 1, "number of trials for idle, longest, create and autocreate")
	longestFor = flag.Duration("longest-for", time.Minute, "length of the ingest for longest")
	thousands  = flag.Int("thousands", 100, "thousands of tables for create and autocreate")
	vgroups    = flag.Int("vgroups", 2, "vgroups of the database")
	forwarded  = flag.Bool("forwarded", false, "send to the host that does not lead")
)

func wanted(row string) bool { return slices.Contains(strings.Split(*rows, ","), row) }

// contender is one column of the table: a pair, or a peer on one host.
type contender struct {
	name string      // for our builds, the directory
	pair rig.Options // zero for a peer
	peer *peer       // nil for a pair
}

// contenders returns our builds, those and the pairs of TDengine, and those and the peers.
func contenders() (ours, pairs, all []contender) {
	for dir := range strings.SplitSeq(*bins, ",") {
		ours = append(ours, contender{name: dir, pair: rig.Options{Bin: dir}})
	}
	pairs = slices.Clone(ours)
	for _, p := range rig.TDengine(*tdengine) {
		pairs = append(pairs, contender{name: p.Name, pair: p.Options})
	}
	all = slices.Clone(pairs)
	if !*withPeers {
		return ours, pairs, all
	}
	for _, p := range peers {
		if _, err := exec.LookPath(p.program); err != nil {
			fmt.Fprintf(os.Stderr, "%s is left out: apt-get install %s\n", p.name, p.debian)
			continue
		}
		all = append(all, contender{name: p.name, peer: &p})
	}
	return ours, pairs, all
}

func main() { rig.Main(run) }

func run(ctx context.Context) error {
	for row := range strings.SplitSeq(*rows, ",") {
		if !slices.Contains(strings.Split(allRows, ","), row) {
			return fmt.Errorf("-rows: %q is none of %s", row, allRows)
		}
	}
	ours, pairs, all := contenders()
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
		{wanted("idle"), *longRounds, pairs, (*trial).idle},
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
