package arbitrator

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Keys of a new secret count once they are durable: the cluster ends the old one then, and
// would find nobody here who knows it after a power cut. Whoever has only the secret before
// the newest tells none.
func TestKeysCountOnceDurable(t *testing.T) {
	s := newTestStore()
	first := peer.VotesKeys{Newest: peer.VotesKey{1}}
	s.Adopt(tale, first)
	second := peer.VotesKeys{Number: 1, Newest: peer.VotesKey{2}, Former: first.Newest}
	tell := func(votes peer.VotesKeys, proved peer.VotesKey) (durable peer.VotesKeys, news bool) {
		r := peer.Remote{Cluster: tale, Host: 1, UUID: id.UUID{1}, Addr: "a:6030", Votes: votes, Proved: proved}
		news = s.HasNewerKeys(r)
		op, written := s.Announce(r)
		if written != news {
			t.Errorf("%+v is news: %v, and is written: %v", votes, news, written)
		}
		if !news {
			return durable, false
		}
		again := newTestStore()
		if err := again.read(op.Group, op.Meta); err != nil {
			t.Fatal(err)
		}
		durable, _ = again.VotesKeys(tale)
		return durable, true
	}
	if durable, news := tell(second, first.Newest); !news || durable != second {
		t.Errorf("the second secret: written %+v", durable)
	}
	if now, _ := s.VotesKeys(tale); now != first {
		t.Errorf("before it is durable the store goes by %+v", now)
	}
	if _, again := tell(second, first.Newest); again {
		t.Error("it is written twice")
	}
	s.Confirm(announced{tale, second})
	if now, _ := s.VotesKeys(tale); now != second {
		t.Errorf("once it is durable the store goes by %+v", now)
	}
	if _, news := tell(peer.VotesKeys{Number: 2, Newest: peer.VotesKey{9}, Former: first.Newest}, first.Newest); news {
		t.Error("whoever has only the former secret says which is the next")
	}
	if _, news := tell(peer.VotesKeys{Number: 1, Newest: second.Newest}, second.Newest); !news {
		t.Error("the end of the former secret is no news")
	}
}
