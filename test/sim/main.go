// Command sim tests the cluster's quorum rules in seeded simulations. It runs the real state
// machines of consensus and arbitrator in one thread and in virtual time, with the real WAL on a
// simulated disk that models process death and power loss.
//
// The simulator implements no rule itself: it performs effects and checks invariants. Equal seeds
// give equal runs, so a seed is enough to reproduce a bug.
//
//	go run ./test/sim -from 1 -seeds 2000        a range of seeds
//	go run ./test/sim -seed 4711 -trace          one seed, with a trace
//	go run ./test/sim -scenario leader-killed    one scenario over a range of seeds
//	go run ./test/sim -scenario sites            all scenarios with two sites, in turn
//	go run ./test/sim -rules                     the table of rules and their tests
package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

func main() {
	var o options
	flag.Uint64Var(&o.from, "from", seeds.Base(), "first `seed`; TEST_SEED sets the default")
	flag.Uint64Var(&o.seeds, "seeds", 2000, "number of seeds")
	flag.StringVar(&o.only, "scenario", "", "run only this `name`, see -list")
	flag.Uint64Var(&o.seed, "seed", 0, "run only this seed")
	flag.BoolVar(&o.trace, "trace", false, "print a trace of the run selected by -seed")
	flag.IntVar(&o.procs, "procs", 0, "processes; default: one for each processor")
	flag.StringVar(&o.saved, "saved", "test/sim/seeds.txt", "`file` of every seed that ever failed")
	flag.BoolVar(&o.keepGoing, "all", false, "do not stop at the first failing seed")
	flag.BoolVar(&o.defaultTimeout, "default-timeout", false, "run only the seeds that use the default failover timeout: four of seven")
	list := flag.Bool("list", false, "list the scenarios")
	rules := flag.Bool("rules", false, "print the table of rules and the tests that guard them")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintln(os.Stderr, "sim: unexpected arguments; see -help")
		os.Exit(2)
	}
	switch {
	case *list:
		for _, s := range allScenarios() {
			fmt.Println(s.name)
		}
	case *rules:
		exit(printRules(os.Stdout, rulesFile))
	case o.seed != 0:
		exit(runOne(o))
	case o.only != "" || o.procs == 1:
		exit(runRange(o))
	default:
		exit(runProcesses(o))
	}
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

// options are the flags.
type options struct {
	from, seeds, seed uint64
	only              string
	trace, keepGoing  bool
	defaultTimeout    bool
	procs             int
	saved             string
}
