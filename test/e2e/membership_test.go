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

// changeAddress gives a data host another IP address and keeps its ports.
func changeAddress(t *testing.T, p *process, address string) {
	t.Helper()
	p.Configure("fqdn "+address, "bind "+address)
	p.Peer = strings.Replace(p.Peer, "127.0.0.1", address, 1)
	p.HTTP = strings.Replace(p.HTTP, "127.0.0.1", address, 1)
}

// offlineReason returns the offline reason of a dnode, or "" if the dnode is not offline.
func offlineReason(t *testing.T, c *client.Client, dnode string) string {
	t.Helper()
	if status, why := dnodeStatus(t, c, dnode); status == "offline" {
		return why
	}
	return ""
}

// awaitEndPoints waits until SHOW DNODES lists the given end points. The mnode master records a new
// end point within a second.
func awaitEndPoints(t *testing.T, c *client.Client, endPoints ...string) {
	t.Helper()
	await(t, fmt.Sprintf("SHOW DNODES lists the end points %v", endPoints), func() bool {
		rows, err := c.Query(context.Background(), "SHOW DNODES")
		return err == nil && slices.Equal(column(t, rows, "end_point"), endPoints)
	})
}

// TestBothHostsMove changes the addresses of both hosts while they are stopped. The stored peer
// addresses are then wrong, so the hosts must find each other through the new firstEp and secondEp.
func TestBothHostsMove(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 10)
	awaitInSync(t, c)
	b.StopWith(syscall.SIGTERM)
	a.StopWith(syscall.SIGTERM)
	changeAddress(t, a, "127.0.0.2")
	changeAddress(t, b, "127.0.0.3")
	for _, h := range []*process{a, b} {
		h.Configure("firstEp "+a.Peer, "secondEp "+b.Peer)
		h.Start()
	}
	moved := dial(t, a, b)
	awaitInSync(t, moved)
	awaitEndPoints(t, moved, a.Peer, b.Peer, arb.Peer)
	insertRows(t, moved, 10, 20)
	checkSameDigests(t, moved, a, b, 20)

	// The new addresses are persisted, so firstEp and secondEp are no longer needed.
	a.StopWith(syscall.SIGKILL)
	b.StopWith(syscall.SIGKILL)
	for _, h := range []*process{a, b} {
		h.Configure("firstEp 127.0.0.9", "secondEp 127.0.0.8")
		h.Start()
	}
	awaitInSync(t, moved)
	if got := countRows(t, moved); got != 20 {
		t.Errorf("%d rows, 20 were acknowledged", got)
	}
}

// TestBothHostsMoveUnannounced is like TestBothHostsMove, but leaves firstEp and secondEp
// unchanged. The hosts must find each other through the arbitrator, which has not moved.
func TestBothHostsMoveUnannounced(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 10)
	awaitInSync(t, c)
	b.StopWith(syscall.SIGTERM)
	a.StopWith(syscall.SIGTERM)
	changeAddress(t, a, "127.0.0.6")
	changeAddress(t, b, "127.0.0.7")
	a.Start()
	b.Start()
	moved := dial(t, a, b)
	awaitInSync(t, moved)
	insertRows(t, moved, 10, 20)
	checkSameDigests(t, moved, a, b, 20)
	awaitEndPoints(t, moved, a.Peer, b.Peer, arb.Peer)
}

// TestGossipDetectsOfflineHost checks that a dead or frozen host is shown as offline before its
// reports time out, with a distinct reason for each case, and as ready once it recovers.
func TestGossipDetectsOfflineHost(t *testing.T) {
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	onA := dial(t, a)
	await(t, "gossip has found both", func() bool {
		return a.CountLog("msg=\"gossip state changed\" host=2 state=alive") == 1 && b.CountLog("msg=\"gossip state changed\" host=1 state=alive") == 1
	})
	b.StopWith(syscall.SIGKILL)
	await(t, "the other host reports that the process has exited", func() bool {
		return offlineReason(t, onA, "2") == "its process has exited"
	})
	b.Start()
	awaitInSync(t, c)
	whileFrozen(t, b, func() {
		await(t, "the other host reports that it is unreachable", func() bool {
			return offlineReason(t, onA, "2") == "it is unreachable"
		})
	})
	awaitInSync(t, c)
}
