// Command chaos repeatedly injects faults into a cluster while clients use it, and checks that they
// cannot distinguish it from a single host that never fails.
//
// Some clients read and write a few shared rows through both hosts. All their operations are
// recorded, and the whole history must be linearizable: some order of the operations must explain
// every read. Other clients append rows to their own tables and retry each until it is
// acknowledged, so the number of their rows is known. Reads with "Prefer: stale" must have those
// that were acknowledged before the stated time.
//
// A round injects several faults: processes are killed, stopped and frozen, links fail in one or
// both directions, and disks hang, fill up and lose power. A host stays offline until it needs a
// snapshot, and either side fails during the transfer. After everything is healed, each data
// host must hold exactly the acknowledged rows in its local replicas, with equal digests at an
// equal applied index.
//
// With -grow there are four data hosts, and an operator adds and drops them and moves replicas.
// The faults target the hosts that take part in a move.
//
// With -sites there are two sites of two data hosts each. Whole sites and the link between them
// fail, and an operator switches the primary site.
//
// With -space the disks are small, and many times their size is written with a short KEEP.
//
// With -lasting a pair has slow links, slow disks and pauses for a whole round. If its monitoring
// reports OK, it must survive the loss of any machine. See lastingScenario.
//
// With -pair there are two clusters with pipes in both directions, which must converge. See
// twoPairRun.
//
// With -hub many sites send their rows and rollups to one pair, which must keep them. See hubRun.
//
// It needs root, and nft for the faults of single links.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

var (
	bin            = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	grow           = flag.Bool("grow", false, "add, drop and rebalance up to four data hosts, under a lighter load")
	twoSites       = flag.Bool("sites", false, "two sites of two data hosts each, with faults of whole sites and switchovers")
	smallDisks     = flag.Bool("space", false, "use small disks and rows that expire; disk usage must not grow")
	lasting        = flag.Bool("lasting", false, "conditions that last for a whole round; a pair that reports OK loses a machine (needs strace)")
	twoPairs       = flag.Bool("pair", false, "two pairs that are joined by pipes, with writers and DDL on both sides")
	hubSites       = flag.Int("hub", 0, "this many sites, at least 3, send to a hub over bad links and remove data carelessly; needs -for")
	length         = flag.Duration("for", 0, "duration of the run; it fails if it has exercised too little")
	rounds         = flag.Int("rounds", 10, "number of rounds, without -for")
	faultsPerRound = flag.Int("faults-per-round", 6, "faults in a round, without -grow")
	writers        = flag.Int("writers", 4, "clients that write, each to a table of its own")
	clients        = flag.Int("clients", 16, "clients that share the registers")
	keys           = flag.Int("keys", 8, "number of registers in the linearizability check")
	only           = flag.String("fault", "", "only faults whose name contains this")
	ddl            = flag.Bool("ddl", true, "create and drop databases concurrently")
	dir            = flag.String("dir", "", "directory to keep data and logs in; by default a temporary one, kept only after a failure")
	plantFile      = flag.String("plant", "", "apply this patch to a copy of the tree, and fail unless the checks detect its bug")
)

// seed determines the order of faults.
var seed = seeds.Base()

func main() {
	flag.Parse()
	if *plantFile != "" {
		os.Exit(plant(*plantFile))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if _, ok := rig.Inside(); !ok {
		code, err := rig.Enter(ctx)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(code)
	}
	if err := run(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "chaos: %v\n", err)
		fmt.Fprintf(os.Stderr, "replay: %s=%d go run ./test/chaos %s\n", seeds.Variable, seed, strings.Join(os.Args[1:], " "))
		os.Exit(1)
	}
	fmt.Println("nothing lost, nothing stale")
}
