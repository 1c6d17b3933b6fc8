package host

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestSuccessionConditions asks for a successor of b, with one condition unmet at a time. The tests of package node run
// whole successions, and have the other conditions.
func TestSuccessionConditions(t *testing.T) {
	type setUp struct {
		a, b    *testHost
		group   id.Group
		request *successionRequest
	}
	const granted, waits = "granted", "waits"
	for name, c := range map[string]struct {
		spoil func(*testing.T, setUp)
		want  string
	}{
		"all are met":       {func(*testing.T, setUp) {}, granted},
		"it has not waited": {func(_ *testing.T, s setUp) { s.request.Waited = 59 * time.Second }, waits},
		"its original runs": {func(_ *testing.T, s setUp) { s.b.start(); time.Sleep(5 * time.Second) }, "is running"},
		"its original has just stopped": {func(_ *testing.T, s setUp) {
			s.b.start()
			time.Sleep(5 * time.Second)
			s.b.kill()
			time.Sleep(30 * time.Second)
		}, waits},
		"the master is damaged": {func(_ *testing.T, s setUp) { s.a.fakeShard(s.group).damaged.Store(true) }, "intact master"},
		"the master's disk is full": {func(_ *testing.T, s setUp) {
			s.a.groups.DiskSpace(true)
		}, "shuts out the old identity: no disk space"},
		"there were two masters": {func(_ *testing.T, s setUp) {
			s.request.Terms[s.group] = terms.History{{Term: 1000, Leader: 1, First: 1, Last: 2}}.Encode()
		}, "differs from the master's"},
		"the replicas differ": {func(t *testing.T, s setUp) {
			g, _ := s.a.View().Group(s.group)
			members := g.DataMembers()
			found := meta.Difference{Table: "t", Replicas: [2]id.Replica{members[0].Replica, members[1].Replica}}
			err := s.a.Exec(t.Context(), command.BeginComparison{})
			if err == nil {
				err = s.a.Exec(t.Context(), command.NoteComparison{Pass: s.a.View().Comparison.Pass, Group: g.ID,
					Progress: meta.ComparisonProgress{Done: true}, Difference: found})
			}
			if err != nil {
				t.Fatal(err)
			}
		}, "either may be right"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, a, b := startPair(t)
				g := createDemo(t, a, 1).Groups[0]
				write(t, a, g, "one")
				own, _ := b.groups.Status(g)
				q := successionRequest{
					Stale: b.Self(), Successor: id.UUID{9}, EndPoint: addrB, Waited: time.Minute,
					Terms: map[id.Group][]byte{g: own.Terms.Encode()},
				}
				b.kill()
				time.Sleep(2 * time.Minute)
				c.spoil(t, setUp{a, b, g, &q})

				answer, err := methodSucceed.Call(t.Context(), a.Forward, id.Mnode, q)
				got := answer.Obstacle
				if answer.View != nil {
					got = granted
				} else if got == "" {
					got = waits
				}
				if err != nil || !strings.Contains(got, c.want) {
					t.Errorf("got %q and %v, want %q", got, err, c.want)
				}
			})
		})
	}
}

// The good host dies at the instant of the approval, and the original of the stale directory returns.
func TestReplacedOriginalIsNotElected(t *testing.T) {
	for name, degrade := range map[string]time.Duration{"writable": 0, "DEGRADE refuses writes": 24 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) { checkOriginalIsNotElected(t, degrade) })
		})
	}
}

func checkOriginalIsNotElected(t *testing.T, degrade time.Duration) {
	_, a, b := startPair(t)
	g := createDemo(t, a, 1).Groups[0]
	if err := a.Exec(t.Context(), command.SetDegrade{Database: "demo", After: degrade}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	own, _ := b.groups.Status(g)
	q := successionRequest{
		Stale: b.Self(), Successor: id.UUID{9}, EndPoint: addrB, Waited: time.Minute,
		Terms: map[id.Group][]byte{g: own.Terms.Encode()},
	}
	b.kill()
	time.Sleep(2 * time.Minute)
	before, _ := a.groups.Status(g)

	if answer, err := methodSucceed.Call(t.Context(), a.Forward, id.Mnode, q); err != nil || answer.View == nil {
		t.Fatalf("got %q and %v, want a successor", answer.Obstacle, err)
	}
	if degrade != 0 {
		if _, err := a.groups.Propose(t.Context(), g, []byte("row")); !errors.Is(err, core.ErrOneCopy) {
			t.Errorf("a write with one copy: got %v, want %v", err, core.ErrOneCopy)
		}
	}
	a.kill()
	b.start()
	time.Sleep(time.Minute)
	if s, _ := b.groups.Status(g); s.Term > before.Term || s.Leader == b.Self() {
		t.Errorf("the old identity has reached term %d, with the leader %s", s.Term, s.Leader)
	}
}
