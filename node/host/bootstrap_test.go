package host

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A first host that has lost its directory never bootstraps a second cluster. It waits for RESTORE
// DNODE, whether it learned of the existing cluster from secondEp or from the arbitrator. It joins
// only a host that the operator has configured, never one that the arbitrator names.
func TestWipedFirstHostDoesNotBootstrap(t *testing.T) {
	for _, source := range []string{"by secondEp", "by the arbitrator"} {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			cluster := a.View().Cluster.ID
			second := func(ep string) { a.edit = func(c *Config) { c.SecondEP, c.EnrolKey = ep, peer.Secret{1} } }
			if source == "by the arbitrator" {
				second("")
			}
			a.wipe(5)
			tc.waitFor("the host shows the remedy", func() bool {
				return errors.Is(a.Readiness().Err(), &meta.Error{Code: errcode.NoDnode}) && strings.Contains(a.Readiness().Err().Error(), "check that the disk of dataDir is mounted") &&
					strings.Contains(a.Readiness().Err().Error(), "tnode join --replace")
			})
			time.Sleep(5 * time.Second)
			if got := a.Dnode(); got != 0 {
				t.Fatalf("%s: wiped first host is dnode %d", source, got)
			}
			if err := b.RestoreDnode(t.Context(), 1, ""); err != nil {
				t.Fatal(err)
			}
			if source == "by the arbitrator" {
				time.Sleep(5 * time.Second)
				if got := a.Dnode(); got != 0 {
					t.Fatalf("joined as dnode %d based only on the arbitrator's response", got)
				}
				a.kill()
				second(addrB)
				a.start()
			}
			took := tc.waitFor("it is dnode 1 again", func() bool { return a.Dnode() == 1 })
			if took > time.Second {
				t.Errorf("%s: admitted %v after RESTORE DNODE, want within 1s", source, took)
			}
			tc.waitFor("its replica votes again", func() bool { return countVoters(b, id.Mnode) == 3 && countVoters(a, id.Mnode) == 3 && settled(b) })
			if got := a.View().Cluster.ID; got != cluster {
				t.Errorf("%s: cluster %d, want %d", source, got, cluster)
			}
		})
	}
}

// Two sites share an arbitrator and have the same private addresses. The second site bootstraps if
// the first is running. Otherwise it waits and shows instructions, because it might be the same
// host with a lost directory.
func TestOtherSiteWithTheSameAddresses(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.arb.site = lookupResponse{Known: true, Cluster: 77, Dnode: 1}
		a := tc.addHost(addrA, 1)
		a.start()
		tc.waitFor("the host shows instructions", func() bool {
			return a.Readiness().Err() != nil && strings.Contains(a.Readiness().Err().Error(), "another site with the same addresses, or a permanently abandoned cluster: tnode start --new-cluster")
		})
		time.Sleep(time.Minute)
		if a.Dnode() != 0 {
			t.Fatal("bootstrapped while the other site may be this one")
		}
		tc.mu.Lock()
		tc.arb.site.LastContact = time.Second
		tc.mu.Unlock()
		tc.waitFor("a cluster of its own", func() bool { id := a.View().Cluster.ID; return id != 0 && id != 77 })
	})
}

// If only the arbitrator is reachable, a wiped first host waits for the other hosts, unless an
// operator abandons the old cluster with --new-cluster.
func TestNewClusterOverridesArbitrator(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		cluster := a.View().Cluster.ID
		b.kill()
		a.wipe(6)
		time.Sleep(5 * time.Second)
		if a.Dnode() != 0 {
			t.Fatal("a second cluster was bootstrapped")
		}
		a.edit = func(c *Config) { c.NewCluster = true }
		a.wipe(7)
		tc.waitFor("another cluster", func() bool { id := a.View().Cluster.ID; return id != 0 && id != cluster })
	})
}

// A common setup mistake is to name the same host differently in firstEp and fqdn. The host must
// fail instead of waiting for itself.
func TestFirstHostUnderAnotherName(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a := tc.addHost(addrA, 1)
		a.alias, a.first = "alpha:6030", "alpha:6030"
		a.start()
		<-a.ended
		if a.err == nil || !strings.Contains(a.err.Error(), "alpha:6030 is this host") || !strings.Contains(a.err.Error(), addrA) {
			t.Errorf("got %v, want both names of this host", a.err)
		}
	})
}

func TestSilentArbitratorDelaysTheBootstrap(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.arb.up = false
		a := tc.addHost(addrA, 1)
		a.start()
		time.Sleep(30 * time.Second)
		if a.Dnode() != 0 {
			t.Fatal("bootstrapped without a response from the arbitrator")
		}
		tc.mu.Lock()
		tc.arb.up = true
		tc.mu.Unlock()
		tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
	})
}

// A transient disk failure while the first replica is created does not prevent the bootstrap.
func TestBootstrapRetries(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a := tc.addHost(addrA, 1)
		a.edit = func(c *Config) {
			inTheWay := filepath.Join(c.DataDir, "mnode")
			if err := os.WriteFile(inTheWay, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(5*time.Second, func() { os.Remove(inTheWay) })
		}
		a.start()
		tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
	})
}
