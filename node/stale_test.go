package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// A rejection by a data host always stops a host. A rejection by an arbitrator does so only if that
// arbitrator has not accepted this process before, or if another host was recovered without it.
func TestStaleRejectionSources(t *testing.T) {
	arb, other := id.UUID{9}, id.UUID{8}
	for name, c := range map[string]struct {
		acceptedBy id.UUID
		by         peer.Remote
		cause      peer.StaleCause
		stops      bool
	}{
		"a data host":                 {arb, peer.Remote{Host: 2, UUID: id.UUID{2}}, peer.Outdated, true},
		"the arbitrator at the start": {id.UUID{}, peer.Remote{UUID: arb}, peer.Outdated, true},
		"the arbitrator later":        {arb, peer.Remote{UUID: arb}, peer.Outdated, false},
		"another arbitrator":          {other, peer.Remote{UUID: arb}, peer.Outdated, true},
		"the arbitrator later, after another host's recovery": {arb, peer.Remote{UUID: arb}, peer.Abandoned, true},
	} {
		rec, err := record.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{record: rec, rejections: make(chan staleRejection, 1), log: slog.New(slog.DiscardHandler)}
		if !c.acceptedBy.IsZero() {
			n.acceptedBy.Store(&c.acceptedBy)
		}
		n.onRejected(c.by, c.cause, "a reason")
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
