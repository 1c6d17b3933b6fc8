package status

import (
	"fmt"
	"io"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestMissingMembers(t *testing.T) {
	a, b, w := id.UUID{1}, id.UUID{2}, id.UUID{3}
	pair := meta.Group{Members: []meta.Member{{Replica: 1, UUID: a, Dnode: 1}, {Replica: 2, UUID: b, Dnode: 2}, {Replica: 3, UUID: w, Witness: true}}}
	for _, c := range []struct {
		name   string
		linked Links
		want   string
	}{
		{"all connected", Links{a: reachConnected, w: reachConnected}, ""},
		{"the other host is offline", Links{w: reachConnected}, "dnode 1 (h1:6030)"},
		{"the arbitrator is offline", Links{a: reachConnected}, "the arbitrator (h9:6042)"},
		{"the arbitrator was emptied", Links{w: reachOtherDirectory}, "dnode 1 (h1:6030) or the original data directory of the arbitrator (h9:6042)"},
		{"cut off", nil, "dnode 1 (h1:6030) or the arbitrator (h9:6042)"},
	} {
		got := missingMembers(pair, b, c.linked, func(d id.Host) string { return fmt.Sprintf("h%d:6030", d) }, "h9:6042")
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCutOff(t *testing.T) {
	to := func(u id.UUID, l peer.Link) []peer.Link {
		l.Remote.UUID = u
		return []peer.Link{l}
	}
	up := peer.Link{State: peer.LinkUp}
	for _, c := range []struct {
		name  string
		links []peer.Link
		want  bool
	}{
		{"no link", nil, true},
		{"a link that is down", to(uuidB, peer.Link{Cause: io.EOF}), true},
		{"only a link to itself", to(uuidA, up), true},
		{"the other host", to(uuidB, up), false},
		{"another directory at its address", to(uuidB, peer.Link{Answered: id.UUID{7}}), false},
		{"the arbitrator", to(uuidW, up), false},
		{"an arbitrator that rejects the cluster", to(uuidW, peer.Link{Cause: fmt.Errorf("dial: %w", peer.ErrOtherKey)}), false},
	} {
		if got := NewLinks(c.links).CutOff(healthyPair().View, uuidA); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
	v := healthyPair().View
	v.Dnodes[1].UUID = id.UUID{}
	if NewLinks(nil).CutOff(v, uuidA) {
		t.Error("a host is cut off from one that has never joined")
	}
}
