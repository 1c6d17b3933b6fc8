package host

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// readinessContains reports whether h is not serving and its readiness error contains text.
func (h *testHost) readinessContains(text string) bool {
	err := h.Readiness().Err()
	return err != nil && strings.Contains(err.Error(), text)
}

// A third machine has a copy of the first one's configuration, including its name. It reports the
// problem and never asks to replace the first host, even while that host is down.
func TestCopiedConfiguration(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 9)
		c.edit = func(cfg *Config) { cfg.EndPoint = addrA }
		c.start()
		tc.waitFor("the host reports the name conflict", func() bool { return c.readinessContains("dnode 1 of cluster") && c.readinessContains("set fqdn here") })
		if err := b.RestoreDnode(t.Context(), 1, ""); err == nil || !strings.Contains(err.Error(), "nothing to restore") {
			t.Errorf("restore of a healthy host: got %v", err)
		}
		a.kill()
		time.Sleep(10 * time.Second)
		if !c.readinessContains("set fqdn here") || b.Overview().Dnodes[0].Cause == plan.NewDirectory {
			t.Errorf("while the first host is down: the third reports %v, the second %q", c.Readiness().Err(), b.Overview().Dnodes[0].Reason)
		}
		a.start()
		tc.waitFor("the first host is back", func() bool { return settled(a) && countVoters(b, 1) == 3 })
	})
}

// This is like TestCopiedConfiguration, but the third machine cannot reach the first. Another
// member reports which dnode has the name.
func TestNameOfAMember(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, _, b := startPair(t)
		c := tc.addHost(addrC, 9)
		c.edit = func(cfg *Config) { cfg.EndPoint = addrA }
		tc.mu.Lock()
		tc.cut[[2]string{addrA, addrC}], tc.cut[[2]string{addrC, addrA}] = true, true
		tc.mu.Unlock()
		c.start()
		tc.waitFor("the host reports the name conflict", func() bool {
			return c.readinessContains("dnode 1 is already running at a:6030") && c.readinessContains("set fqdn here")
		})
		time.Sleep(5 * time.Second)
		if d := b.Overview().Dnodes[0]; d.Status != status.DnodeReady {
			t.Errorf("the real host is shown as %s, %s", d.Status, d.Reason)
		}
	})
}

// If both hosts have themselves as firstEp, neither bootstraps a cluster. If they cannot reach each
// other at that time, each later reports that there are two clusters.
func TestTwoFirstHosts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a, b := tc.addHost(addrA, 1), tc.addHost(addrB, 2)
		b.first = addrB
		b.edit = func(cfg *Config) { cfg.SecondEP = addrA }
		tc.arb.up = false
		apart := func(cut bool) {
			tc.mu.Lock()
			defer tc.mu.Unlock()
			tc.cut[[2]string{addrA, addrB}], tc.cut[[2]string{addrB, addrA}] = cut, cut
		}
		a.start()
		tc.waitFor("a waits for the arbitrator", func() bool { return a.readinessContains("is waiting for the arbitrator") })
		b.start()
		tc.waitFor("b reports the conflict", func() bool { return b.readinessContains("same firstEp") })
		tc.mu.Lock()
		tc.arb.up = true
		tc.mu.Unlock()
		tc.waitFor("both report the conflict", func() bool { return a.readinessContains("same firstEp") && b.readinessContains("same firstEp") })
		time.Sleep(10 * time.Second)
		if a.Dnode()+b.Dnode() != 0 {
			t.Error("a cluster was bootstrapped")
		}
		a.kill()
		b.kill()
		apart(true)
		a.start()
		b.start()
		tc.waitFor("each has bootstrapped one", func() bool { return a.Dnode() == 1 && b.Dnode() == 1 })
		apart(false)
		met := func(h *testHost) bool { return len(h.Overview().ForeignHosts) > 0 }
		if took := tc.waitFor("both detect the other cluster", func() bool { return met(a) && met(b) }); took > foreignHostsInterval+time.Second {
			t.Errorf("it took %v", took)
		}
		b.kill()
		tc.waitFor("a no longer reports the other cluster", func() bool { return !met(a) })
	})
}
