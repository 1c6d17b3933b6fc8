package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCleanup checks that with Config.Keep a successful demo leaves the cluster running and prints
// how to stop it. Otherwise the cluster stops, and its directory is removed unless the demo failed.
func TestCleanup(t *testing.T) {
	errFailed := errors.New("something went wrong")
	for _, c := range []struct {
		name        string
		keep        bool
		err         error
		runs, stays bool
		wantOutput  string
	}{
		{"success", false, nil, false, false, ""},
		{"failure", false, errFailed, false, true, "data and logs are kept in"},
		{"interrupted", false, context.Canceled, false, false, ""},
		{"kept", true, nil, true, true, "The cluster is still running"},
		{"keep, failure", true, errFailed, false, true, "data and logs are kept in"},
		{"keep, interrupted", true, context.Canceled, false, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "demo")
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			run := func(name string) *process {
				p := &process{name: name, path: "/bin/sleep", args: []string{"600"}, log: filepath.Join(dir, name), keep: c.keep, http: "127.0.0.1:1"}
				if err := p.start(); err != nil {
					t.Fatal(err)
				}
				return p
			}
			r := &rig{dir: dir, arbitrator: run("arbitrator"), hosts: []*process{run("A"), run("B")}}
			defer r.stop()
			writer := run("writer")
			defer writer.kill()
			end := fmt.Sprintf("kill %d %d %d %d; sleep 5; rm -r %s\n", writer.pid(), r.hosts[0].pid(), r.hosts[1].pid(), r.arbitrator.pid(), dir)

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if errors.Is(c.err, context.Canceled) {
				cancel()
			}
			var out bytes.Buffer
			s := &scenario{config: Config{Keep: c.keep, Out: &out}, rig: r, writer: writer, journal: newJournal(&out)}
			if err := s.cleanup(ctx, dir, c.err); err != nil {
				t.Error(err)
			}
			for _, p := range []*process{r.arbitrator, r.hosts[0], r.hosts[1]} {
				if runs := p.cmd != nil; runs != c.runs {
					t.Errorf("%s runs: %v, want %v", p.name, runs, c.runs)
				}
			}
			if _, err := os.Stat(dir); (err == nil) != c.stays {
				t.Errorf("the directory: %v, want it to stay: %v", err, c.stays)
			}
			output := out.String()
			if !strings.Contains(output, c.wantOutput) || c.wantOutput == "" && output != "" || strings.Contains(output, end) != c.runs {
				t.Errorf("unexpected output %q", output)
			}
		})
	}
}
