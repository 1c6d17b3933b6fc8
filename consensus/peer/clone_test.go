package peer

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A clone of a running data directory is rejected with the address of the original, which is not
// affected. If the original has exited or is unreachable, the clone is admitted like a restart.
func TestCloneIsRejected(t *testing.T) {
	for _, first := range []string{"lives", "has ended", "is cut off"} {
		t.Run(first, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testCloneRejected(t, first) })
		})
	}
}

func testCloneRejected(t *testing.T, first string) {
	const otherAddr = "another way to host 1"
	n := newFakeNet()
	self := Identity{Cluster: testCluster, Secret: testSecret}
	var ofA, ofB, ofClone peerRecords
	a := n.join(t, 1, self, ofA.config(Lineage{Start: Start{1, 11, 0}}))
	lineage := Lineage{Start: Start{1, 21, 10}}
	b := n.join(t, 2, self, ofB.config(lineage))
	b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
	time.Sleep(time.Second)
	wantEvents(t, a, "2 up")
	switch first {
	case "has ended":
		b.stop()
		a.takeEvents()
	case "is cut off":
		n.mu.Lock()
		n.listeners[otherAddr] = n.listeners[a.addr]
		n.mu.Unlock()
		n.setCut(a.addr, true) // also cuts b's existing connections
	}
	next := ofClone.config(lineage.Next(22, 10))
	clone := n.join(t, 2, self, func(c *Config) {
		next(c)
		c.Addr = "elsewhere:6030"
	})
	clone.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr, otherAddr}}})
	time.Sleep(3 * time.Second)
	if first != "lives" {
		if got := ofA.of(uuidOf(2)).Nonce; got != 22 || len(ofClone.rejections()) > 0 {
			t.Errorf("the next start is recorded as %d, with rejections %q", got, ofClone.rejections())
		}
		return
	}
	if got := ofClone.rejections(); len(got) != 1 || !strings.HasPrefix(got[0], "1: "+ClonedPrefix+b.addr) {
		t.Errorf("the clone got rejections %q", got)
	}
	wantEvents(t, a)
	if got := ofA.of(uuidOf(2)); got.Nonce != 21 || len(ofB.rejections()) > 0 || !b.Send(uuidOf(1), Beats, beat(7)) {
		t.Errorf("the original is recorded as %+v, with rejections %q", got, ofB.rejections())
	}
	if !slices.ContainsFunc(a.lines, func(l string) bool { return strings.Contains(l, "stop tnode on the machine with the copy") }) {
		t.Errorf("host 1 did not log the clone: %q", a.lines)
	}
}
