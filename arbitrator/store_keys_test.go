package arbitrator

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// TestKeysTakeEffectOnceDurable checks that the keys of a new secret are not used before they are
// durable. The cluster revokes the old secret once they are used, so losing them in a power cut
// would lock it out. A host that has only the previous secret cannot announce keys.
func TestKeysTakeEffectOnceDurable(t *testing.T) {
	s := newTestStore()
	first := peer.VotesKeys{Newest: peer.VotesKey{1}}
	s.RegisterCluster(testCluster, first)
	second := peer.VotesKeys{SecretVersion: 1, Newest: peer.VotesKey{2}, Former: first.Newest}
	announce := func(votes peer.VotesKeys, proved peer.VotesKey) (durable peer.VotesKeys, isNew bool) {
		r := peer.Remote{Cluster: testCluster, Host: 1, UUID: id.UUID{1}, Addr: "a:6030", VotesKeys: votes, Proved: proved}
		isNew = s.HasNewerKeys(r)
		op, written := s.StageKeys(r)
		if written != isNew {
			t.Errorf("%+v: HasNewerKeys = %v, but StageKeys = %v", votes, isNew, written)
		}
		if !isNew {
			return durable, false
		}
		again := newTestStore()
		if err := again.read(op.Group, op.Meta); err != nil {
			t.Fatal(err)
		}
		durable, _ = again.VotesKeys(testCluster)
		return durable, true
	}
	if durable, isNew := announce(second, first.Newest); !isNew || durable != second {
		t.Errorf("the second secret: written %+v", durable)
	}
	if now, _ := s.VotesKeys(testCluster); now != first {
		t.Errorf("keys in force before the sync: %+v", now)
	}
	if _, again := announce(second, first.Newest); again {
		t.Error("the same keys were written twice")
	}
	s.ActivateKeys(keyUpdate{testCluster, second})
	if now, _ := s.VotesKeys(testCluster); now != second {
		t.Errorf("keys in force after the sync: %+v", now)
	}
	if _, isNew := announce(peer.VotesKeys{SecretVersion: 2, Newest: peer.VotesKey{9}, Former: first.Newest}, first.Newest); isNew {
		t.Error("a host with only the previous secret staged new keys")
	}
	if _, isNew := announce(peer.VotesKeys{SecretVersion: 1, Newest: second.Newest}, second.Newest); !isNew {
		t.Error("the revocation of the previous secret was not accepted")
	}
}
