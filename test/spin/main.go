// Command spin checks a model of the quorum protocol with the model checker Spin, which visits every
// state of a small pair. It needs the programs spin and gcc. README.md describes the model.
//
//	go run ./test/spin                      every configuration
//	go run ./test/spin -only 'no-R17-*'     some of them
//	go run ./test/spin -only no-R8 -trace   also print the expected counterexample
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path"
	"time"
)

func main() {
	only := flag.String("only", "*", "check only the configurations whose names match this `pattern`")
	trace := flag.Bool("trace", false, "also print the counterexamples that are expected")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintln(os.Stderr, "spin: unexpected arguments; see -help")
		os.Exit(2)
	}

	if err := run(*only, *trace); err != nil {
		fmt.Fprintln(os.Stderr, "spin:", err)
		os.Exit(1)
	}
}

// run checks the configurations whose names match the pattern only, and prints a line for each.
func run(only string, trace bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	checked, failed := 0, 0
	for _, c := range configurations {
		wanted, err := path.Match(only, c.name)
		if err != nil {
			return fmt.Errorf("match %q: %w", only, err)
		}
		if !wanted {
			continue
		}

		began := time.Now()
		r, err := check(ctx, c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		checked++

		verdict := "ok"
		if r.violates != c.violates {
			verdict = "FAIL"
			failed++
		}
		fmt.Printf("%-4s %-30s %8d states %4.0f s  %s\n", verdict, c.name, r.states, time.Since(began).Seconds(), describe(r.violates))
		if r.violates != c.violates {
			fmt.Printf("     expected: %s\n", describe(c.violates))
		}
		if trace || r.violates != c.violates {
			fmt.Print(r.trace)
		}
	}

	switch {
	case checked == 0:
		return fmt.Errorf("no configuration matches %q; test/spin/configurations.go lists them", only)
	case failed > 0:
		return fmt.Errorf("%d of %d configurations have an unexpected result", failed, checked)
	}
	return nil
}

func describe(violates string) string {
	if violates == "" {
		return "holds"
	}
	return "violates " + violates
}
