package testhost

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file is for tests that name each machine, or that join the machines themselves.

// NewHost is programs.NewHost for a host in this process.
func NewHost(t testing.TB, first, arbitrator string, config ...string) *programs.Process {
	t.Helper()
	h := programs.NewHost(t, first, arbitrator, config...)
	new(Cluster).adopt(h)
	return h
}

// NewArbitrator is programs.NewArbitrator for an arbitrator in this process.
func NewArbitrator(t testing.TB) *programs.Process {
	t.Helper()
	a := programs.NewArbitrator(t)
	adoptArbitrator(a)
	return a
}

// Single is like Start, but returns the host and a client.
func Single(t testing.TB, config ...string) (*programs.Process, *client.Client) {
	t.Helper()
	c := Start(t, config...)
	return c.Hosts[0], c.Client
}

// Pair is like StartPair, but returns the machines and a client for both hosts.
func Pair(t testing.TB, config ...string) (arbitrator, a, b *programs.Process, c *client.Client) {
	t.Helper()
	pair := StartPair(t, config...)
	pair.Hosts[1].AwaitLog("host=0 ") // it is connected to the arbitrator
	return pair.Arbitrator, pair.Hosts[0], pair.Hosts[1], pair.Client
}

// PairWithTable is like Pair. It also creates the table d.t on both hosts, and waits until they are in sync.
func PairWithTable(t testing.TB, config ...string) (arbitrator, a, b *programs.Process, c *client.Client) {
	t.Helper()
	arbitrator, a, b, c = Pair(t, config...)
	programs.Query(t, c, "CREATE DATABASE d REPLICA 2")
	programs.Query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	programs.AwaitInSync(t, c)
	return arbitrator, a, b, c
}

// DialSocket is programs.DialSocket.
func DialSocket(t testing.TB, h *programs.Process) *client.Client { return programs.DialSocket(t, h) }
