package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// allScenarios returns the chaos scenarios, the scripted ones and those for two sites.
func allScenarios() []scenario { return slices.Concat(chaosScenarios(), scenarios(), siteScenarios()) }

func chaosScenarios() []scenario {
	return []scenario{
		{"chaos", chaosScenario(2, false)},
		{"chaos-members", chaosScenario(2, true)},
		{"chaos-four", chaosScenario(4, false)},
		{"promise", keepsPromise},
		{"chaos-spare", spareChaos},
		{"chaos-replaced", replacedChaos},
	}
}

// scenarioFor selects by seed. Of ten seeds, two run chaos on a pair, one chaos with a spare or a replaced arbitrator in turn,
// one lasting faults, one chaos with membership changes, one chaos on four hosts, one the site scenarios
// in turn, and three the scripted scenarios in turn.
func scenarioFor(seed uint64) scenario {
	s, turn := chaosScenarios(), rotate(seed)
	switch n := turn % 10; n {
	case 0, 1:
		return s[0]
	case 2:
		return s[4+turn/10%2]
	case 3:
		return s[3]
	case 4:
		return siteScenario(turn / 10)
	case 5:
		return s[1]
	case 6:
		return s[2]
	default:
		scripted := scenarios()
		return scripted[(turn/10*3+n-7)%uint64(len(scripted))]
	}
}

// rotate permutes the seeds of each block by a pseudorandom rotation. Remainders of the seed select
// the settings of a run (newCluster). If they also selected the scenario, some scenarios would
// never run with some settings.
func rotate(seed uint64) uint64 {
	const blockSeeds = 100
	block, offset := seed/blockSeeds, seed%blockSeeds
	shift := rand.NewPCG(block, 0).Uint64() % blockSeeds
	return block*blockSeeds + (offset+shift)%blockSeeds
}

func find(name string) (scenario, error) {
	for _, s := range allScenarios() {
		if s.name == name {
			return s, nil
		}
	}
	return scenario{}, fmt.Errorf("unknown scenario %q; see -list", name)
}

// result is the outcome of one seed.
type result struct {
	seed      uint64
	name      string
	hash      uint64
	violation *violation
	acks      int
	reads     int
	snapshots int           // number installed
	gap       time.Duration // the longest gap that wantGap checked
	took      time.Duration // virtual time
}

// runSeed runs one seed of a scenario.
func runSeed(s scenario, seed uint64, trace io.Writer) (res result) {
	defer seedLibraries(seed)()
	cl := newCluster(seed, trace)
	defer func() {
		res = result{seed: seed, name: s.name, hash: cl.hash, took: cl.now, snapshots: cl.snapshotsInstalled}
		for _, g := range cl.groups {
			res.acks += g.acks
			res.reads += g.reads
		}
		for _, gap := range cl.gaps {
			res.gap = max(res.gap, gap)
		}
		if p := recover(); p != nil {
			v, ok := p.(violation)
			if !ok {
				panic(fmt.Sprintf("seed %d, %s: %v", seed, s.name, p))
			}
			res.violation = &v
		}
	}()
	s.run(cl)
	for _, g := range cl.groups {
		g.checkRegisters()
	}
	return res
}

func (r *result) String() string {
	return fmt.Sprintf("FAILED seed %d (%s) after %.3f s: %s: %s\n  go run ./test/sim -scenario %s -seed %d -trace",
		r.seed, r.name, r.took.Seconds(), r.violation.rule, r.violation.text, r.name, r.seed)
}

func pick(o options, seed uint64) (scenario, error) {
	switch o.only {
	case "":
		return scenarioFor(seed), nil
	case "sites":
		return siteScenario(rotate(seed)), nil
	}
	return find(o.only)
}

// runOne runs one seed, with a trace if requested.
func runOne(o options) (err error) {
	s, err := pick(o, o.seed)
	if err != nil {
		return err
	}
	var trace io.Writer
	if o.trace {
		out := bufio.NewWriter(os.Stdout)
		defer func() { err = errors.Join(err, out.Flush()) }()
		trace = out
	}
	start := time.Now()
	r := runSeed(s, o.seed, trace)
	fmt.Fprintf(os.Stderr, "seed %d (%s): %.1f s in %v, %d acknowledged, %d read, trace %016x\n",
		r.seed, r.name, r.took.Seconds(), time.Since(start).Round(time.Millisecond), r.acks, r.reads, r.hash)
	if r.violation != nil {
		return fmt.Errorf("%v", &r)
	}
	return nil
}

// heapBytes is the memory limit at which garbage is collected. A seed allocates tens of megabytes,
// of which a few are live. The default policy, to collect whenever the heap has doubled, would
// mark those again and again.
const heapBytes = 128 << 20

// runRange runs seeds in this process.
func runRange(o options) error {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(heapBytes)
	start, failed := time.Now(), 0
	var n uint64
	var runs, acks, reads, snapshots int
	var gap time.Duration
	for ; n < o.seeds; n++ {
		if o.defaultTimeout && !usesDefaultTimeout(o.from+n) {
			continue
		}
		runs++
		s, err := pick(o, o.from+n)
		if err != nil {
			return err
		}
		r := runSeed(s, o.from+n, nil)
		acks, reads, snapshots, gap = acks+r.acks, reads+r.reads, snapshots+r.snapshots, max(gap, r.gap)
		if r.violation != nil {
			failed++
			fmt.Println(r.String())
			if !o.keepGoing {
				n++
				break
			}
		}
	}
	took := time.Since(start)
	fmt.Printf("seeds %d to %d: %d run, %d failed; %d acknowledged, %d read, %d snapshots installed, longest bounded gap %v; %.1f s, %.1f seeds/s\n",
		o.from, o.from+n-1, runs, failed, acks, reads, snapshots, gap.Round(ms), took.Seconds(), float64(runs)/took.Seconds())
	if failed > 0 {
		return fmt.Errorf("%d of %d seeds failed", failed, runs)
	}
	return nil
}

// runProcesses checks the table of rules, runs the saved seeds, and then divides the range among
// child processes.
func runProcesses(o options) error {
	if err := printRules(os.Stdout, rulesFile); err != nil {
		return err
	}
	if err := runSaved(o.saved); err != nil {
		return err
	}
	procs := o.procs
	if procs <= 0 {
		procs = runtime.NumCPU()
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	share := (o.seeds + uint64(procs) - 1) / uint64(procs)
	var cmds []*exec.Cmd
	for i := range uint64(procs) {
		args := []string{"-procs", "1", "-from", itoa(o.from + i*share), "-seeds", itoa(min(share, o.seeds-min(o.seeds, i*share)))}
		if o.keepGoing {
			args = append(args, "-all")
		}
		if o.defaultTimeout {
			args = append(args, "-default-timeout")
		}
		cmd := exec.Command(self, args...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if err := cmd.Start(); err != nil {
			return fmt.Errorf("start process %d: %w", i, err)
		}
		cmds = append(cmds, cmd)
	}
	for _, cmd := range cmds {
		if e := cmd.Wait(); e != nil {
			err = fmt.Errorf("seeds failed: %w", e)
		}
	}
	return err
}

// runSaved runs every seed that ever failed. Each line of the file has a scenario and a seed.
func runSaved(name string) error {
	f, err := os.Open(name)
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("open the saved seeds: %w", err)
	}
	defer f.Close()
	n := 0
	for lines := bufio.NewScanner(f); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if len(words) < 2 || words[0] == "#" {
			continue
		}
		seed, err := strconv.ParseUint(words[1], 10, 64)
		if err != nil {
			return fmt.Errorf("saved seed %q: %w", lines.Text(), err)
		}
		s, err := find(words[0])
		if err != nil {
			return err
		}
		if r := runSeed(s, seed, nil); r.violation != nil {
			return fmt.Errorf("saved %v", &r)
		}
		n++
	}
	fmt.Printf("%d saved seeds passed\n", n)
	return nil
}
