package peer

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// During a rotation, the previous secret admits only current peers. A dropped host also has that
// secret, and could otherwise learn or choose the new one.
func TestFormerSecretAdmitsOnlyPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		old := Identity{Cluster: testCluster, Host: 1, Secret: testSecret}
		a := n.join(t, 1, old, nil)
		old.Host = 2
		b := n.join(t, 2, old, nil)
		old.Host = 3
		dropped := n.join(t, 3, old, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		for _, m := range []*member{b, dropped} {
			m.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		}
		time.Sleep(2 * time.Second)
		wantEvents(t, b, "1 up")
		wantEvents(t, dropped, "1 up")
		a.SetIdentity(Identity{Cluster: testCluster, Host: 1, Secret: Secret{7}, SecretVersion: 1, PreviousSecret: testSecret})
		time.Sleep(10 * time.Second)
		wantEvents(t, b)
		if events := dropped.takeEvents(); !slices.Contains(events, "1 down") || slices.Contains(events, "1 up") {
			t.Errorf("the dropped host got events %q", events)
		}
		if l := dropped.Links(); !strings.Contains(l[0].Err, verdictOldSecret.String()) {
			t.Errorf("the dropped host was rejected with %q", l[0].Err)
		}
		b.stop()
		time.Sleep(time.Second)
		old.Host = 2
		b = n.join(t, 2, old, nil)
		b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		time.Sleep(2 * time.Second)
		wantEvents(t, b, "1 up")
	})
}

// An arbitrator is a peer too, and may have learned the secret. A rotation must lock it out.
func TestFormerSecretAdmitsNoArbitrator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a := n.join(t, 1, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, nil)
		thief := n.join(t, 3, Identity{Cluster: testCluster, Host: 3, Secret: testSecret}, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(3), Arbitrator: true}})
		thief.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		time.Sleep(2 * time.Second)
		wantEvents(t, thief, "1 up")

		a.SetIdentity(Identity{Cluster: testCluster, Host: 1, Secret: Secret{7}, SecretVersion: 1, PreviousSecret: testSecret})
		time.Sleep(10 * time.Second)
		if events := thief.takeEvents(); !slices.Contains(events, "1 down") || slices.Contains(events, "1 up") {
			t.Errorf("the arbitrator got the events %q, want its connection closed and no new one", events)
		}
	})
}
