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

// A rejection by a data host always stops a host. A rejection by an arbitrator does so only until that arbitrator has
// admitted this process, and not once it is replaced. TestArbitratorCannotCondemn has the cause Abandoned.
func TestStaleRejectionSources(t *testing.T) {
	host := peer.Remote{Role: peer.Member, Host: 2, UUID: id.UUID{2}}
	arbitrator := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{9}, Host: 7}
	outgoing := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{10}}
	replaced := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{11}}
	spare := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{12}}
	renewed := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{13}}
	view := &meta.View{
		Arbitrator: meta.Arbitrator{EndPoint: "w:6042", UUID: arbitrator.UUID},
		Spare:      meta.Spare{EndPoint: "s:6042", UUID: spare.UUID},
		Former:     []meta.Arbitrator{{EndPoint: "old:6042", UUID: outgoing.UUID}, {EndPoint: "w:6042", UUID: replaced.UUID}},
		Groups: []meta.Group{{Members: []meta.Member{
			{Witness: true, UUID: outgoing.UUID},
			{Witness: true, UUID: replaced.UUID, Leaving: true},
		}}},
	}

	type peers = []peer.Remote
	for name, c := range map[string]struct {
		admittedBy peers
		by         peer.Remote
		cause      peer.StaleCause
		stops      bool
	}{
		"a data host":                         {peers{arbitrator}, host, peer.Outdated, true},
		"the arbitrator at the start":         {peers{host}, arbitrator, peer.Outdated, true},
		"the same, after a recovery":          {peers{host}, arbitrator, peer.Abandoned, true},
		"the arbitrator later":                {peers{arbitrator}, arbitrator, peer.Outdated, false},
		"the same, with the text of a clone":  {peers{arbitrator}, arbitrator, peer.Cloned, false},
		"a former one that still votes":       {peers{arbitrator}, outgoing, peer.Outdated, true},
		"a former one that has no vote left":  {peers{host}, replaced, peer.Outdated, false},
		"its successor, after its admission":  {peers{replaced}, arbitrator, peer.Outdated, true},
		"the arbitrator after the spare":      {peers{spare}, arbitrator, peer.Outdated, true},
		"the spare after the arbitrator":      {peers{arbitrator}, spare, peer.Outdated, true},
		"the spare after both":                {peers{arbitrator, spare}, spare, peer.Outdated, false},
		"the arbitrator after its return":     {peers{arbitrator, spare}, arbitrator, peer.Outdated, false},
		"a new directory at the start":        {peers{host}, renewed, peer.Outdated, true},
		"a new directory after any admission": {peers{spare}, renewed, peer.Outdated, false},
	} {
		rec, err := record.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		n := &Node{record: rec, rejections: make(chan staleRejection, 1), log: slog.New(slog.DiscardHandler)}
		for _, by := range c.admittedBy {
			n.onAdmitted(view, by)
		}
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

// A hostile spare is silent while the host starts, and admits it from a new directory, so that the status shows no fault.
// The cluster later adopts the first directory again, which must not have kept its verdict.
func TestArbitratorJudgesOncePerAddress(t *testing.T) {
	arbitrator := meta.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}}
	silent := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{10}}
	renewed := peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{11}}
	withSpare := func(spare peer.Remote) *meta.View {
		return &meta.View{Arbitrator: arbitrator, Spare: meta.Spare{EndPoint: "s:6042", UUID: spare.UUID}}
	}

	rec, err := record.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{record: rec, rejections: make(chan staleRejection, 1), log: slog.New(slog.DiscardHandler)}
	n.onAdmitted(withSpare(silent), peer.Remote{Role: peer.Arbitrator, UUID: arbitrator.UUID})
	n.onAdmitted(withSpare(renewed), renewed)

	n.onRejected(withSpare(silent), silent, peer.Outdated, "a reason")
	if len(n.rejections) > 0 {
		t.Error("the spare stops a host that it has admitted from another directory")
	}
	if err := rec.Close(); err != nil {
		t.Error(err)
	}
}
