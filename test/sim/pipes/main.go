// Command pipes runs seeded simulations of two or three clusters connected by pipes, in virtual
// time, and checks P1 to P11 of docs/internals/pipes.md. Every eighth seed is a star of sites around a hub,
// for H1 to H4. It uses the real vnodes, senders, receivers and
// wire format. It does not test consensus (see test/sim): a log is a slice and the mnode a queue.
//
// A seed generates a script, and equal scripts give equal runs. A failing script is shrunk and
// printed. Save it in testdata to make it a regression test.
//
//	go run ./test/sim/pipes -from 1 -seeds 2000     a range of seeds
//	go run ./test/sim/pipes -seed 4711 -trace       one seed, shrunk if it fails, with a trace
//	go run ./test/sim/pipes -script FILE -trace     one script
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// options are the flags.
type options struct {
	from, seeds     uint64
	procs, failures int
	trace           bool
}

func main() {
	var o options
	flag.Uint64Var(&o.from, "from", seeds.Base(), "first `seed`; TEST_SEED sets the default")
	flag.Uint64Var(&o.seeds, "seeds", 2000, "number of seeds")
	flag.IntVar(&o.procs, "procs", runtime.GOMAXPROCS(0), "seeds at a time")
	flag.IntVar(&o.failures, "failures", 1, "stop after this many seeds have failed")
	flag.BoolVar(&o.trace, "trace", false, "print a trace of each run")
	seed := flag.Uint64("seed", 0, "run only this seed")
	file := flag.String("script", "", "run only the script in this `file`")
	flag.Parse()
	debug.SetGCPercent(-1) // the live heap is small, so collect only at the memory limit
	debug.SetMemoryLimit(int64(1+o.procs) << 26)
	runtime.GOMAXPROCS(o.procs)
	if *seed != 0 {
		o.from, o.seeds = *seed, 1
	}
	var err error
	switch {
	case flag.NArg() > 0 || o.procs < 1:
		err = errors.New("expected only flags, and -procs of at least 1; see -help")
	case *file != "":
		err = o.runFile(*file)
	default:
		err = o.runSeeds()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "pipes:", err)
		os.Exit(1)
	}
}

func (o options) runFile(name string) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return fmt.Errorf("read the script: %w", err)
	}
	var trace io.Writer
	if o.trace {
		trace = os.Stdout
	}
	if f := parse(string(text)).run(trace); f != nil {
		return errors.New(f.String())
	}
	return nil
}

func (o options) runSeeds() error {
	var taken, failed atomic.Uint64
	var all sync.WaitGroup
	began := time.Now()
	for range o.procs {
		all.Go(func() {
			for int(failed.Load()) < o.failures {
				if n := taken.Add(1); n > o.seeds {
					return
				} else if !o.runSeed(o.from + n - 1) {
					failed.Add(1)
				}
			}
		})
	}
	all.Wait()
	ran := min(taken.Load(), o.seeds)
	if failed.Load() > 0 {
		return fmt.Errorf("%d of %d seeds failed", failed.Load(), ran)
	}
	fmt.Printf("pipes: seeds %d to %d passed in %.0f s\n", o.from, o.from+ran-1, time.Since(began).Seconds())
	return nil
}

func (o options) runSeed(seed uint64) (passed bool) {
	if err := runAccounts(seed); err != nil {
		fmt.Println("FAILED", err)
		return false
	}

	var out strings.Builder
	s, layout := generate(seed)
	f := s.run(nil)
	if f != nil {
		s, f = s.shrink(f)
		fmt.Fprintf(&out, "FAILED seed %d (%s) after %.1f s: %s\n%sreplay: go run ./test/sim/pipes -seed %[1]d -trace\n", seed, layout, f.after.Seconds(), f, s)
	}
	if o.trace {
		s.run(&out)
	}
	fmt.Print(out.String())
	return f == nil
}
