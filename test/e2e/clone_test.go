package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// cloneHost copies the data directory of a host to another machine, which has its own address.
func cloneHost(t *testing.T, p *process, address string) *process {
	t.Helper()
	other := newHost(t, p.Peer, "")
	b, err := os.ReadFile(p.Conf)
	if err == nil {
		err = os.WriteFile(other.Conf, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(other.Dir, "data")
	whileFrozen(t, p, func() {
		if out, err := exec.Command("cp", "-a", filepath.Join(p.Dir, "data"), data).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	})
	other.Configure("dataDir "+data, "logDir "+filepath.Join(other.Dir, "log"))
	other.Peer, other.HTTP = p.Peer, p.HTTP
	changeAddress(t, other, address)
	return other
}

// TestClone copies the data directory of a host to another machine and starts it there. The clone
// must be rejected with a message that names the original and the remedy. The original must keep
// serving and be shown as ready.
func TestClone(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 5)
	awaitInSync(t, c)
	for _, x := range []struct {
		original *process
		name     string // fqdn of the clone's machine
	}{{a, "127.0.0.9"}, {a, "127.0.0.1"}, {b, "127.0.0.9"}} { // in the second case fqdn was copied too
		original, copied := x.original, cloneHost(t, x.original, "127.0.0.9")
		copied.Configure("fqdn " + x.name)
		copied.Start()
		await(t, "the clone reports that it is a clone", func() bool {
			_, out := statusOf(t, copied)
			return strings.Contains(out, original.Peer) && strings.Contains(strings.Join(strings.Fields(out), " "), "stop tnode here")
		})
		if _, out := statusOf(t, copied); strings.Contains(out, "empty") {
			t.Errorf("the clone advises emptying a directory: %s", out)
		}
		insertRows(t, c, 5, 10)
		for _, h := range []*process{a, b} {
			if !columnHasOnly(t, dial(t, h), "SHOW DNODES", "status", "ready") {
				t.Errorf("%s does not show all as ready", h.Peer)
			}
			if h.CountLog("this is a stale data directory") > 0 || h.CountLog("stopped serving") > 0 {
				t.Errorf("%s was mistaken for a clone", h.Peer)
			}
		}
		copied.StopWith(syscall.SIGTERM)
		copied.Start()
		await(t, "the clone reports it again after a restart", func() bool {
			_, out := statusOf(t, copied)
			return strings.Contains(out, original.Peer)
		})
		copied.StopWith(syscall.SIGKILL)
		awaitInSync(t, c)
	}
	checkSameDigests(t, c, a, b, 10)
}
