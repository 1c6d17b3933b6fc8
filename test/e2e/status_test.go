package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// statusOf runs tnode status against one host.
func statusOf(t *testing.T, h *process, more ...string) (code int, out string) {
	t.Helper()
	host, port, _ := strings.Cut(h.HTTP, ":")
	return runTnode(t, append([]string{"status", "-h", host, "-P", port}, more...)...)
}

// checkContains checks that output contains all of words.
func checkContains(t *testing.T, output string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(output, w) {
			t.Errorf("the output lacks %q:\n%s", w, output)
		}
	}
}

// TestStatus checks that tnode status shows the members, the safety of the data and the failures
// that can be tolerated, while two of the three processes are down.
func TestStatus(t *testing.T) {
	t.Parallel()
	arb, a, b, c := testhost.Pair(t)
	query(t, c, "CREATE DATABASE plant REPLICA 2 VGROUPS 1")
	shows := func(what string, words ...string) {
		t.Helper()
		await(t, what, func() bool {
			_, out := statusOf(t, a)
			for _, w := range words {
				if !strings.Contains(out, w) {
					return false
				}
			}
			return true
		})
	}
	query(t, c, "ALTER CLUSTER NAME 'Köln 100%'")
	shows("the cluster is healthy", "cluster   Köln 100% (", "fully available", "data      sync", "any one of dnode 1, dnode 2, arbitrator", "1 of 1", "DEFAULT_PASSWORD")
	if code, out := statusOf(t, a, "--check"); code != 1 || !strings.HasPrefix(out, "WARNING: service full, data sync, alarms: 1\nDEFAULT_PASSWORD") {
		t.Errorf("--check: exit code %d\n%s", code, out)
	}
	b.Stop()
	shows("the other host is offline", "degraded", "async", "may fail  nothing", "dnode 2 ("+b.Peer+") is offline", "HOST_OFFLINE dnode 2 ("+b.Peer+") after a clean shutdown")
	onA := programs.Dial(t, a)
	await(t, "the consequence is raised", func() bool { return strings.Contains(activeAlarms(t, onA), "ASYNC database plant") })
	if _, out := statusOf(t, a); strings.Contains(out, "ASYNC") {
		t.Errorf("the status shows a consequence beside its cause:\n%s", out)
	}
	code, out := statusOf(t, a, "--json")
	var s client.Status
	if err := json.Unmarshal([]byte(out), &s); err != nil || code != 0 || s.Dnode != 1 || s.Service != "degraded" || s.Mode != "async" {
		t.Errorf("--json: exit code %d, %v:\n%s", code, err, out)
	}
	arb.Stop()
	shows("the host is isolated", "not available", "CUT_OFF dnode 1")
	if code, out := statusOf(t, a); code != 0 {
		t.Errorf("status without a master: exit code %d\n%s", code, out)
	}
	b.Start()
	shows("two of three are back", "fully available", "data      sync", "may fail  nothing", "recent master changes")
}

// TestStatusOfUnjoinedHost checks that tnode status explains why a host that has not joined a
// cluster is not serving, and that it times out on a frozen host.
func TestStatusOfUnjoinedHost(t *testing.T) {
	t.Parallel()
	h := newHost(t, programs.LocalAddr(programs.FreePort(t)), "").Start() // its firstEp is unreachable
	h.AwaitLog("waiting for a host of the cluster")
	var code int
	var out string
	await(t, "the host answers", func() bool { code, out = statusOf(t, h); return code != 3 })
	if code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	checkContains(t, out, "not in a cluster yet", "start that host")
	whileFrozen(t, h, func() { code, out = statusOf(t, h) })
	if code != 3 {
		t.Errorf("a frozen host: exit code %d, want 3:\n%s", code, out)
	}
	checkContains(t, out, "no response within")
}
