package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// Whose word stops a host: a data host's always, an arbitrator's if it has not let this
// process in before, or if others went on alone.
func TestWhoMayCallADirectoryOld(t *testing.T) {
	arb, other := id.UUID{9}, id.UUID{8}
	for name, c := range map[string]struct {
		letIn id.UUID
		by    peer.Remote
		why   string
		stops bool
	}{
		"a data host":                             {arb, peer.Remote{Host: 2, UUID: id.UUID{2}}, "old", true},
		"the arbitrator at the start":             {id.UUID{}, peer.Remote{UUID: arb}, "old", true},
		"the arbitrator later":                    {arb, peer.Remote{UUID: arb}, "old", false},
		"another arbitrator":                      {other, peer.Remote{UUID: arb}, "old", true},
		"the arbitrator later, as others went on": {arb, peer.Remote{UUID: arb}, peer.GivenUp + " on b", true},
	} {
		record, err := host.OpenRecord(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{record: record, refused: make(chan refusal, 1), log: slog.New(slog.DiscardHandler)}
		if !c.letIn.IsZero() {
			n.acceptedBy.Store(&c.letIn)
		}
		n.noteRefusal(c.by, c.why)
		if got := len(n.refused) == 1; got != c.stops {
			t.Errorf("%s: it stops: %v, want %v", name, got, c.stops)
		}
		if err := record.Close(); err != nil {
			t.Error(err)
		}
	}
}

// An operator takes back what an arbitrator has said, and not what a data host has.
func TestTrustDirectory(t *testing.T) {
	for _, arbitrator := range []id.UUID{{9}, {}} {
		record, err := host.OpenRecord(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		if err := record.MarkOldCopy("found by somebody", arbitrator); err != nil {
			t.Fatal(err)
		}
		err = record.Trust()
		if arbitrator.IsZero() {
			if err == nil || record.OldCopy() == "" || !strings.Contains(err.Error(), "a data host found") {
				t.Errorf("the word of a data host was taken back: %v", err)
			}
		} else if err != nil || record.OldCopy() != "" || !record.IgnoresRejection(arbitrator) || record.IgnoresRejection(id.UUID{8}) {
			t.Errorf("the word of an arbitrator stays: %v, %q", err, record.OldCopy())
		}
		if err := record.Close(); err != nil {
			t.Error(err)
		}
	}
}
