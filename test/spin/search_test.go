package main

import (
	"errors"
	"io/fs"
	"regexp"
	"strings"
	"testing"
)

// The preprocessor ignores an unknown option, so a configuration would silently check something else.
func TestOptionsExist(t *testing.T) {
	files, err := fs.Glob(model, "*.pml")
	if err != nil {
		t.Fatal(err)
	}
	var text []byte
	for _, name := range files {
		b, err := model.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, b...)
	}

	for _, c := range configurations {
		for option := range strings.FieldsSeq(c.options) {
			name, _, _ := strings.Cut(option, "=")
			if !regexp.MustCompile(`(?m)^#(if|elif).*\b` + name + `\b`).Match(text) {
				t.Errorf("%s: no condition of the model tests %s", c.name, name)
			}
		}
	}
}

func TestParseReport(t *testing.T) {
	const (
		clean  = "State-vector 80 byte, depth reached 69, errors: 0\n 1.2e+07 states, stored\n"
		failed = "Warning: Search not completed\nState-vector 80 byte, depth reached 69, errors: 1\n   412 states, stored\n"
	)

	if states, violated, err := parseReport(clean); states != 12_000_000 || violated || err != nil {
		t.Errorf("complete search: got %d, %t, %v", states, violated, err)
	}
	if states, violated, err := parseReport(failed); states != 412 || !violated || err != nil {
		t.Errorf("violation: got %d, %t, %v", states, violated, err)
	}

	// A search that has stopped early must never count as a proof.
	warnings := []string{"error: max search depth too small\n", "pan: reached -DMEMLIM bound\nWarning: Search not completed\n"}
	for _, warning := range warnings {
		if _, _, err := parseReport(warning + clean); !errors.Is(err, errIncomplete) {
			t.Errorf("after %q: got %v, want an incomplete search", warning, err)
		}
	}
	if _, _, err := parseReport("pan: out of memory\n"); err == nil {
		t.Error("a report without a result is accepted")
	}
}

func TestParseReplay(t *testing.T) {
	const steps = "A leads term 2 with 1 entries\nviolated: I3 (no acknowledged write lost)\n"
	violates, trace, err := parseReplay(steps + "spin: leader.pml:10, Error: assertion violated\n")
	if violates != "I3" || trace != steps || err != nil {
		t.Errorf("got %q, %q, %v", violates, trace, err)
	}

	// A mistake in the model must not pass as the failure that a configuration expects.
	if _, _, err := parseReplay("spin: indexing log[4] - size is 4\n"); err == nil {
		t.Error("a replay without a failed check is accepted")
	}
}
