package host

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// cacheFaults are the ways in which a member can lose its cached View.
var cacheFaults = map[string]func(path string) error{
	"missing": os.Remove,
	"damaged": func(path string) error { return os.WriteFile(path, []byte("damaged"), 0o600) },
}

// restartWithoutView restarts a killed host after fault has hit its cached View. It
// checks that the host serves again soon, with the replicas and the secret that it had.
func restartWithoutView(t *testing.T, h *testHost, fault func(path string) error) {
	t.Helper()
	before, replicas := h.View(), len(h.record.Replicas())
	if err := fault(filepath.Join(h.dir, "view")); err != nil {
		t.Fatal(err)
	}
	h.start()
	if secret, _ := h.Secrets(); secret != before.Cluster.Secret || secret == (peer.Secret{}) {
		t.Error("the host does not use the cluster's secret before it has a View")
	}
	took := h.cluster.waitFor("the host serves with a cached View", func() bool {
		cached, _ := record.LoadView(h.dir)
		return h.Readiness().State == Serving && !before.After(cached)
	})
	if took > 3*time.Second {
		t.Errorf("the host served after %v, want at most 3s", took)
	}
	h.cluster.waitFor("the master answers its report", func() bool { return h.lastReply.Load() != nil })
	if got := len(h.record.Replicas()); got != replicas {
		t.Errorf("the host has %d replicas, want %d", got, replicas)
	}
}

// startSingleMnode starts three hosts. Only the first has a replica of the mnode.
func startSingleMnode(t *testing.T) (tc *testCluster, a, b, c *testHost) {
	tc = newTestCluster(t)
	a, b, c = tc.addHost(addrA, 1), tc.addHost(addrB, 2), tc.addHost(addrC, 3)
	for _, h := range []*testHost{a, b, c} {
		h.edit = func(c *Config) { editSettings(c).NumOfMnodes = 1 }
		if h != a {
			if _, err := a.CreateDnode(t.Context(), h.addr, ""); err != nil {
				t.Fatal(err)
			}
		}
		h.start()
		tc.waitFor("the host serves", func() bool { return h.Readiness().State == Serving && h.lastReply.Load() != nil })
	}
	time.Sleep(10 * time.Second) // in fake time; the leader finishes pushing Views
	return tc, a, b, c
}

func TestMemberFetchesLostView(t *testing.T) {
	for name, fault := range cacheFaults {
		t.Run(name+"/no replicas", func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, _, _, c := startSingleMnode(t)
				c.kill()
				restartWithoutView(t, c, fault)
			})
		})
		t.Run(name+"/vgroups only", func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, a, _, c := startSingleMnode(t)
				createDemo(t, a, 3)
				time.Sleep(10 * time.Second)
				c.kill()
				restartWithoutView(t, c, fault)
			})
		})
		t.Run(name+"/firstEp and secondEp are gone", func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, _, _, c := startSingleMnode(t)
				c.kill()
				c.edit = func(c *Config) { editSettings(c).NumOfMnodes, c.FirstEP, c.SecondEP = 1, "gone:6030", "" }
				restartWithoutView(t, c, fault)
			})
		})
		t.Run(name+"/new address", func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				tc, _, _, c := startSingleMnode(t)
				c.kill()
				moved := tc.addHost("d:6030", 4)
				moved.dir, moved.disk, moved.edit, moved.Host = c.dir, c.disk, c.edit, c.Host
				restartWithoutView(t, moved, fault)
			})
		})
		t.Run(name+"/pair", func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, a, b := startPair(t)
				createDemo(t, a, 2)
				for _, h := range []*testHost{b, a} {
					time.Sleep(10 * time.Second)
					h.kill()
					restartWithoutView(t, h, fault)
				}
			})
		})
	}
}

// No host dials a dropped host, so it must discover its removal itself.
func TestDroppedHostWithoutViewLearnsOfRemoval(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _, c := startSingleMnode(t)
		n := c.Dnode()
		if err := a.DropDnode(t.Context(), n); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("dropped", func() bool { d, _ := a.View().Dnode(n); return d.Dropped })
		c.kill()
		if err := os.Remove(filepath.Join(c.dir, "view")); err != nil {
			t.Fatal(err)
		}
		c.start()
		tc.waitFor("the host knows that it was dropped", func() bool { return c.Readiness().State == Dropped })
		if c.View().Cluster.ID != 0 {
			t.Error("a dropped host was given the View")
		}
	})
}
