package peer

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A cluster's secret is rotated while it runs. The members keep their links, the arbitrator learns
// the new keys, and a dropped host is disconnected at once.
func TestSecretRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		old := Identity{Cluster: testCluster, Secret: testSecret}
		ring := keyring{testCluster: old.VotesKeys()}
		var heard VotesKeys
		w := n.join(t, 9, Identity{}, func(c *Config) {
			c.Keys = ring
			c.OnFrame = func(r Remote, _ Class, _ []Message) { heard = r.VotesKeys }
		})
		var all []*member
		as := func(host byte, i Identity) Identity { i.Host = id.Host(host); return i }
		for host := range byte(3) {
			all = append(all, n.join(t, host+1, as(host+1, old), nil))
		}
		a, b, dropped := all[0], all[1], all[2]
		for i, m := range all {
			peers := []Peer{{UUID: uuidOf(9), Addrs: []string{w.addr}, Arbitrator: true}}
			for j, other := range all {
				if i != j && (other != dropped) { // only the dropped host still lists all peers
					peers = append(peers, Peer{UUID: uuidOf(byte(j + 1)), Addrs: []string{other.addr}})
				}
			}
			m.SetPeers(peers)
		}
		time.Sleep(2 * time.Second)
		for _, m := range all {
			m.takeEvents()
		}
		change := func(to Identity) {
			t.Helper()
			for _, m := range []*member{a, b} {
				m.SetIdentity(as(m.uuid[0], to))
				time.Sleep(2*maxRedialDelay + maxRedialDelay/2) // longer than the minimum interval between reconnects
				m.Send(uuidOf(9), Beats, beat(1))
				synctest.Wait()
				if heard != to.VotesKeys() {
					t.Errorf("the arbitrator got secret %d from host %d, want %d", heard.SecretVersion, m.uuid[0], to.SecretVersion)
				}
				if heard.NewerThan(ring[testCluster]) {
					ring[testCluster] = heard
				}
			}
		}
		next := Identity{Cluster: testCluster, Secret: Secret{8}, SecretVersion: 1, PreviousSecret: testSecret}
		change(next)
		wantEvents(t, a, "3 down")
		wantEvents(t, b, "3 down")
		if got := fmt.Sprint(dropped.takeEvents()); !strings.Contains(got, "1 down") || !strings.Contains(got, "2 down") {
			t.Errorf("the dropped host got events %v", got)
		}
		next.PreviousSecret = Secret{}
		change(next)
		for _, m := range all {
			wantEvents(t, m)
		}
		dropped.Close(Remote{Cluster: testCluster, UUID: uuidOf(9)}) // the arbitrator's link
		time.Sleep(5 * time.Second)
		for _, l := range dropped.Links() {
			if l.State == LinkUp || !strings.Contains(l.Err, "secret") {
				t.Errorf("the dropped host is connected with %d: %v, %q", l.Remote.UUID[0], l.State, l.Err)
			}
		}
		for _, m := range append(all, w) {
			m.stop()
		}
	})
}

func TestVotesKeysFollow(t *testing.T) {
	at := func(number uint32, former bool) VotesKeys {
		k := VotesKeys{SecretVersion: number, Newest: VotesKey{byte(number + 1)}}
		if former {
			k.Former = VotesKey{byte(number)}
		}
		return k
	}
	order := []VotesKeys{at(0, false), at(1, true), at(1, false), at(2, true), at(2, false)}
	for i, k := range order {
		for j, old := range order {
			if k.NewerThan(old) != (i > j) {
				t.Errorf("%+v follows %+v: %v", k, old, k.NewerThan(old))
			}
		}
	}
}
