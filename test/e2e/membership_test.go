package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// move gives a data host another address, with the ports that it has.
func move(t *testing.T, p *process, address string) {
	t.Helper()
	p.Configure("fqdn "+address, "bind "+address)
	p.Peer = strings.Replace(p.Peer, "127.0.0.1", address, 1)
	p.HTTP = strings.Replace(p.HTTP, "127.0.0.1", address, 1)
}

// offline is why SHOW DNODES has a dnode as offline; empty: it has not.
func offline(t *testing.T, c *client.Client, dnode string) string {
	t.Helper()
	if status, why := reason(t, c, dnode); status == "offline" {
		return why
	}
	return ""
}

// shownAt waits until SHOW DNODES has the members at these end points: the metadata's
// master notes a new one when it looks next, within statusInterval.
func shownAt(t *testing.T, c *client.Client, endPoints ...string) {
	t.Helper()
	await(t, fmt.Sprintf("SHOW DNODES has them at %v", endPoints), func() bool {
		rows, err := c.Query(context.Background(), "SHOW DNODES")
		return err == nil && slices.Equal(column(t, rows, "end_point"), endPoints)
	})
}

// TestBothHostsMove: both hosts are renumbered while they are stopped. What each
// has written down of the other is wrong; the new firstEp and secondEp are all
// that they can go by.
func TestBothHostsMove(t *testing.T) {
	t.Parallel()
	arb, a, b, c := pairWithTable(t)
	put(t, c, 0, 10)
	whole(t, c)
	b.End(syscall.SIGTERM)
	a.End(syscall.SIGTERM)
	move(t, a, "127.0.0.2")
	move(t, b, "127.0.0.3")
	for _, h := range []*process{a, b} {
		h.Configure("firstEp "+a.Peer, "secondEp "+b.Peer)
		h.Start()
	}
	moved := dial(t, a, b)
	whole(t, moved)
	shownAt(t, moved, a.Peer, b.Peer, arb.Peer)
	put(t, moved, 10, 20)
	sameDigests(t, moved, a, b, 20)

	// What they have learnt is written down: now either may start alone.
	a.End(syscall.SIGKILL)
	b.End(syscall.SIGKILL)
	for _, h := range []*process{a, b} {
		h.Configure("firstEp 127.0.0.9", "secondEp 127.0.0.8")
		h.Start()
	}
	whole(t, moved)
	if got := rowsOf(t, moved); got != 20 {
		t.Errorf("%d rows, 20 were acknowledged", got)
	}
}

// TestBothHostsMoveUnannounced: the same, and nobody has told either of them
// where the other is now: firstEp and secondEp are the old ones. Only the
// arbitrator is where it was, and has seen both.
func TestBothHostsMoveUnannounced(t *testing.T) {
	t.Parallel()
	arb, a, b, c := pairWithTable(t)
	put(t, c, 0, 10)
	whole(t, c)
	b.End(syscall.SIGTERM)
	a.End(syscall.SIGTERM)
	move(t, a, "127.0.0.6")
	move(t, b, "127.0.0.7")
	a.Start()
	b.Start()
	moved := dial(t, a, b)
	whole(t, moved)
	put(t, moved, 10, 20)
	sameDigests(t, moved, a, b, 20)
	shownAt(t, moved, a.Peer, b.Peer, arb.Peer)
}

// TestOfflineByHint: that a host has died or stands still shows before its
// reports are missed, with words of its own; and it is ready again when it is (A26).
func TestOfflineByHint(t *testing.T) {
	_, a, b, c := pair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	onA := dial(t, a)
	await(t, "gossip has found both", func() bool {
		return a.Says("msg=gossip host=2 state=alive") == 1 && b.Says("msg=gossip host=1 state=alive") == 1
	})
	b.End(syscall.SIGKILL)
	await(t, "the other host says that the process has ended", func() bool {
		return offline(t, onA, "2") == "its process has exited"
	})
	b.Start()
	whole(t, c)
	frozen(t, b, func() {
		await(t, "the other host says that it does not answer", func() bool {
			return offline(t, onA, "2") == "it is unreachable"
		})
	})
	whole(t, c)
}

// TestGossipOfTwoKeys: hosts with different keys say so, once, and are a cluster
// all the same; with the same key they hear each other.
func TestGossipOfTwoKeys(t *testing.T) {
	t.Parallel()
	_, a, b, c := pair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	key := strings.Repeat("5e", 32)
	restart := func(h *process, lines ...string) {
		h.End(syscall.SIGTERM)
		h.Configure(lines...)
		h.Start()
		whole(t, c)
	}
	const words = "gossip: key mismatch"
	restart(b, "gossipKey "+key)
	await(t, "both hosts say that the keys differ", func() bool { return a.Says(words) == 1 && b.Says(words) == 1 })
	restart(a, "gossipKey "+key)
	await(t, "they hear each other", func() bool {
		return a.Says("msg=gossip host=2 state=alive") >= 1 && b.Says("msg=gossip host=1 state=alive") >= 1
	})
	for _, h := range []*process{a, b} {
		if h.Says(key) > 0 {
			t.Errorf("the log of %s holds the key", h.Peer)
		}
	}
	if got := column(t, query(t, c, "SHOW VARIABLES"), "value"); slices.Contains(got, key) || !slices.Contains(got, "(set)") {
		t.Errorf("SHOW VARIABLES: %v", got)
	}
}
