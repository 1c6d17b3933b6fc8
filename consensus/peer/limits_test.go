package peer

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A client that makes up clusters cannot use all of an arbitrator's connections. Known clusters can
// still connect.
func TestUnknownClustersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxConns = 2 * maxIntroducedConns
		n := newFakeNet()
		w := n.join(t, 1, Identity{}, func(c *Config) {
			c.Keys, c.MaxConns = keyring{testCluster: (&Identity{Secret: testSecret}).VotesKeys()}, maxConns
		})
		for i := range 2 * maxConns {
			nc, err := n.dial(t.Context(), w.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			self := Identity{Cluster: id.Cluster(1000 + i), Host: 1, Secret: Secret{5}}
			made := helloOf(byte(100+i), hello{class: Beats, cluster: self.Cluster, host: 1, votes: self.VotesKeys()})
			if _, err := dialHandshake(nc, made, callerOf(byte(100+i), self), lineageExchange{own: Lineage{Start: Start{Boot: 1, Nonce: 1}}}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if got := len(w.Links()); got != maxIntroducedConns {
			t.Errorf("%d unknown clusters are connected, want %d", got, maxIntroducedConns)
		}
		a := n.join(t, 2, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{w.addr}, Arbitrator: true}})
		time.Sleep(2 * time.Second)
		wantEvents(t, a, "1 up")
	})
}

// An arbitrator accepts only the class of connection that has small frames, and the calls of a known cluster.
func TestArbitratorLimitsClasses(t *testing.T) {
	self := Identity{Cluster: testCluster, Host: 1, Secret: testSecret}
	w := NewNet(Config{Key: NewKey(), Keys: keyring{testCluster: self.VotesKeys()}}, Identity{}, slog.New(slog.DiscardHandler))
	for class, want := range map[Class]verdict{Beats: verdictMember, Bulk: verdictVersion, classCalls: verdictMember} {
		h := helloOf(2, hello{class: class, cluster: testCluster, host: 1, votes: self.VotesKeys()})
		if got := w.decide(&h, Identity{}).verdict; got != want {
			t.Errorf("class %d: %v, want %v", class, got, want)
		}
	}
	unknown := helloOf(2, hello{class: classCalls, cluster: testCluster + 1, host: 1, votes: self.VotesKeys()})
	if got := w.decide(&unknown, Identity{}).verdict; got != verdictVersion {
		t.Errorf("calls of an unknown cluster: %v", got)
	}
}

// A known cluster must not be able to lock out another.
func TestKnownClustersHaveReservedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxConns = 8
		n := newFakeNet()
		greedy := Identity{Cluster: 666, Secret: Secret{5}}
		w := n.join(t, 1, Identity{}, func(c *Config) {
			c.Keys, c.MaxConns = keyring{testCluster: (&Identity{Secret: testSecret}).VotesKeys(), 666: greedy.VotesKeys()}, maxConns
		})
		admitted := 0
		for i := range 2 * maxConns {
			nc, err := n.dial(t.Context(), w.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			self := greedy
			self.Host = id.Host(1 + i)
			made := helloOf(byte(100+i), hello{class: Beats, cluster: self.Cluster, host: self.Host, votes: self.VotesKeys()})
			if _, err := dialHandshake(nc, made, callerOf(byte(100+i), self), lineageExchange{own: Lineage{Start: Start{Boot: 1, Nonce: 1}}}); err == nil {
				admitted++
				synctest.Wait()
			}
		}
		if admitted != maxConns {
			t.Errorf("%d connections of one cluster were admitted, want %d", admitted, maxConns)
		}
		a := n.join(t, 2, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{w.addr}, Arbitrator: true}})
		time.Sleep(2 * time.Second)
		wantEvents(t, a, "1 up")
	})
}
