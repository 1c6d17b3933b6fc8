package host

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// fakeHints implements Hints with fixed values.
type fakeHints struct {
	endPoint string
	since    time.Time
	why      string
}

func (h fakeHints) EndPoint(id.UUID) string          { return h.endPoint }
func (h fakeHints) Gone(id.UUID) (time.Time, string) { return h.since, h.why }

// memberRecord returns the Record of dnode 1 of cluster 7.
func memberRecord(t testing.TB) *record.Record {
	t.Helper()
	rec, err := record.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { rec.Close() })
	if err := rec.Join(1, &meta.View{Cluster: meta.Cluster{ID: 7}}); err != nil {
		t.Fatal(err)
	}
	return rec
}

// hostWith returns a host that is not running. The UUID of its directory is {1}.
func hostWith(rec *record.Record, cfg Config, v *meta.View) *Host {
	cfg.Settings = defaultSettings
	h := &Host{cfg: cfg, self: id.UUID{1}, record: rec}
	h.view.Store(v)
	return h
}

// TestAddrs checks the addresses at which another member is dialled after either host has moved.
func TestAddrs(t *testing.T) {
	v := &meta.View{Dnodes: []meta.Dnode{
		{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}, {ID: 2, EndPoint: "b:1", UUID: id.UUID{2}}, {ID: 3, EndPoint: "c:1", UUID: id.UUID{3}},
	}}
	for _, c := range []struct {
		name, own, first, second, heard string
		want                            []string
	}{
		{"no host has moved", "a:1", "a:1", "b:1", "", []string{"b:1"}},
		{"hint has the old address", "a:1", "a:1", "b:1", "b:1", []string{"b:1"}},
		{"hint has a new address", "a:1", "a:1", "b:1", "b:2", []string{"b:2", "b:1"}},
		{"both have moved", "a:2", "a:2", "b:2", "", []string{"b:1", "b:2"}},
		{"firstEp is another member", "a:1", "c:1", "", "", []string{"b:1"}},
		{"the two have swapped", "b:1", "a:1", "b:1", "", []string{"a:1"}},
		{"hint has a third host's old address", "a:1", "a:1", "", "c:1", []string{"c:1", "b:1"}},
	} {
		h := hostWith(memberRecord(t), Config{EndPoint: c.own, FirstEP: c.first, SecondEP: c.second, Hints: fakeHints{endPoint: c.heard}}, v)
		if got := h.Addrs(v.Dnodes[1]); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	h := hostWith(memberRecord(t), Config{EndPoint: "a:2", FirstEP: "a:1"}, v)
	h.memberEndPoints.Store(&[]string{"b:2", "c:1"})
	if got, want := h.Addrs(v.Dnodes[1]), []string{"b:1", "a:1", "b:2"}; !slices.Equal(got, want) {
		t.Errorf("with endpoints from the arbitrator: %q, want %q", got, want)
	}
	if got := hostWith(memberRecord(t), Config{EndPoint: "a:1", FirstEP: "a:1"}, v).Addrs(v.Dnodes[1]); !slices.Equal(got, []string{"b:1"}) {
		t.Errorf("without hints: %q", got)
	}
}

// A hint applies until the next contact with the host.
func TestGoneReason(t *testing.T) {
	now := time.Unix(100, 0)
	for _, c := range []struct {
		name  string
		hints Hints
		heard time.Time
		want  string
	}{
		{"no hints at all", nil, now, ""},
		{"nothing is known", fakeHints{}, now, ""},
		{"gone after its last report", fakeHints{since: now, why: "it does not answer"}, now.Add(-time.Second), "it does not answer"},
		{"contact after the hint", fakeHints{since: now, why: "it does not answer"}, now.Add(time.Second), ""},
	} {
		if got := hostWith(memberRecord(t), Config{Hints: c.hints}, &meta.View{}).goneReason(id.UUID{2}, c.heard); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// peerRecorder is a network that only records the peers that it is given.
type peerRecorder struct {
	Net
	peers []peer.Peer
}

func (w *peerRecorder) SetPeers(peers []peer.Peer) { w.peers = peers }

// A single host needs no vote and does not dial the arbitrator. The survivor of a recovery does, so
// that the arbitrator permits no second recovery.
func TestSurvivorDialsArbitrator(t *testing.T) {
	v := &meta.View{Arbitrator: meta.Arbitrator{EndPoint: "w:1", UUID: id.UUID{9}}, Dnodes: []meta.Dnode{{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}}}
	w := &peerRecorder{}
	h := hostWith(memberRecord(t), Config{}, v)
	h.net = w
	if h.applyPeers(v); len(w.peers) > 0 {
		t.Errorf("a single host dials %+v", w.peers)
	}
	if err := errors.Join(h.record.BeginRecovery(record.Recovery{}), h.record.EndRecovery(false)); err != nil {
		t.Fatal(err)
	}
	if h.applyPeers(v); len(w.peers) != 1 || w.peers[0].UUID != v.Arbitrator.UUID {
		t.Errorf("a survivor dials %+v, want the arbitrator", w.peers)
	}
}

func TestDisplacedArbitratorIsDialled(t *testing.T) {
	wiped, voter, former, left := id.UUID{1}, id.UUID{2}, id.UUID{3}, id.UUID{4}
	g := meta.Group{Members: []meta.Member{
		{UUID: id.UUID{9}}, {Witness: true, UUID: wiped}, {Witness: true, UUID: voter}, {Witness: true, UUID: former}, {Witness: true, UUID: left, Leaving: true},
	}}
	v := &meta.View{Arbitrator: meta.Arbitrator{EndPoint: "w:1", UUID: wiped}, Former: []meta.Arbitrator{{UUID: former}}, Groups: []meta.Group{g, g}}
	if got, want := displacedArbitrators(v), []meta.Arbitrator{{EndPoint: "w:1", UUID: voter}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
