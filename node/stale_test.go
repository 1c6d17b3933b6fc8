package node

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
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
		Arbitrator: meta.Arbitrator{UUID: arbitrator.UUID},
		Spare:      meta.Spare{UUID: spare.UUID},
		Former:     []meta.Arbitrator{{UUID: outgoing.UUID}, {UUID: replaced.UUID}},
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
		"a former one that still votes":       {peers{host}, outgoing, peer.Outdated, true},
		"the same, after any admission":       {peers{arbitrator}, outgoing, peer.Outdated, false},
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

// A directory loses its verdict when the cluster stops listing it, even if the cluster adopts it again.
// Otherwise a hostile arbitrator could look healthy with one directory, and stop the hosts later with another.
func TestUnlistedArbitratorLosesItsVerdict(t *testing.T) {
	admitting, silent, other := id.UUID{1}, id.UUID{2}, id.UUID{3}
	listing := func(arbitrator, spare id.UUID) *meta.View {
		return &meta.View{Arbitrator: meta.Arbitrator{UUID: arbitrator}, Spare: meta.Spare{UUID: spare}}
	}

	for name, c := range map[string]struct {
		atStart, later *meta.View
		awaited        bool
	}{
		"a spare shows a new directory":          {listing(admitting, silent), listing(admitting, other), false},
		"a spare is removed":                     {listing(admitting, silent), listing(admitting, id.UUID{}), false},
		"a displaced directory is adopted again": {listing(silent, id.UUID{}), listing(admitting, id.UUID{}), false},
		"the spare takes over":                   {listing(silent, admitting), listing(admitting, silent), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var a admissions
			var view atomic.Pointer[meta.View]
			view.Store(c.atStart)
			changed := make(chan struct{})
			stop := loop.Go(t.Context(), func(ctx context.Context) {
				expect.Equal(t, a.follow(ctx, view.Load, func() <-chan struct{} { return changed }), nil)
			})
			defer stop()
			synctest.Wait()
			expect.Equal(t, a.awaits(other), true, name, "before the first admission")

			a.add(c.atStart, admitting)
			for _, next := range []*meta.View{c.later, c.atStart} {
				view.Store(next)
				changed <- struct{}{}
				synctest.Wait()
			}
			expect.Equal(t, a.awaits(silent), c.awaited, name)
			expect.Equal(t, a.awaits(other), false, name, "after the first admission")
		})
	}
}
