package core

import (
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// newPair returns two hosts that replicate group 2, with a as the leader.
func newPair(t *testing.T) (cl *cluster, a, b *host) {
	t.Helper()
	cryptotest.SetGlobalRandom(t, 1)
	cl = newCluster(t)
	cl.form(2, []string{"a", "b"})
	cl.run(2 * time.Second)
	a, b = cl.host("a"), cl.host("b")
	if !a.m.groups[2].ready() {
		t.Fatal("a does not lead")
	}
	return cl, a, b
}

// write proposes count entries of size bytes, one at a time.
func (cl *cluster) write(a *host, count, size int) {
	for range count {
		a.inbox = append(a.inbox, Propose{Group: 2, Tickets: []uint64{0}, Data: [][]byte{make([]byte, size)}})
		cl.settle()
	}
}

// writeBatch proposes count entries of one byte together.
func (cl *cluster) writeBatch(a *host, count int) {
	a.inbox = append(a.inbox, Propose{Group: 2, Tickets: make([]uint64, count), Data: slices.Repeat([][]byte{{0}}, count)})
	cl.settle()
}

// A lagging replica is sent a limited number of bytes at a time. Data that is queued on the network
// or for its disk delays all other messages and syncs between the two hosts.
func TestInflightBytesAreBounded(t *testing.T) {
	cl, a, b := newPair(t)
	held := b.log.Bytes(2)
	cl.hung["b"] = true // it acknowledges nothing
	const size, count = 256 << 10, 128
	cl.write(a, count, size)
	if got := b.log.Bytes(2) - held; got < 2<<20 || got > 5<<20 {
		t.Errorf("%d of %d bytes were sent to a host that acknowledges none", got, count*size)
	}
	cl.hung["b"] = false
	cl.run(time.Second)
	if got := b.log.Bytes(2) - held; got != count*size {
		t.Errorf("%d of %d bytes arrived after the disk recovered", got, count*size)
	}
}

// Each entry is sent once, even if the Bulk connection is slower than the Beats connection.
func TestNothingIsSentTwice(t *testing.T) {
	cl, a, b := newPair(t)
	cl.slowBulk, cl.sent = true, 0
	const size, count = 256 << 10, 128
	cl.write(a, count, size)
	cl.run(30 * time.Second)
	if a, b := a.m.groups[2].commit(), b.m.groups[2].commit(); a != b {
		t.Errorf("a has committed up to %d, b to %d", a, b)
	}
	if cl.sent != count*size {
		t.Errorf("%d bytes were sent for %d", cl.sent, count*size)
	}
}

// The library repeats an unanswered probe after every heartbeat. On a slow link, those copies would
// take the bandwidth that the replica needs to catch up.
func TestLargeProbeIsNotRepeatedEveryTick(t *testing.T) {
	const size = 512 << 10
	for _, reconnects := range []bool{false, true} {
		cl, a, b := newPair(t)
		cl.offline["b"] = true
		cl.write(a, 2, size)
		cl.offline["b"], cl.sent = false, 0
		cl.wire = func(msgs []peer.Message) []peer.Message {
			return slices.DeleteFunc(slices.Clone(msgs), func(m peer.Message) bool { return len(m.Raft.GetEntries()) > 0 })
		}
		cl.run(2 * time.Second)
		if cl.sent == 0 || cl.sent > 2*size {
			t.Errorf("%d bytes were sent for %d", cl.sent, 2*size)
		}
		cl.wire = nil
		wait := 3 * time.Second
		if reconnects {
			a.inbox = append(a.inbox, Link{Peer: b.uuid, State: peer.LinkUp})
			wait = 500 * time.Millisecond
		}
		cl.run(wait)
		if got := b.log.Bytes(2); got < 2*size {
			t.Errorf("%s after the loss, b has %d bytes of %d", wait, got, 2*size)
		}
	}
}
