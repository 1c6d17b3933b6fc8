package recovery

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// keyring returns the same keys for every cluster ID.
type keyring peer.VotesKeys

func (k keyring) VotesKeys(id.Cluster) (peer.VotesKeys, bool) { return peer.VotesKeys(k), true }
func (keyring) Admission() (peer.Secret, bool)                { return peer.Secret{}, false }

// testIdentity is the identity of the host that is being recovered.
var testIdentity = peer.Identity{Cluster: 7, Host: 1, Secret: peer.Secret{42}}

// runNet runs n until the test ends, and returns its address.
func runNet(t *testing.T, n *peer.Net) (addr string) {
	t.Helper()
	l, err := network.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx, l) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return l.Addr().String()
}

// newArbitrator starts an arbitrator that sends reply to every permission request. If reply is nil,
// it closes the connection, like a version that predates the request.
func newArbitrator(t *testing.T, k peer.Key, reply *peer.RecoveryResponse) arbitrator {
	t.Helper()
	var n *peer.Net
	n = peer.NewNet(peer.Config{Key: k, Keys: keyring(testIdentity.VotesKeys()), OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
		answer := peer.Message{Kind: peer.KindPong}
		if len(msgs) > 0 && msgs[0].Kind == peer.KindRecoveryRequest {
			if reply == nil {
				n.Close(from)
				return
			}
			answer = peer.Message{Kind: peer.KindRecoveryResponse, Group: 5, RecoveryResponse: reply}
		}
		n.SendTo(from.Cluster, from.UUID, peer.Beats, []peer.Message{answer})
	}}, peer.Identity{}, slog.New(slog.DiscardHandler))
	return arbitrator{uuid: k.UUID(), addr: runNet(t, n)}
}

// newTestRecovery returns a stopped host that is connected to the given arbitrators.
func newTestRecovery(t *testing.T, list ...arbitrator) *StoppedHost {
	t.Helper()
	record, err := record.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = record.Close() })
	r := &StoppedHost{record: record, view: &meta.View{}, survivors: make([]survivor, 1), arbitrators: list, frames: make(chan frame, 16), responded: map[id.UUID]bool{}}
	r.net = peer.NewNet(peer.Config{Key: peer.NewKey(), OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
		r.frames <- frame{from.UUID, msgs}
	}}, testIdentity, slog.New(slog.DiscardHandler))
	var peers []peer.Peer
	for _, a := range list {
		peers = append(peers, peer.Peer{UUID: a.uuid, Addrs: []string{a.addr}, Arbitrator: true})
	}
	r.net.SetPeers(peers)
	runNet(t, r.net)
	return r
}

// Every arbitrator must give permission. ArbitratorLost applies only to those that do not respond.
func TestFenceNeedsEveryArbitrator(t *testing.T) {
	yes, w1, w2 := &peer.RecoveryResponse{Permission: peer.Permitted}, peer.Key{8: 1}, peer.Key{8: 2}
	type starter = func(*testing.T) arbitrator
	gone := func(*testing.T) arbitrator { return arbitrator{uuid: w1.UUID(), addr: "127.0.0.1:1"} }
	responds := func(k peer.Key, reply *peer.RecoveryResponse) starter {
		return func(t *testing.T) arbitrator { return newArbitrator(t, k, reply) }
	}
	spare := func(start starter) starter {
		return func(t *testing.T) arbitrator { a := start(t); a.spare = true; return a }
	}

	for name, c := range map[string]struct {
		list     []starter
		lost     bool
		is       error  // the expected error
		wantText string // part of its text; if both are empty, permission is expected
	}{
		"both agree":                     {list: []starter{responds(w1, yes), responds(w2, yes)}},
		"the second one refuses":         {[]starter{responds(w1, yes), responds(w2, &peer.RecoveryResponse{Permission: peer.OtherContinued, Dnode: 2})}, true, ErrSuperseded, "dnode 2 to continue alone"},
		"one is lost, one refuses":       {[]starter{gone, responds(w2, &peer.RecoveryResponse{Permission: peer.OtherAlive, Dnode: 2})}, true, nil, "dnode 2 is connected"},
		"one is lost, one agrees":        {list: []starter{gone, responds(w2, yes)}, lost: true},
		"one does not answer":            {[]starter{gone, responds(w2, yes)}, false, ErrNoArbitrator, ""},
		"a group has other members":      {[]starter{responds(w1, &peer.RecoveryResponse{Permission: peer.LeftBehind})}, true, ErrSuperseded, "group 5"},
		"one ignores the request":        {[]starter{responds(w1, nil)}, true, nil, "check its log"},
		"one is newer than this program": {[]starter{responds(w1, &peer.RecoveryResponse{Permission: 99})}, true, nil, "99"},
		"the spare is down":              {list: []starter{responds(w2, yes), spare(gone)}},
		"only the spare answers":         {[]starter{gone, spare(responds(w2, yes))}, false, ErrNoArbitrator, ""},
		"one is lost, the spare refuses": {[]starter{gone, spare(responds(w2, &peer.RecoveryResponse{Permission: peer.OtherAlive, Dnode: 2}))}, true, nil, "dnode 2 is connected"},
		"no arbitrator":                  {},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				var list []arbitrator
				for _, start := range c.list {
					list = append(list, start(t))
				}
				err := newTestRecovery(t, list...).Fence(t.Context(), Overrides{ArbitratorLost: c.lost})
				switch {
				case c.is == nil && c.wantText == "":
					if err != nil {
						t.Error(err)
					}
				case err == nil, c.is != nil && !errors.Is(err, c.is), !strings.Contains(err.Error(), c.wantText):
					t.Errorf("got %v, want %v: ... %s", err, c.is, c.wantText)
				}
			})
		})
	}
}

// A host that is marked as abandoned cannot be recovered until an operator declares the other hosts
// lost, even if there is no arbitrator to ask.
func TestFenceRejectsAbandonedHost(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		r := newTestRecovery(t)
		if err := r.record.MarkStale("found by dnode 2 (b:6030): "+peer.AbandonedPrefix+" on b:6030", id.UUID{}); err != nil {
			t.Fatal(err)
		}
		if err := r.Fence(t.Context(), Overrides{ArbitratorLost: true}); !errors.Is(err, ErrSuperseded) || !strings.Contains(err.Error(), "found by dnode 2") {
			t.Errorf("got %v, want %v", err, ErrSuperseded)
		}
		if err := r.Fence(t.Context(), Overrides{ArbitratorLost: true, OthersLost: true}); err != nil {
			t.Error(err)
		}
	})
}

// Hosts that stopped before and during a takeover both need the first arbitrator's permission.
func TestArbitratorsDuringTakeover(t *testing.T) {
	w1, w2 := meta.Arbitrator{UUID: id.UUID{1}}, meta.Arbitrator{UUID: id.UUID{2}}
	for name, v := range map[string]*meta.View{
		"before": {Arbitrator: w1, Spare: meta.Spare{UUID: w2.UUID}},
		"during": {Arbitrator: w2, Spare: meta.Spare{UUID: w1.UUID}, Former: []meta.Arbitrator{w1}},
	} {
		got := (&StoppedHost{view: v}).findArbitrators(t.Context())
		if len(got) != 2 || got[0].uuid != w1.UUID || got[0].spare {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
