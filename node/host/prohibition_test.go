package host

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

func (s *fakeShard) CommitNoOp(context.Context) error { return errors.ErrUnsupported }

var pumpToken = meta.Token{TokenOwner: meta.TokenOwner{User: "pump"}, TokenID: meta.TokenID{Expires: 1 << 40, Nonce: 1}}

// prohibitions each forbid the user pump to write to the database demo as before.
func prohibitions(t *testing.T) map[string]command.Command {
	hash, err := meta.HashPassword("another-Pass-1")
	if err != nil {
		t.Fatal(err)
	}
	return map[string]command.Command{
		"drop user":     command.DropUser{Name: "pump"},
		"password":      command.AlterUser{Name: "pump", Hash: hash},
		"disable":       command.AlterUser{Name: "pump", Account: command.Account{Enable: new(false)}, EndTokens: true},
		"log out":       command.LogOut{Token: pumpToken},
		"revoke":        command.RevokeRights{User: "pump", Grant: meta.Grant{Database: "demo", Write: true}},
		"read-only":     command.SetReadOnly{Database: "demo", On: true},
		"degrade":       command.SetDegrade{Database: "demo", After: time.Hour},
		"drop database": command.DropDatabase{Name: "demo"},
		"into trash":    command.DropDatabase{Name: "demo", Grace: meta.Grace{Dropped: 1, Until: math.MaxInt64}},
	}
}

func eachProhibition(t *testing.T, test func(*testing.T, command.Command)) {
	for name, c := range prohibitions(t) {
		t.Run(name, func(t *testing.T) { bubble(t, func(t *testing.T) { test(t, c) }) })
	}
}

func createPump(t *testing.T, h *testHost) {
	t.Helper()
	err := errors.Join(h.CreateUser(t.Context(), "pump", "a-long-Pass-1", command.Account{}),
		h.Exec(t.Context(), command.GrantRights{User: "pump", Grant: meta.Grant{Database: "demo", Write: true}}))
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second) // in fake time; all hosts receive the View
}

func (tc *testCluster) setCut(from, to string, cut bool) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.cut[[2]string{from, to}] = cut
}

func TestProhibitionNamesUnreachableLeader(t *testing.T) {
	eachProhibition(t, func(t *testing.T, rule command.Command) {
		tc, a, _, c := startSingleMnode(t)
		createDemo(t, a, 3) // one vgroup has no replica on a
		createPump(t, a)
		tc.setCut(addrA, addrB, true)
		tc.setCut(addrA, addrC, true)
		if err := a.Exec(t.Context(), rule); err == nil || !strings.Contains(err.Error(), "dnode 3 ("+c.addr+")") {
			t.Errorf("got %v, want an error that names dnode 3", err)
		}
	})
}

// The repeated command changes nothing. DROP DATABASE IF EXISTS takes a missing database for a success.
func TestRepeatedProhibitionWaitsForLeaders(t *testing.T) {
	eachProhibition(t, func(t *testing.T, rule command.Command) {
		tc, a, _, _ := startSingleMnode(t)
		createDemo(t, a, 3)
		createPump(t, a)
		succeeds := func() bool {
			err := a.Exec(t.Context(), rule)
			return err == nil || errors.Is(err, &meta.Error{Code: errcode.NoDatabase})
		}
		tc.setCut(addrA, addrB, true)
		tc.setCut(addrA, addrC, true)
		for attempt := range 2 {
			if succeeds() {
				t.Errorf("attempt %d succeeded during the cut", attempt)
			}
		}
		tc.setCut(addrA, addrB, false)
		tc.setCut(addrA, addrC, false)
		if _, alwaysFails := rule.(command.DropUser); !alwaysFails && !succeeds() {
			t.Error("it fails after the cut")
		}
	})
}

func TestRepeatedDropIgnoresDeadHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		createDemo(t, a, 2)
		a.kill()
		drop := prohibitions(t)["into trash"]
		if err := b.Exec(t.Context(), drop); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if err := b.Exec(t.Context(), drop); !errors.Is(err, &meta.Error{Code: errcode.NoDatabase}) {
			t.Errorf("got %v, want a missing database", err)
		}
	})
}

func TestProhibitionSucceedsWithoutDeadHost(t *testing.T) {
	eachProhibition(t, func(t *testing.T, rule command.Command) {
		_, a, b := startPair(t)
		createDemo(t, a, 2)
		createPump(t, a)
		a.kill()
		began := time.Now()
		if err := b.Exec(t.Context(), rule); err != nil || time.Since(began) > 3*time.Second {
			t.Errorf("got %v after %v, want success right after the failover", err, time.Since(began))
		}
	})
}

// A host that reaches the leader of a vgroup, but not the mnode, forwards two writes.
func TestStaleHostCannotForwardForbiddenWrite(t *testing.T) {
	eachProhibition(t, func(t *testing.T, rule command.Command) {
		if p, _ := command.ProhibitionOf(rule); p.StopsLog {
			return // the leader enforces these itself
		}
		tc, a, b, c := startSingleMnode(t)
		g := createDemo(t, a, 1).Groups[0]
		if err := a.Exec(t.Context(), command.MoveGroup{Group: g, Hosts: []id.Host{1, 2}}); err != nil {
			t.Log(err) // it is there already
		}
		createPump(t, a)
		group, _ := a.View().Group(g)
		onB, _ := group.MemberByUUID(b.Self())
		tc.waitFor("b leads", func() bool {
			a.groups.Transfer(t.Context(), g, onB.Replica)
			return b.groups.Read(t.Context(), g) == nil
		})
		write(t, c, g, "before")
		tc.setCut(addrA, addrC, true)
		if err := a.Exec(t.Context(), rule); err != nil {
			t.Fatal(err)
		}
		stale := c.View()
		time.AfterFunc(time.Second, func() { tc.setCut(addrA, addrC, false) })
		if _, err := c.Forward(rpc.WithWriter(t.Context(), stale, "pump", pumpToken), g, "toy.write", []byte("forbidden")); !errors.Is(err, errProhibited) {
			t.Errorf("got %v and the rows %q, want %v", err, rows(b, g), errProhibited)
		}
		_, err := c.Forward(rpc.WithWriter(t.Context(), stale, "root", meta.Token{}), g, "toy.write", []byte("another user"))
		if _, forAll := rule.(command.SetReadOnly); forAll != (err != nil) {
			t.Errorf("write of another user: got %v", err)
		}
	})
}

// fencingShard commits its no-op, as a vnode does.
type fencingShard struct {
	Shard
	host  *testHost
	group id.Group
}

func (s fencingShard) CommitNoOp(ctx context.Context) error {
	_, err := s.host.groups.Propose(ctx, s.group, []byte("no-op"))
	return err
}

// Without writes, the log of a host that has missed a prohibition would be good enough for an election.
func TestStaleHostIsNotElected(t *testing.T) {
	eachProhibition(t, func(t *testing.T, rule command.Command) {
		tc, a, b := startPair(t)
		a.Host.open = func(spec Spec) (Shard, error) {
			s, err := openFakeShard(spec)
			return fencingShard{s, a, spec.Group}, err
		}
		g := createDemo(t, a, 1).Groups[0]
		createPump(t, a)
		tc.waitFor("a leads", func() bool { return a.groups.Read(t.Context(), g) == nil })
		b.kill()
		time.Sleep(5 * time.Second)
		if err := a.Exec(t.Context(), rule); err != nil {
			t.Fatal(err)
		}
		a.kill()
		b.start()
		time.Sleep(20 * time.Second)
		if b.groups.Read(t.Context(), g) == nil {
			t.Error("b leads without the prohibition")
		}
	})
}

func TestAccountCannotFillTheCallsToALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := startPair(t)
		createDemo(t, a, 2)
		b.Host.Handle("toy.hold", func(ctx context.Context, _ id.UUID, _ id.Group, _ []byte) ([]byte, error) {
			if rpc.WriterOf(ctx) == "greedy" {
				<-ctx.Done()
			}
			return []byte(rpc.WriterOf(ctx)), nil
		})
		send := func(user string) ([]byte, error) {
			return a.tryAuthorized(rpc.WithWriter(t.Context(), a.View(), user, meta.Token{}), b.Self(), 0, "toy.hold", nil)
		}
		for range 1000 {
			go send("greedy")
		}
		time.Sleep(time.Second)
		if user, err := send("modest"); string(user) != "modest" {
			t.Errorf("got %q, %v", user, err)
		}
	})
}
