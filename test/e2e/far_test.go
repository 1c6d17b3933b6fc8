package e2e

import (
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// delayProxy is a TCP proxy that simulates a distant process by adding latency in both directions.
type satellite struct {
	behind string
	way    atomic.Int64 // one-way latency in nanoseconds
}

// newDelayProxy listens on the address at and forwards connections to target.
func newSatellite(t *testing.T, at, behind string) *satellite {
	t.Helper()
	l, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	s := &satellite{behind: behind}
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

func (s *satellite) connect(outer net.Conn) {
	time.Sleep(2 * time.Duration(s.way.Load())) // simulates the TCP handshake
	inner, err := net.Dial("tcp", s.behind)
	if err != nil {
		outer.Close()
		return
	}
	go s.carry(outer, inner)
	s.carry(inner, outer)
}

// forward copies bytes in one direction with a delay, and propagates the close.
func (s *satellite) carry(from, to net.Conn) {
	type piece struct {
		due   time.Time
		bytes []byte
	}
	under := make(chan piece, 1024) // closed when the connection ends
	go func() {
		defer to.Close()
		for p := range under {
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.bytes); err != nil {
				from.Close()
			}
		}
	}()
	defer close(under)
	for {
		buf := make([]byte, 16<<10)
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		under <- piece{time.Now().Add(time.Duration(s.way.Load())), buf[:n]}
	}
}

// TestFarArbitrator uses an arbitrator with a round-trip time of one second. The cluster must
// bootstrap and survive the loss of any one of the three processes. With a longer round trip, the
// cluster must not rely on the arbitrator.
func TestFarArbitrator(t *testing.T) {
	takesLong(t)
	arb, at := newArbitrator(t).Start(), programs.Local(programs.FreePort(t))
	far := newSatellite(t, at, arb.Peer)
	far.way.Store(int64(500 * time.Millisecond))
	a := newHost(t, "", at).Start()
	b := newHost(t, a.Peer, at).Start()
	c := joined(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	whole(t, c)
	counted := func() bool { return anyMayFail(t, a) }
	await(t, "any one may fail", counted)

	n := 0
	lives := func(without string) {
		t.Helper()
		began := time.Now()
		put(t, c, n, n+1)
		t.Logf("%s: the first write took %v", without, time.Since(began).Round(time.Millisecond))
		put(t, c, n+1, n+5)
		n += 5
	}
	lives("all up")
	for _, victim := range []*process{a, b, arb} {
		victim.End(syscall.SIGKILL)
		lives("without " + victim.Peer)
		victim.Start()
		whole(t, c)
	}
	for _, victim := range []*process{a, b} { // one of them leads
		frozen(t, victim, func() { lives(victim.Peer + " frozen") })
		whole(t, c)
	}
	sameDigests(t, c, a, b, uint64(n))

	far.way.Store(int64(time.Second))
	await(t, "the arbitrator is reported as too far", func() bool {
		return strings.Contains(strings.Join(column(t, query(t, c, "SHOW ALARMS"), "code"), " "), "ARBITRATOR_FAR") && !counted()
	})
	far.way.Store(int64(100 * time.Millisecond))
	await(t, "any one may fail again", counted)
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
			takesLong(t)
			_, a, b, c := pairWithTable(t, "electionTimeout "+timeout)
			await(t, "any one may fail", func() bool { return anyMayFail(t, a) && anyMayFail(t, b) })
			for n := range 10 {
				put(t, c, n, n+1)
				if !anyMayFail(t, a) || !anyMayFail(t, b) || !only(t, c, "SHOW VGROUPS", "mode", "sync") {
					t.Error("all members are healthy, but the status disagrees")
				}
			}
			b.End(syscall.SIGKILL)
			put(t, c, 10, 20)
		})
	}
}
