package doctor

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Tests(m)) }

const a, b, w = rig.A, rig.B, rig.Arbitrator

// site is three correctly configured machines on which nothing runs yet.
type site struct {
	*rig.Rig
	t *testing.T
}

func newSite(t *testing.T, arbitratorFlags ...string) site {
	t.Parallel()
	r, err := rig.New(t.TempDir(), rig.Options{Bin: rig.Bin(), Flags: arbitratorFlags})
	s := site{r, t}
	s.must(err)
	t.Cleanup(func() { s.must(r.Close()) })
	return s
}

func (s site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s site) start(names ...string) {
	for _, name := range names {
		s.must(s.Start(name))
		programs.Await(s.t, name+" is listening", func() bool {
			_, err := s.Get(name, "http://127.0.0.1:"+map[string]string{a: "6041", b: "6041", w: "6043"}[name]+"/metrics")
			return err == nil
		})
	}
}

// up starts the machines and forms a cluster.
func (s site) up() {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	s.must(s.Up(ctx))
}

// set changes a line in the configuration of a data host.
func (s site) set(name, key, value string) {
	text, err := os.ReadFile(s.ConfigFile(name))
	s.must(err)
	s.must(os.WriteFile(s.ConfigFile(name), []byte(conf.Edit(string(text), conf.Setting{Key: key, Value: value})), 0o600))
}

func (s site) sh(name, line string) {
	s.t.Helper()
	if out, err := s.Command(name, "sh", "-ec", line).CombinedOutput(); err != nil {
		s.t.Fatalf("%s# %s\n%s%v", name, line, out, err)
	}
}

func newKey(t *testing.T) (path string) {
	path = filepath.Join(t.TempDir(), "key")
	if err := keyfile.Create(path); err != nil {
		t.Fatal(err)
	}
	return path
}

// finding is an element of the output of doctor --json.
type finding struct{ Check, Level, Description, Action string }

// runDoctor runs doctor on a machine, under the wrapper command if there is one. It checks that the
// exit code matches the worst finding.
func (s site) runDoctor(name string, wrapper ...string) (list []finding, printed string) {
	s.t.Helper()
	args := []string{filepath.Join(rig.Bin(), "tnode"), "doctor", "--json", "-c", s.ConfigFile(name)}
	if name == w {
		args = []string{filepath.Join(rig.Bin(), "tarbitrator"), "doctor", "--json", "--data-dir", s.t.TempDir()}
	}
	cmd := s.Command(name, slices.Concat(wrapper, args)...)
	out, err := cmd.CombinedOutput()
	if json.Unmarshal(out, &list) != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	worst := 0
	for _, f := range list {
		worst = max(worst, slices.Index([]string{"ok", "warning", "critical"}, f.Level))
	}
	if code := cmd.ProcessState.ExitCode(); code != worst {
		s.t.Errorf("exit code %d, want %d:\n%s", code, worst, out)
	}
	return list, string(out)
}

// awaitFinding waits until doctor reports a finding with the given level and text. Unless the level
// is "ok", the finding must include a remedy.
func (s site) awaitFinding(name, level, what string, wrapper ...string) {
	s.t.Helper()
	programs.AwaitSeen(s.t, name+": "+level+": "+what, func() (bool, string) {
		list, printed := s.runDoctor(name, wrapper...)
		return slices.ContainsFunc(list, func(f finding) bool {
			return f.Level == level && strings.Contains(f.Description, what) && (level == "ok" || f.Action != "")
		}), printed
	})
}
