package e2e

import (
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// delayProxy is a TCP proxy that simulates a distant process by adding latency in both directions.
type delayProxy struct {
	target string
	delay  atomic.Int64 // one-way latency in nanoseconds
}

// newDelayProxy listens on the address at and forwards connections to target.
func newDelayProxy(t *testing.T, at, target string) *delayProxy {
	t.Helper()
	l, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	s := &delayProxy{target: target}
	go func() {
		for {
			outer, err := l.Accept()
			if err != nil {
				return
			}
			go s.connect(outer)
		}
	}()
	return s
}

func (s *delayProxy) connect(outer net.Conn) {
	time.Sleep(2 * time.Duration(s.delay.Load())) // simulates the TCP handshake
	inner, err := net.Dial("tcp", s.target)
	if err != nil {
		outer.Close()
		return
	}
	go s.forward(outer, inner)
	s.forward(inner, outer)
}

// forward copies bytes in one direction with a delay, and propagates the close.
func (s *delayProxy) forward(from, to net.Conn) {
	type chunk struct {
		due   time.Time
		bytes []byte
	}
	inFlight := make(chan chunk, 1024) // closed when the connection ends
	go func() {
		defer to.Close()
		for p := range inFlight {
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.bytes); err != nil {
				from.Close()
			}
		}
	}()
	defer close(inFlight)
	for {
		buf := make([]byte, 16<<10)
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		inFlight <- chunk{time.Now().Add(time.Duration(s.delay.Load())), buf[:n]}
	}
}

// TestFarArbitrator uses an arbitrator with a round-trip time of one second. The cluster must
// bootstrap and survive the loss of any one of the three processes. With a longer round trip, the
// cluster must not rely on the arbitrator.
func TestFarArbitrator(t *testing.T) {
	t.Parallel()
	arb, at := newArbitrator(t).Start(), programs.LocalAddr(programs.FreePort(t))
	far := newDelayProxy(t, at, arb.Peer)
	far.delay.Store(int64(500 * time.Millisecond))
	a := newHost(t, "", at).Start()
	b := newHost(t, a.Peer, at).Start()
	c := joinHosts(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	tolerant := func() bool { return anyMayFail(t, a) }
	await(t, "any one may fail", tolerant)

	n := 0
	checkWrites := func(situation string) {
		t.Helper()
		began := time.Now()
		insertRows(t, c, n, n+1)
		t.Logf("%s: the first write took %v", situation, time.Since(began).Round(time.Millisecond))
		insertRows(t, c, n+1, n+5)
		n += 5
	}
	checkWrites("all up")
	for _, victim := range []*process{a, b, arb} {
		victim.StopWith(syscall.SIGKILL)
		checkWrites("without " + victim.Peer)
		victim.Start()
		awaitInSync(t, c)
	}
	for _, victim := range []*process{a, b} { // one of them leads
		whileFrozen(t, victim, func() { checkWrites(victim.Peer + " frozen") })
		awaitInSync(t, c)
	}
	checkSameDigests(t, c, a, b, uint64(n))

	far.delay.Store(int64(time.Second))
	await(t, "the arbitrator is reported as too far", func() bool {
		return strings.Contains(strings.Join(column(t, query(t, c, "SHOW ALARMS"), "code"), " "), "ARBITRATOR_SLOW") && !tolerant()
	})
	far.delay.Store(int64(100 * time.Millisecond))
	await(t, "any one may fail again", tolerant)
}

// anyMayFail reports whether the status shows that the cluster tolerates the loss of any one of the
// three processes.
func anyMayFail(t *testing.T, h *process) bool {
	t.Helper()
	_, out := statusOf(t, h)
	return strings.Contains(out, "any one of dnode 1, dnode 2, arbitrator")
}

// TestElectionTimeouts checks that, even with a long electionTimeout, healthy members are shown as
// healthy and writes continue promptly after the other host dies.
func TestElectionTimeouts(t *testing.T) {
	t.Parallel()
	for _, timeout := range []string{"1500ms", "1m"} {
		t.Run(timeout, func(t *testing.T) {
			t.Parallel()
			_, a, b, c := startPairWithTable(t, "electionTimeout "+timeout)
			await(t, "any one may fail", func() bool { return anyMayFail(t, a) && anyMayFail(t, b) })
			for n := range 10 {
				insertRows(t, c, n, n+1)
				if !anyMayFail(t, a) || !anyMayFail(t, b) || !columnHasOnly(t, c, "SHOW VGROUPS", "mode", "sync") {
					t.Error("all members are healthy, but the status disagrees")
				}
			}
			b.StopWith(syscall.SIGKILL)
			insertRows(t, c, 10, 20)
		})
	}
}
