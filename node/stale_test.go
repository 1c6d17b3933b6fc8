package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// A rejection by a data host always stops a host. A rejection by an arbitrator does so only if no
// arbitrator has admitted this process, and not once it is replaced. TestArbitratorCannotCondemn has the cause Abandoned.
func TestStaleRejectionSources(t *testing.T) {
	arbitrator := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{9}, Host: 7}
	outgoing := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{10}}
	replaced := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{11}}
	view := &meta.View{
		Former: []meta.Arbitrator{{UUID: outgoing.UUID}, {UUID: replaced.UUID}},
		Groups: []meta.Group{
			{Members: []meta.Member{{Witness: true, UUID: outgoing.UUID}}},
			{Members: []meta.Member{{Witness: true, UUID: replaced.UUID, Leaving: true}}},
		},
	}

	for name, c := range map[string]struct {
		admitted bool
		by       peer.Remote
		cause    peer.StaleCause
		stops    bool
	}{
		"a data host":                        {true, peer.Remote{Role: peer.Member, Host: 2, UUID: id.UUID{2}}, peer.Outdated, true},
		"the arbitrator at the start":        {false, arbitrator, peer.Outdated, true},
		"the same, after a recovery":         {false, arbitrator, peer.Abandoned, true},
		"the arbitrator later":               {true, arbitrator, peer.Outdated, false},
		"the same, with the text of a clone": {true, arbitrator, peer.Cloned, false},
		"a former one that still votes":      {false, outgoing, peer.Outdated, true},
		"a former one that has no vote left": {false, replaced, peer.Outdated, false},
	} {
		rec, err := record.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{record: rec, rejections: make(chan staleRejection, 1), log: slog.New(slog.DiscardHandler)}
		n.admitted.Store(c.admitted)
		n.onRejected(view, c.by, c.cause, "a reason")
		if got := len(n.rejections) == 1; got != c.stops {
			t.Errorf("%s: it stops: %v, want %v", name, got, c.stops)
		}
		if err := rec.Close(); err != nil {
			t.Error(err)
		}
	}
}

// An operator can override a stale mark set by an arbitrator, but not one set by a data host.
func TestTrustDirectory(t *testing.T) {
	for _, arbitrator := range []id.UUID{{9}, {}} {
		rec, err := record.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		if err := rec.MarkStale("found by somebody", arbitrator); err != nil {
			t.Fatal(err)
		}
		err = rec.Trust()
		if arbitrator.IsZero() {
			if err == nil || rec.StaleReason() == "" || !strings.Contains(err.Error(), "a data host found") {
				t.Errorf("a data host's stale mark was overridden: %v", err)
			}
		} else if err != nil || rec.StaleReason() != "" || !rec.IgnoresRejection(arbitrator) || rec.IgnoresRejection(id.UUID{8}) {
			t.Errorf("an arbitrator's stale mark was not overridden: %v, %q", err, rec.StaleReason())
		}
		if err := rec.Close(); err != nil {
			t.Error(err)
		}
	}
}
