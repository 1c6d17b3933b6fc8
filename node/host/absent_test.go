package host

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// finds reports whether a host has a finding whose text or advice holds some words.
func finds(h *testHost, code alarm.Code, words string) bool {
	return slices.ContainsFunc(h.Overview().Findings(), func(f alarm.Finding) bool {
		return f.Code == code && strings.Contains(f.What+"\n"+f.Next, words)
	})
}

// trio is a cluster of three hosts, its metadata on all of them.
func trio(t *testing.T, threshold time.Duration) (tc *testCluster, a, b, c *testHost) {
	tc = newTestCluster(t)
	a, b, c = tc.addHost(addrA, 1), tc.addHost(addrB, 2), tc.addHost(addrC, 3)
	for _, h := range []*testHost{a, b, c} {
		h.edit = func(c *Config) { c.OfflineThreshold = threshold }
		h.start()
		if h != a {
			if _, err := a.CreateDnode(t.Context(), h.addr, ""); err != nil {
				t.Fatal(err)
			}
		}
		tc.until("it is in", func() bool { return h.Readiness().State == Serving })
	}
	tc.until("metadata on all three", func() bool {
		return len(dnodes(a, id.Mnode)) == 3 && settled(a) && !a.View().NeedsArbitrator()
	})
	return tc, a, b, c
}

// A host that falls silent shows as offline within three status intervals (A26).
func TestSilenceIsNoticed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := pair(t)
		tc.until("ready", func() bool { return a.Overview().Dnodes[1].Status == DnodeReady })
		tc.mu.Lock()
		tc.cut[[2]string{addrA, addrB}] = true
		tc.mu.Unlock()
		if took := tc.until("offline", func() bool { return a.Overview().Dnodes[1].Status == DnodeOffline }); took > 3*time.Second {
			t.Errorf("offline after %v, want at most 3s", took)
		}
	})
}

// Neither the clock of offlineThreshold nor the alarm of the removal (A27) ends with a master.
// The host is told why it is out (A28).
func TestRemovalOutlivesMasters(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const threshold = 30 * time.Second
		tc, a, b, c := trio(t, threshold)
		restart := func() {
			a.kill()
			b.kill()
			a.start()
			b.start()
			tc.until("a master", func() bool { return a.Overview().Master != 0 && b.Overview().Master != 0 })
		}
		alarmed := func(h *testHost) bool { return finds(h, alarm.HostRemoved, "DROP DNODE 3") }
		c.kill()
		left := time.Now()
		tc.until("its absence is noted", func() bool { d, _ := a.View().Dnode(3); return !d.OfflineSince.IsZero() })
		restart()
		tc.until("both raise the alarm", func() bool { return alarmed(a) && alarmed(b) })
		if took := time.Since(left); (took - threshold).Abs() > 8*time.Second {
			t.Errorf("removed after %v, want %v", took, threshold)
		}
		restart()
		if !alarmed(a) || !alarmed(b) {
			t.Error("the alarm has ended with the master")
		}
		if err := b.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.until("the alarm ends", func() bool { return !alarmed(a) && !alarmed(b) })
		c.start()
		tc.until("it is told why", func() bool { return strings.Contains(c.Readiness().What, "longer than offlineThreshold") })
	})
}

// A database that was created in a host's absence, and needs it, blocks its removal too.
func TestRemovalBlockedByAMissingReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b, c := trio(t, 20*time.Second)
		c.kill()
		time.Sleep(5 * time.Second)
		o := twoReplicas(1)
		o.Replica = 3
		if err := a.CreateDatabase(t.Context(), "demo", o, ""); err != nil {
			t.Fatal(err)
		}
		tc.until("both say so", func() bool {
			return finds(a, alarm.RemovalBlocked, "too few") && finds(b, alarm.RemovalBlocked, "too few")
		})
	})
}

// unreachable is a network whose one link is down.
type unreachable struct {
	nobody
	link peer.Link
}

func (u unreachable) Links() []peer.Link { return []peer.Link{u.link} }

func TestArbitratorWhoseNameDoesNotResolve(t *testing.T) {
	arb := mnode.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}}
	h, _ := alone(&mnode.View{Arbitrator: arb, Groups: []mnode.Group{{ID: 1, State: mnode.Formed, Members: []mnode.Member{{Witness: true, UUID: arb.UUID}}}}})
	h.net = unreachable{link: peer.Link{Remote: peer.Remote{UUID: arb.UUID}, Cause: &net.OpError{Err: &net.DNSError{Name: "w"}}}}
	if got, want := h.arbitratorRow(time.Now(), h.View(), nil).Reason, "the name w does not resolve"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
