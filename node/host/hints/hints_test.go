package hints

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/gossip"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// testGossip returns the gossip state of dnode 1, without starting gossip.
func testGossip(log *bytes.Buffer) *Gossip {
	g := New(conf.Config{GossipPort: 7000}, nil, slog.New(slog.NewTextHandler(log, nil)))
	g.keys.Store(&gossipKeys{newest: gossip.Key{1}})
	return g
}

func linkTo(n byte, boot uint64, addr string) peer.Link {
	return peer.Link{State: peer.LinkUp, Remote: peer.Remote{Role: peer.Member, UUID: id.UUID{n}, Host: id.Host(n), Addr: addr, Start: peer.Start{Boot: boot}}}
}

// TestExpectedHosts checks the candidate addresses of members. They use the gossip port that a
// member has reported, or else the ports that this host's configuration suggests.
func TestExpectedHosts(t *testing.T) {
	g := testGossip(&bytes.Buffer{})
	v := &meta.View{Dnodes: []meta.Dnode{
		{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}, {ID: 2, EndPoint: "b:1", UUID: id.UUID{2}}, {ID: 3, EndPoint: "c:1", UUID: id.UUID{3}},
		{ID: 4, EndPoint: "d:1"}, // admitted, but has never joined
	}}
	links := []peer.Link{linkTo(2, 5, "b2:1"), linkTo(9, 1, ""), {Remote: peer.Remote{UUID: id.UUID{3}, Host: 3}}}
	links[1].Remote.Role = peer.Arbitrator
	where := func(d meta.Dnode) []string { return []string{d.EndPoint} }
	expect := func(what string, want ...gossip.ExpectedHost) {
		t.Helper()
		got := g.expectedHosts(v, id.UUID{1}, links, where)
		if !slices.EqualFunc(got, want, func(a, b gossip.ExpectedHost) bool {
			return a.UUID == b.UUID && a.Dnode == b.Dnode && a.Connected == b.Connected && slices.Equal(a.Addrs, b.Addrs)
		}) {
			t.Errorf("%s: %+v, want %+v", what, got, want)
		}
	}
	two := gossip.ExpectedHost{UUID: id.UUID{2}, Dnode: 2, Connected: true, Addrs: []string{"b2:2", "b2:7000", "b:2", "b:7000"}}
	three := gossip.ExpectedHost{UUID: id.UUID{3}, Dnode: 3, Addrs: []string{"c:2", "c:7000"}}
	expect("before any reply", two, three)
	if pending := g.pendingHosts(links); len(pending) != 1 || pending[0].Host != 2 {
		t.Errorf("pending hosts = %+v, want only dnode 2", pending)
	}
	g.recordReply(links[0].Remote, gossipInfo{Port: 9, Fingerprint: gossip.Key{1}.Fingerprint()})
	two.Addrs = []string{"b2:9", "b:9"}
	expect("after the connected host replied", two, three)
	if pending := g.pendingHosts(links); len(pending) > 0 {
		t.Errorf("pending hosts after the reply = %+v, want none", pending)
	}
	links[0].Remote.Start.Boot++
	if pending := g.pendingHosts(links); len(pending) != 1 {
		t.Errorf("pending hosts after its restart = %+v, want dnode 2", pending)
	}
	g.recordReply(links[0].Remote, gossipInfo{Port: 9, Fingerprint: gossip.Key{2}.Fingerprint()})
	two.Connected = false // the key mismatch explains why no gossip arrives
	expect("key mismatch", two, three)
}

// A key mismatch is logged once when it begins and once when it ends.
func TestKeyMismatchIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	g := testGossip(&log)
	r := linkTo(2, 1, "b:1").Remote
	for boot, key := range []gossip.Key{{1}, {2}, {2}, {1}, {1}} {
		r.Start.Boot = uint64(boot + 1)
		g.recordReply(r, gossipInfo{Port: 9, Fingerprint: key.Fingerprint()})
	}
	if lines := strings.Split(strings.TrimSpace(log.String()), "\n"); len(lines) != 2 ||
		!strings.Contains(lines[0], "key mismatch") || !strings.Contains(lines[1], "keys match again") {
		t.Errorf("unexpected log:\n%s", &log)
	}
}

// After a refused connection, a process counts as exited until it is connected again.
func TestGoneByConnection(t *testing.T) {
	g := testGossip(&bytes.Buffer{})
	r := linkTo(2, 1, "b:1").Remote
	for _, step := range []struct {
		state peer.LinkState
		want  string
	}{{peer.LinkUp, ""}, {peer.LinkDown, ""}, {peer.LinkRefused, "its process has exited"}, {peer.LinkUp, ""}} {
		g.OnLinkChange(r, step.state)
		since, why := g.Gone(r.UUID)
		if why != step.want || since.IsZero() != (why == "") {
			t.Errorf("%v: gone since %v because %q, want %q", step.state, since, why, step.want)
		}
	}
}

// A clone that leaves the gossip does not affect the real host while that host is connected.
func TestGossipIgnoresClone(t *testing.T) {
	g, remote := testGossip(&bytes.Buffer{}), linkTo(2, 1, "b:1").Remote
	for _, c := range []struct {
		link peer.LinkState
		left uint64
		want string
	}{{peer.LinkUp, 1, "it was stopped"}, {peer.LinkUp, 2, ""}, {peer.LinkDown, 2, "it was stopped"}} {
		g.OnLinkChange(remote, c.link)
		if got := g.goneReason(gossip.Host{UUID: remote.UUID, Start: c.left, State: gossip.Left}); got != c.want {
			t.Errorf("start 1 is %s, start %d has left: got %q, want %q", c.link, c.left, got, c.want)
		}
	}
}
