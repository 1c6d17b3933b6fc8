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

// satellite stands between the hosts and a process that is far away: whatever is said
// over it takes its time, each way.
type satellite struct {
	behind string
	way    atomic.Int64 // in ns, one way
}

// newSatellite listens at an address for a process behind it.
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
	time.Sleep(2 * time.Duration(s.way.Load())) // TCP's own handshake
	inner, err := net.Dial("tcp", s.behind)
	if err != nil {
		outer.Close()
		return
	}
	go s.carry(outer, inner)
	s.carry(inner, outer)
}

// carry passes bytes one way, and the end of the connection.
func (s *satellite) carry(from, to net.Conn) {
	type piece struct {
		due   time.Time
		bytes []byte
	}
	under := make(chan piece, 1024) // way; closed at the end of the connection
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

// TestFarArbitrator: the arbitrator is a second away, there and back. The cluster begins
// with it, and each of the three may die; one that is farther is not counted on.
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
	lives("all there")
	for _, victim := range []*process{a, b, arb} {
		victim.End(syscall.SIGKILL)
		lives("without " + victim.Peer)
		victim.Start()
		whole(t, c)
	}
	for _, victim := range []*process{a, b} { // one of them leads
		frozen(t, victim, func() { lives(victim.Peer + " stands still") })
		whole(t, c)
	}
	sameDigests(t, c, a, b, uint64(n))

	far.way.Store(int64(time.Second))
	await(t, "it is too far", func() bool {
		return strings.Contains(strings.Join(column(t, query(t, c, "SHOW ALARMS"), "code"), " "), "ARBITRATOR_FAR") && !counted()
	})
	far.way.Store(int64(100 * time.Millisecond))
	await(t, "it is near again", counted)
}

// anyMayFail reports whether the status says that service can do without any one of the
// three.
func anyMayFail(t *testing.T, h *process) bool {
	t.Helper()
	_, out := statusOf(t, h)
	return strings.Contains(out, "any one of dnode 1, dnode 2, arbitrator")
}

// TestElectionTimeouts: however long operators let an election take, whoever is well is
// not shown as anything else, and when the other host dies service goes on at once.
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
					t.Error("all are well, and it does not say so")
				}
			}
			b.End(syscall.SIGKILL)
			put(t, c, 10, 20)
		})
	}
}
