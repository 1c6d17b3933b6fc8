package host

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// A first host whose directory is gone never bootstraps a second cluster: it waits
// until somebody has typed RESTORE DNODE, wherever it learned of the first one. Whom to
// join it has from its operator, never from the arbitrator.
func TestFirstHostAsksBeforeItBootstraps(t *testing.T) {
	for _, told := range []string{"by secondEp", "by the arbitrator"} {
		bubble(t, func(t *testing.T) {
			tc, a, b := pair(t)
			cluster := a.View().Cluster.ID
			second := func(ep string) { a.edit = func(c *Config) { c.SecondEP, c.EnrolKey = ep, peer.Secret{1} } }
			if told == "by the arbitrator" {
				second("")
			}
			a.wipe(5)
			tc.until("it says what to type", func() bool {
				return errors.Is(a.Readiness().Err(), &mnode.Error{Code: mnode.CodeNoDnode}) && strings.Contains(a.Readiness().Err().Error(), "check that the disk of dataDir is mounted") &&
					strings.Contains(a.Readiness().Err().Error(), "RESTORE DNODE 1 PROOF '"+mnode.Proof(a.Self())+"' on b:6030")
			})
			time.Sleep(5 * time.Second)
			if got := a.Dnode(); got != 0 {
				t.Fatalf("%s: wiped first host is dnode %d", told, got)
			}
			if err := b.RestoreDnode(t.Context(), 1, ""); err != nil {
				t.Fatal(err)
			}
			if told == "by the arbitrator" {
				time.Sleep(5 * time.Second)
				if got := a.Dnode(); got != 0 {
					t.Fatalf("it is dnode %d by the word of the arbitrator alone", got)
				}
				a.kill()
				second(addrB)
				a.start()
			}
			took := tc.until("it is dnode 1 again", func() bool { return a.Dnode() == 1 })
			if took > time.Second {
				t.Errorf("%s: let in %v after RESTORE DNODE, want within 1s", told, took)
			}
			tc.until("its replica votes again", func() bool { return votes(b, id.Mnode) == 3 && votes(a, id.Mnode) == 3 && settled(b) })
			if got := a.View().Cluster.ID; got != cluster {
				t.Errorf("%s: cluster %d, want %d", told, got, cluster)
			}
		})
	}
}

// Two sites share an arbitrator, and have the same private addresses. The second one is
// not held up while the first one lives, and is told what to do while it does not: it
// might be the same host, with its directory lost.
func TestOtherSiteWithTheSameAddresses(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.arb.site = lookupAnswer{Known: true, Cluster: 77, Dnode: 1, Others: []string{addrB}}
		a := tc.addHost(addrA, 1)
		a.start()
		tc.until("it says what to do", func() bool {
			return a.Readiness().Err() != nil && strings.Contains(a.Readiness().Err().Error(), "another site with the same addresses, or a permanently abandoned cluster: tnode start --new-cluster")
		})
		time.Sleep(time.Minute)
		if a.Dnode() != 0 {
			t.Fatal("bootstrapped while the other site may be this one")
		}
		tc.mu.Lock()
		tc.arb.site.Lives = time.Second
		tc.mu.Unlock()
		tc.until("a cluster of its own", func() bool { id := a.View().Cluster.ID; return id != 0 && id != 77 })
	})
}

// With the arbitrator alone a wiped first host waits for the others, unless
// somebody gives the old cluster up.
func TestNewClusterInSpiteOfTheArbitrator(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := pair(t)
		cluster := a.View().Cluster.ID
		b.kill()
		a.wipe(6)
		time.Sleep(5 * time.Second)
		if a.Dnode() != 0 {
			t.Fatal("a second cluster was bootstrapped")
		}
		a.edit = func(c *Config) { c.NewCluster = true }
		a.wipe(7)
		tc.until("another cluster", func() bool { id := a.View().Cluster.ID; return id != 0 && id != cluster })
	})
}

// firstEp and fqdn that spell the same host differently are a typical first
// mistake: the host would wait for itself.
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
			t.Fatal("bootstrapped without the arbitrator's word")
		}
		tc.mu.Lock()
		tc.arb.up = true
		tc.mu.Unlock()
		tc.until("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
	})
}

// A disk that fails for a moment, just when the first replica of a cluster is made, does
// not keep the cluster from its bootstrap for ever.
func TestBootstrapIsTriedAgain(t *testing.T) {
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
		tc.until("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
	})
}
