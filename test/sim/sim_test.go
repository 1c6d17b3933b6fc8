package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// TestAllScenarios runs each scenario with one seed.
func TestAllScenarios(t *testing.T) {
	for _, s := range allScenarios() {
		if r := runSeed(s, 7, nil); r.violation != nil {
			t.Errorf("%v", &r)
		}
	}
}

// TestRunsAreDeterministic checks that two runs of a seed have the same events at the same times,
// with or without tracing. Reproducing a bug from its seed depends on that.
func TestRunsAreDeterministic(t *testing.T) {
	for _, s := range append(chaosScenarios(), scenario{"sites-chaos", sitesChaos}, scenario{"sites-placement", sitesPlacement}) {
		for seed := uint64(1); seed <= 3; seed++ {
			var trace bytes.Buffer
			a, b := runSeed(s, seed, nil), runSeed(s, seed, &trace)
			if a.hash != b.hash || a.acks != b.acks || a.took != b.took {
				t.Errorf("%s, seed %d: trace %016x then %016x, %d then %d acknowledged", s.name, seed, a.hash, b.hash, a.acks, b.acks)
			}
			if trace.Len() == 0 {
				t.Errorf("%s, seed %d: the trace is empty", s.name, seed)
			}
		}
		if a, b := runSeed(s, 1, nil), runSeed(s, 2, nil); a.hash == b.hash {
			t.Errorf("%s: seeds 1 and 2 have the same hash", s.name)
		}
	}
}

// TestEveryRuleHasATest checks the table of rules that make sim prints first.
func TestEveryRuleHasATest(t *testing.T) {
	if err := printRules(io.Discard, filepath.Join("../..", rulesFile)); err != nil {
		t.Error(err)
	}
}

// TestEveryPlantedBugHasARule checks that the docs list every patch under a rule, or under the package whose invariant it breaks.
func TestEveryPlantedBugHasARule(t *testing.T) {
	files, err := filepath.Glob("planted/*.patch")
	if err != nil || len(files) == 0 {
		t.Fatalf("no planted bugs: %v", err)
	}
	_, guards, err := readRules(filepath.Join("../..", rulesFile))
	if err != nil {
		t.Fatal(err)
	}
	var named []byte
	for _, page := range []string{"README.md", "pipes.md", "sites.md"} {
		text, err := os.ReadFile("../../docs/internals/" + page)
		if err != nil {
			t.Fatal(err)
		}
		named = append(named, bytes.ReplaceAll(text, []byte(" |"), []byte(", "))...)
	}
	for _, g := range guards {
		named = append(named, g+", "...)
	}
	for _, f := range files {
		name := "planted/" + f[len("planted/"):len(f)-len(".patch")] + ", "
		if !bytes.Contains(named, []byte(name)) {
			t.Errorf("%s guards no rule in %s, README.md, pipes.md or sites.md", f, rulesFile)
		}
	}
}

// TestTimeNeverGoesBack checks that running for a negative duration leaves the time unchanged.
func TestTimeNeverGoesBack(t *testing.T) {
	cl := newCluster(1, nil)
	cl.run(time.Second)
	cl.run(-time.Millisecond)
	if cl.now != time.Second {
		t.Errorf("time is %v, want 1 s", cl.now)
	}
}

// TestTimeline checks that timers fire by time, and in scheduling order if their times are equal.
func TestTimeline(t *testing.T) {
	var tl timeline
	var got []int
	for i, d := range []time.Duration{3, 1, 2, 1, 3, 0, 2} {
		tl.after(d, func() { got = append(got, i) })
	}
	for {
		m, ok := tl.next(10)
		if !ok {
			break
		}
		m.do()
	}
	if want := []int{5, 1, 3, 2, 6, 0, 4}; !slices.Equal(got, want) {
		t.Errorf("order %v, want %v", got, want)
	}
	if tl.now != 10 {
		t.Errorf("time is %d at the end, want 10", tl.now)
	}
}

// The seed selects both the scenario and its settings. The two choices must be independent.
func TestEveryScenarioRunsWithEverySetting(t *testing.T) {
	type settings struct {
		wire    bool
		timeout time.Duration
	}
	seen := map[string]map[settings]bool{}
	for _, s := range allScenarios() {
		seen[s.name] = map[settings]bool{}
	}
	for seed := range uint64(100_000) {
		cl := newCluster(seed, nil)
		seen[scenarioFor(seed).name][settings{cl.wire, cl.conf.FailoverAfter}] = true
	}
	for name, got := range seen {
		if len(got) != 4 {
			t.Errorf("%s runs only with %+v", name, got)
		}
	}
}
