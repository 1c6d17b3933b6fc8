package main

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file runs one search. Spin translates the model into a C program, the verifier pan. If pan
// finds a violation, it writes the steps to a file, which Spin replays to print the counterexample.

//go:embed *.pml
var model embed.FS

const mainFile = "quorum.pml"

// fullDepth limits the length of a path, in Spin's transitions. A search that reaches it is an error.
const fullDepth = 100_000

// shallowDepths are tried first for a counterexample. A depth-first search would otherwise return a very long one.
var shallowDepths = []int{70, 110, 160}

// A result is the outcome of a search.
type result struct {
	states   int    // distinct states visited
	violates string // the check that failed, such as "I3"; empty if all hold
	trace    string // the counterexample
}

// errIncomplete means that a search has found no violation, but has not visited every state.
var errIncomplete = errors.New("the search is incomplete; lower the bounds of the model, or raise the limit that pan reports")

// check searches the model with the options of c.
func check(ctx context.Context, c configuration) (result, error) {
	dir, err := os.MkdirTemp("", "spin-")
	if err != nil {
		return result{}, fmt.Errorf("create a directory for the verifier: %w", err)
	}
	defer os.RemoveAll(dir)

	v := verifier{dir: dir}
	for option := range strings.FieldsSeq(c.options) {
		v.defines = append(v.defines, "-D"+option)
	}
	if err := v.build(ctx); err != nil {
		return result{}, err
	}

	// Shallow searches would only delay a configuration that holds.
	if c.violates == "" {
		if r, err := v.search(ctx, fullDepth); err != nil || r.violates == "" {
			return r, err
		}
	}
	for _, depth := range shallowDepths {
		if r, err := v.search(ctx, depth); !errors.Is(err, errIncomplete) {
			return r, err
		}
	}
	return v.search(ctx, fullDepth)
}

// A verifier is the model with one set of options, compiled in a directory.
type verifier struct {
	dir     string
	defines []string // flags for Spin's preprocessor
}

func (v verifier) build(ctx context.Context) error {
	if err := os.CopyFS(v.dir, model); err != nil {
		return fmt.Errorf("copy the model: %w", err)
	}

	// Spin reports some errors in a model only by printing them.
	out, err := v.spin(ctx, "-a")
	if err != nil {
		return err
	}
	if out != "" {
		return fmt.Errorf("translate the model:\n%s", out)
	}

	// The model has one process and only assertions, so it needs neither a search for cycles nor partial order reduction.
	_, err = v.run(ctx, "gcc", "-O1", "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=2048", "-o", "pan", "pan.c")
	return err
}

// search visits the states up to depth. It returns errIncomplete if it finds no violation and there are further states.
func (v verifier) search(ctx context.Context, depth int) (result, error) {
	// -n omits the list of unreached statements, and -w sizes the hash table as a power of two.
	report, err := v.run(ctx, "./pan", "-n", "-w22", "-m"+strconv.Itoa(depth))
	if err != nil {
		return result{}, err
	}
	states, violated, err := parseReport(report)
	if err != nil || !violated {
		return result{states: states}, err
	}

	// -t replays the steps, and -T prints them without indentation.
	replay, err := v.spin(ctx, "-T", "-t")
	if err != nil {
		return result{}, err
	}
	violates, trace, err := parseReplay(replay)
	return result{states: states, violates: violates, trace: trace}, err
}

func (v verifier) spin(ctx context.Context, flags ...string) (string, error) {
	return v.run(ctx, "spin", slices.Concat(v.defines, flags, []string{mainFile})...)
}

// run runs a program in the verifier's directory, and returns its output.
func (v verifier) run(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = v.dir
	out, err := cmd.CombinedOutput()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return "", fmt.Errorf("%w; install the Debian packages spin and gcc", err)
	case err != nil:
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(cmd.Args, " "), err, out)
	}
	return string(out), nil
}

var (
	errorsRE     = regexp.MustCompile(`, errors: (\d+)\n`)
	statesRE     = regexp.MustCompile(`(\S+) states, stored`)
	incompleteRE = regexp.MustCompile(`max search depth too small|Search not completed`)
	violatedRE   = regexp.MustCompile(`(?m)^violated: (\S+) .*\n`)
)

// parseReport reads the output of pan. That exits with 0, and reports no errors, even if it has run out of depth or memory.
func parseReport(report string) (states int, violated bool, err error) {
	errorCount, stateCount := errorsRE.FindStringSubmatch(report), statesRE.FindStringSubmatch(report)
	if errorCount == nil || stateCount == nil {
		return 0, false, fmt.Errorf("pan has printed no result:\n%s", report)
	}
	count, err := strconv.ParseFloat(stateCount[1], 64) // large counts have an exponent
	if err != nil {
		return 0, false, fmt.Errorf("read the number of states: %w", err)
	}

	violated = errorCount[1] != "0"
	if !violated && incompleteRE.MatchString(report) {
		return 0, false, fmt.Errorf("%w:\n%s", errIncomplete, report)
	}
	return int(count), violated, nil
}

// parseReplay returns the check that failed in a replay, and the steps up to it. Any other error that pan
// has found, such as an index out of range, is a mistake in the model.
func parseReplay(replay string) (violates, trace string, err error) {
	at := violatedRE.FindStringSubmatchIndex(replay)
	if at == nil {
		return "", "", fmt.Errorf("the model has failed outside its checks:\n%s", replay)
	}
	return replay[at[2]:at[3]], replay[:at[1]], nil
}
