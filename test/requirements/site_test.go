package requirements

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

// These are short names for the most used parts of package testsite.
type listing = testsite.Listing

const showStreams, positive = testsite.ShowStreams, testsite.Positive

var step, yesterday = bubble.Step, testsite.Yesterday

// site lets the tests of this package add commands to a testsite.Site.
type site struct{ *testsite.Site }

func siteOf(t *testing.T, p *programs.Process) *site { return &site{testsite.Of(t, p)} }

func startSite(t *testing.T, config ...string) *site { return &site{testsite.Start(t, config...)} }

// twoSites starts two clusters of one host each, in this process.
func twoSites(t *testing.T) (a, b *site) { return startSite(t), startSite(t) }

// twoProcesses is like twoSites, for tests that send signals or set clocks.
func twoProcesses(t *testing.T) (a, b *site) {
	a, b = siteOf(t, programs.NewHost(t, "", "").Start()), siteOf(t, programs.NewHost(t, "", "").Start())
	return a.ready(t), b.ready(t)
}

func (s *site) ready(t *testing.T) *site {
	t.Helper()
	s.Ready(t)
	return s
}

func settle(t *testing.T, sites ...*site) {
	t.Helper()
	var all []*testsite.Site
	for _, s := range sites {
		all = append(all, s.Site)
	}
	testsite.Settle(t, all...)
}

func converge(t *testing.T, a, b *site, db string, rows int) {
	t.Helper()
	testsite.Converge(t, a.Site, b.Site, db, rows)
}

func (s *site) kill() { s.StopWith(syscall.SIGKILL) }

// checkCommand runs cmd and expects the given exit code and all of words in its output. It returns
// the standard output.
func checkCommand(t *testing.T, cmd *exec.Cmd, code int, words ...string) string {
	t.Helper()
	var out, log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &log
	err := cmd.Run()
	all := out.String() + log.String()
	if t.Logf("%s\n%s", strings.Join(cmd.Args[1:], " "), all); cmd.ProcessState.ExitCode() != code {
		t.Fatalf("got %v, want exit code %d", err, code)
	}
	for _, w := range words {
		if !strings.Contains(all, w) {
			t.Fatalf("the output lacks %q", w)
		}
	}
	return out.String()
}

// commandTimeout stops a hung command before the test binary times out and loses the test's logs.
const commandTimeout = 2 * time.Minute

func command(t *testing.T, program string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "PATH="+programs.Path("")+":"+os.Getenv("PATH")), time.Second
	return cmd
}

func tnode(t *testing.T, code int, args string, words ...string) string {
	t.Helper()
	return checkCommand(t, command(t, programs.Path("tnode"), strings.Fields(args)...), code, words...)
}

// pipe runs tnode pipe with this site as the source.
func (s *site) pipe(t *testing.T, code int, args string, words ...string) (l listing) {
	t.Helper()
	out := tnode(t, code, "pipe "+args+" --json -f "+s.Peer, words...)
	d := json.NewDecoder(strings.NewReader(out))
	d.UseNumber()
	if err := d.Decode(&l); err != nil && (code == 0 || out != "") {
		t.Fatal(err)
	}
	return l
}

func writeFile(t *testing.T, dir, name, line string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(line+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
