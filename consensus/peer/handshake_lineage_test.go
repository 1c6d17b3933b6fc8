package peer

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// peerRecords holds a member's records of its peers, and the rejections that it has received.
type peerRecords struct {
	mu      sync.Mutex
	seen    map[id.UUID]LastSeen
	refused []string // the reasons why peers rejected this member
}

func (m *peerRecords) config(lineage Lineage) func(*Config) {
	m.seen = make(map[id.UUID]LastSeen)
	return func(c *Config) {
		c.Lineage = lineage
		c.Verify = func(_ id.Cluster, u id.UUID, o Lineage) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			seen, err := m.seen[u].Verify(o)
			m.seen[u] = seen
			return err
		}
		c.OnRejectedAsStale = func(by Remote, _ StaleCause, why string) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if text := fmt.Sprintf("%d: %s", by.UUID[0], why); !slices.Contains(m.refused, text) {
				m.refused = append(m.refused, text)
			}
		}
		c.OnSequence = func(from Remote, sequence uint64) {
			m.mu.Lock()
			defer m.mu.Unlock()
			s := m.seen[from.UUID]
			s.ObserveSequence(from.Start, sequence)
			m.seen[from.UUID] = s
		}
	}
}

func (m *peerRecords) of(u id.UUID) LastSeen {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seen[u]
}

func (m *peerRecords) rejections() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refused
}

// A stale directory is rejected and receives the reason, whichever side dials. The current
// directory is admitted again afterwards.
func TestStaleDirectoryIsRejected(t *testing.T) {
	for _, dials := range []string{"the copy", "the other"} {
		t.Run(dials+" dials", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testStaleRejected(t, dials == "the copy") })
		})
	}
}

func testStaleRejected(t *testing.T, staleDials bool) {
	n := newFakeNet()
	self := Identity{Cluster: testCluster, Secret: testSecret}
	var ofA peerRecords
	a := n.join(t, 1, self, ofA.config(Lineage{Start: Start{1, 11, 0}}))
	join := func(lineage Lineage) (*member, *peerRecords) {
		m := new(peerRecords)
		b := n.join(t, 2, self, m.config(lineage))
		if staleDials {
			a.SetPeers(nil)
			b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		} else {
			a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		}
		time.Sleep(2 * staleRedialDelay)
		return b, m
	}
	first := Lineage{Start: Start{1, 21, 10}}
	b, m := join(first)
	b.AnnounceSequence(20)
	synctest.Wait()
	if got, back := ofA.of(uuidOf(2)), m.of(uuidOf(1)); got != (LastSeen{first.Start, 20}) || back.Nonce != 11 {
		t.Errorf("host 1 remembers %+v, host 2 %+v", got, back)
	}
	b.stop()
	late := n.join(t, 3, self, nil)
	late.AnnounceSequence(7)
	a.SetPeers([]Peer{{UUID: uuidOf(3), Addrs: []string{late.addr}}})
	time.Sleep(time.Second)
	if got := ofA.of(uuidOf(3)).Highest; got != 7 {
		t.Errorf("host 3 announced 7 before it connected, but host 1 recorded %d", got)
	}
	late.stop()
	stale, m := join(first.Next(22, 19))
	if got := m.rejections(); len(got) != 1 || !strings.HasPrefix(got[0], "1: stale data directory: start 1 had written up to 20") {
		t.Errorf("the stale directory got rejections %q", got)
	}
	for _, x := range []*member{a, stale} {
		for _, l := range x.Links() {
			if l.State == LinkUp || staleDials != (x == stale) && !strings.Contains(l.Err, "stale") && l.Err != "" {
				t.Errorf("link of %d: %+v", x.uuid[0], l)
			}
		}
	}
	stale.stop()
	b, m = join(first.Next(23, 20))
	if got := ofA.of(uuidOf(2)); got.Boot != 2 || got.Nonce != 23 || len(m.rejections()) > 0 || !b.Send(uuidOf(1), Beats, beat(7)) {
		t.Errorf("the current directory: recorded as %+v, rejections %q", got, m.rejections())
	}
	b.stop()
	a.stop()
}

// If both directories are stale, each side learns it from the same handshake.
func TestBothSidesStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		var ofA, ofB peerRecords
		a := n.join(t, 1, self, ofA.config(Lineage{Start: Start{1, 11, 0}}))
		b := n.join(t, 2, self, ofB.config(Lineage{Start: Start{1, 21, 0}}))
		ofA.seen[uuidOf(2)] = LastSeen{Start{2, 22, 0}, 0}
		ofB.seen[uuidOf(1)] = LastSeen{Start{2, 12, 0}, 0}
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		time.Sleep(time.Second)
		for _, m := range []*peerRecords{&ofA, &ofB} {
			if got := m.rejections(); len(got) != 1 || !strings.Contains(got[0], "start 2 was already seen, but this is start 1") {
				t.Errorf("got rejections %q", got)
			}
		}
	})
}

// After MarkStale, the process loses its connections and is rejected when it reconnects.
func TestMarkStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		var ofA, ofB peerRecords
		a := n.join(t, 1, self, ofA.config(Lineage{Start: Start{1, 11, 0}}))
		b := n.join(t, 2, self, ofB.config(Lineage{Start: Start{1, 21, 0}}))
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
		b.MarkStale()
		time.Sleep(time.Minute)
		wantEvents(t, a, "2 down")
		if got := ofB.rejections(); len(got) != 1 || !strings.Contains(got[0], "already marked as stale") {
			t.Errorf("got rejections %q", got)
		}
	})
}

// A handshake that began before MarkStale offers the earlier lineage. Its connection must not last,
// because the peer would go on taking this process for a working member.
func TestMarkStaleDuringHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		var ofB peerRecords
		b := n.join(t, 2, self, ofB.config(Lineage{Start: Start{1, 21, 0}}))
		a := n.join(t, 1, self, func(c *Config) {
			c.Verify = func(_ id.Cluster, _ id.UUID, l Lineage) error {
				if !l.Stale {
					b.MarkStale()
				}
				_, err := LastSeen{}.Verify(l)
				return err
			}
		})
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		time.Sleep(time.Minute)
		if l := a.Links()[0]; l.State == LinkUp || !strings.Contains(l.Err, "already marked as stale") {
			t.Errorf("got the link %+v, want it rejected as stale", l)
		}
	})
}

// A rejection text that is too long is truncated, not treated as an error.
func TestLongVerdict(t *testing.T) {
	d, a := memberSessions(t)
	long := errors.New(strings.Repeat("x", 2*maxVerdictBytes))
	got, err := readVerdict(strings.NewReader(string(appendVerdict(nil, d.seal, long))), &a)
	if err != nil || got != strings.Repeat("x", maxVerdictBytes) {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
}

// The encoding of a lineage matches the golden file.
func TestLineageGolden(t *testing.T) {
	o := Lineage{Start{300, 0x0102030405060708, 70000}, true, []Start{{298, 1, 5}, {299, 2, 69999}}}
	golden.CheckFormat(t, "lineage.golden", []byte(hex.EncodeToString(AppendLineage(nil, &o))+"\n"))
}

// During an introduction the peer has not proved the cluster's secret, so its rejection must not
// trigger OnRejectedAsStale.
func TestRefusalWithoutProof(t *testing.T) {
	calls := 0
	n := NewNet(Config{Key: keyOf(1), OnRejectedAsStale: func(Remote, StaleCause, string) { calls++ }}, Identity{}, quiet())
	for _, introduced := range []bool{true, false} {
		n.notifyIfStale(fmt.Errorf("shake hands: %w", &staleError{remote: Remote{Introduced: introduced}, rejectedByPeer: true, peerVerdict: "old"}))
	}
	n.notifyIfStale(&staleError{ownVerdict: errors.New("old")})
	n.notifyIfStale(errSecret)
	if calls != 1 {
		t.Errorf("OnRejectedAsStale was called %d times, want once", calls)
	}
}
