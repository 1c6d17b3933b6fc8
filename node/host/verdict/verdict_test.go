package verdict

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

var (
	self    = id.UUID{1}
	partner = peer.Remote{Role: peer.Member, UUID: id.UUID{2}}
	first   = peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{11}}
	second  = peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{12}}
	third   = peer.Remote{Role: peer.Arbitrator, UUID: id.UUID{13}}
	none    peer.Remote
)

// pair returns the View of two hosts whose arbitrator has a vote.
func pair(arbitrator, spare peer.Remote) *meta.View {
	v := &meta.View{
		Dnodes:     []meta.Dnode{{ID: 1, UUID: self}, {ID: 2, UUID: partner.UUID}},
		Arbitrator: meta.Arbitrator{UUID: arbitrator.UUID},
		Spare:      meta.Spare{UUID: spare.UUID},
		Groups:     []meta.Group{{Members: []meta.Member{{Witness: true, UUID: arbitrator.UUID}}}},
	}
	v.Cluster.ID = 7
	return v
}

func withoutWitness(v *meta.View) *meta.View {
	v.Groups = nil
	return v
}

// An event is a new View, or an admission.
type event struct {
	name string
	view *meta.View
	by   peer.Remote

	undialled bool // the View needs no arbitrator
}

func events() []event {
	rotating := withoutWitness(pair(first, second))
	rotating.Cluster.Former = peer.Secret{1}
	return []event{
		{name: "arbitrator 1", view: pair(first, none)},
		{name: "arbitrator 1 with spare 2", view: pair(first, second)},
		{name: "arbitrator 2 with spare 1", view: pair(second, first)},
		{name: "arbitrator 3 with spare 2", view: pair(third, second)},
		{name: "no witness", view: withoutWitness(pair(first, second)), undialled: true},
		{name: "no witness, new secret", view: rotating},
		{name: "1 admits", by: first},
		{name: "2 admits", by: second},
		{name: "3 admits", by: third},
		{name: "the partner admits", by: partner},
	}
}

// naiveAwaits states the rule for a whole history, which begins with a View.
func naiveAwaits(history []event, u id.UUID, recovered bool) bool {
	for _, e := range history {
		if e.by.UUID == u || e.undialled && !recovered {
			return false
		}
	}

	admitted := slices.IndexFunc(history, func(e event) bool { return e.view == nil && e.by.Role == peer.Arbitrator })
	if admitted < 0 {
		return true
	}

	// Every View since the one that was current at the first admission must list u.
	current := admitted
	for history[current].view == nil {
		current--
	}
	for _, e := range history[current:] {
		if e.view != nil && e.view.Arbitrator.UUID != u && e.view.Spare.UUID != u {
			return false
		}
	}
	return true
}

func checkHistory(t *testing.T, history []event, recovered bool) {
	var j Judge
	var view *meta.View
	for _, e := range history {
		if e.view != nil {
			view = e.view
			j.Observe(view, recovered)
		} else {
			j.Admit(view, e.by)
		}
	}

	for _, by := range []peer.Remote{partner, first, second, third} {
		counts := by.Role == peer.Member || naiveAwaits(history, by.UUID, recovered)
		for _, cause := range []peer.StaleCause{peer.Outdated, peer.Cloned, peer.Abandoned} {
			for _, connected := range [][]id.UUID{nil, {partner.UUID}} {
				want := counts || cause == peer.Abandoned && connected == nil
				if got := j.Decide(view, Verdict{By: by, Cause: cause, Self: self, Connected: connected}) == Stop; got != want {
					var names []string
					for _, e := range history {
						names = append(names, e.name)
					}
					t.Fatalf("after %q (recovered: %t), cause %d from peer %d with %d connected hosts stops the host: %t, want %t",
						names, recovered, cause, by.UUID[0], len(connected), got, want)
				}
			}
		}
	}
}

// The Judge agrees with the naive rule in every history of up to five events.
func TestAllShortHistories(t *testing.T) {
	all := events()
	var extend func(history []event)
	extend = func(history []event) {
		checkHistory(t, history, false)
		checkHistory(t, history, true)
		if len(history) == 5 {
			return
		}
		for _, e := range all {
			extend(append(history, e))
		}
	}

	for _, e := range all {
		if e.view != nil {
			extend([]event{e})
		}
	}
}

// A host whose cached View is lost must still hear the arbitrator.
func TestMissingViewDoesNotEndTheStart(t *testing.T) {
	var j Judge
	j.Observe(&meta.View{}, false)
	j.Observe(pair(first, none), false)
	expect.Equal(t, j.Decide(pair(first, none), Verdict{By: first}), Stop)
}

func TestSendersWithoutSay(t *testing.T) {
	v := pair(first, none)
	v.Former = []meta.Arbitrator{{UUID: second.UUID}, {UUID: third.UUID}}
	v.Groups[0].Members = []meta.Member{{Witness: true, UUID: second.UUID}, {Witness: true, UUID: third.UUID, Leaving: true}}

	var j Judge
	j.Observe(v, false)
	expect.Equal(t, j.Decide(v, Verdict{By: second}), Stop, "a former arbitrator that still votes")
	expect.Equal(t, j.Decide(v, Verdict{By: third}), Ignore, "one that has no vote left")
	expect.Equal(t, j.Decide(v, Verdict{By: first, Overridden: true}), Ignore, "after --trust-directory")
}

// An admitted process believes that it was given up, unless the other hosts prove the opposite.
func TestGivenUp(t *testing.T) {
	own, connected := meta.Dnode{UUID: self}, meta.Dnode{UUID: partner.UUID}
	away, unjoined, dropped := meta.Dnode{UUID: id.UUID{3}}, meta.Dnode{}, meta.Dnode{UUID: id.UUID{4}, Dropped: true}

	for i, c := range []struct {
		dnodes []meta.Dnode
		want   Decision
	}{
		{[]meta.Dnode{own}, Stop},
		{[]meta.Dnode{own, unjoined}, Stop},
		{[]meta.Dnode{own, connected, away}, Stop},
		{[]meta.Dnode{own, connected}, Refuted},
		{[]meta.Dnode{own, connected, unjoined}, Refuted},
		{[]meta.Dnode{own, connected, dropped}, Refuted},
	} {
		v := pair(first, none)
		v.Dnodes = c.dnodes

		var j Judge
		j.Admit(v, first)
		x := Verdict{By: first, Cause: peer.Abandoned, Self: self, Connected: []id.UUID{partner.UUID}}
		expect.Equal(t, j.Decide(v, x), c.want, fmt.Sprint("case ", i))
	}
}
