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
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// hasFinding reports whether h has a finding with the given code whose text or advice contains words.
func hasFinding(h *testHost, code alarm.Code, words string) bool {
	return slices.ContainsFunc(h.Overview().Findings(), func(f alarm.Finding) bool {
		return f.Code == code && strings.Contains(f.Description+"\n"+f.Action, words)
	})
}

// startTrio starts a cluster of three hosts, each with a replica of the metadata.
func startTrio(t *testing.T, threshold time.Duration) (tc *testCluster, a, b, c *testHost) {
	tc = newTestCluster(t)
	a, b, c = tc.addHost(addrA, 1), tc.addHost(addrB, 2), tc.addHost(addrC, 3)
	for _, h := range []*testHost{a, b, c} {
		h.edit = func(c *Config) { editSettings(c).OfflineThreshold = threshold }
		h.start()
		if h != a {
			if _, err := a.CreateDnode(t.Context(), h.addr, ""); err != nil {
				t.Fatal(err)
			}
		}
		tc.waitFor("the host serves", func() bool { return h.Readiness().State == Serving })
	}
	tc.waitFor("metadata on all three", func() bool {
		return len(dnodes(a, id.Mnode)) == 3 && settled(a) && !a.View().NeedsArbitrator()
	})
	return tc, a, b, c
}

// A host that falls silent shows as offline within three status intervals.
func TestSilentHostGoesOffline(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := startPair(t)
		tc.waitFor("ready", func() bool { return a.Overview().Dnodes[1].Status == status.DnodeReady })
		tc.mu.Lock()
		tc.cut[[2]string{addrA, addrB}] = true
		tc.mu.Unlock()
		if took := tc.waitFor("offline", func() bool { return a.Overview().Dnodes[1].Status == status.DnodeOffline }); took > 3*time.Second {
			t.Errorf("offline after %v, want at most 3s", took)
		}
	})
}

// The offlineThreshold timer and the removal alarm both survive a leader change. The removed
// host learns why it was removed.
func TestRemovalSurvivesLeaderChange(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const threshold = 30 * time.Second
		tc, a, b, c := startTrio(t, threshold)
		restart := func() {
			a.kill()
			b.kill()
			a.start()
			b.start()
			tc.waitFor("a master", func() bool { return a.Overview().Master != 0 && b.Overview().Master != 0 })
		}
		alarmed := func(h *testHost) bool { return hasFinding(h, alarm.HostRemoved, "DROP DNODE 3") }
		c.kill()
		left := time.Now()
		tc.waitFor("the host is recorded as offline", func() bool { d, _ := a.View().Dnode(3); return !d.OfflineSince.IsZero() })
		restart()
		tc.waitFor("both raise the alarm", func() bool { return alarmed(a) && alarmed(b) })
		if took := time.Since(left); (took - threshold).Abs() > 8*time.Second {
			t.Errorf("removed after %v, want %v", took, threshold)
		}
		restart()
		if !alarmed(a) || !alarmed(b) {
			t.Error("the alarm did not survive the leader change")
		}
		if err := b.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the alarm ends", func() bool { return !alarmed(a) && !alarmed(b) })
		c.start()
		tc.waitFor("the removed host reports the reason", func() bool { return strings.Contains(c.Readiness().Description, "longer than offlineThreshold") })
	})
}

// A database that was created while a host was offline, and needs a replica there, also blocks the
// host's removal.
func TestRemovalBlockedByAMissingReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b, c := startTrio(t, 20*time.Second)
		c.kill()
		time.Sleep(5 * time.Second)
		o := twoReplicas(1)
		o.Replica = 3
		if err := a.CreateDatabase(t.Context(), "demo", o, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("both report the reason", func() bool {
			return hasFinding(a, alarm.HostOffline, "too few") && hasFinding(b, alarm.HostOffline, "too few")
		})
	})
}

// unreachable is a network whose one link is down.
type unreachable struct {
	fakeNet
	link peer.Link
}

func (u unreachable) Links() []peer.Link { return []peer.Link{u.link} }

func TestArbitratorWhoseNameDoesNotResolve(t *testing.T) {
	arb := meta.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}}
	h, _ := isolatedHost(memberRecord(t), &meta.View{Arbitrator: arb, Groups: []meta.Group{{ID: 1, State: meta.Formed, Members: []meta.Member{{Witness: true, UUID: arb.UUID}}}}})
	h.net = unreachable{link: peer.Link{Remote: peer.Remote{UUID: arb.UUID}, Cause: &net.OpError{Err: &net.DNSError{Name: "w"}}}}
	if got, want := h.Overview().Arbitrator.Reason, "the name w does not resolve"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
