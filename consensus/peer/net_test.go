package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func wantEvents(t *testing.T, m *member, want ...string) {
	t.Helper()
	if got := m.takeEvents(); !slices.Equal(got, want) {
		t.Errorf("host %d got events %q, want %q", m.uuid[0], got, want)
	}
}

func beat(g id.Group) []Message {
	return []Message{{Kind: KindHung, Group: g, From: 1, To: 2, Term: 3}}
}

// Error text from an unauthenticated peer is untrusted, so it is sanitized and truncated.
func TestUnauthenticatedErrorIsSanitized(t *testing.T) {
	c := &conn{}
	answer := make(chan outcome, 1)
	c.calls.mu.pending = map[uint64]chan outcome{1: answer}
	c.deliverReply(1, &partialBody{fail: failHandler, body: bytes.Repeat([]byte("x\x1b"), 1<<16)})
	if got := (<-answer).err.Error(); len(got) > maxUnauthError || got[:4] != "x x " {
		t.Errorf("got %d bytes: %.20q", len(got), got)
	}
}

// Two hosts connect and exchange messages, and one detects that the other has stopped.
func TestTwoHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := linked(t, newFakeNet())
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
		wantEvents(t, b, "1 up")
		for class := range Bulk + 1 {
			if !a.Send(uuidOf(2), class, beat(7)) || !b.Send(uuidOf(1), class, beat(8)) {
				t.Errorf("send on class %d refused", class)
			}
			if got := b.received(); len(got) != 1 || got[0].Group != 7 {
				t.Errorf("class %d: host 2 received %+v", class, got)
			}
			if got := a.received(); len(got) != 1 || got[0].Group != 8 {
				t.Errorf("class %d: host 1 received %+v", class, got)
			}
		}
		if links := a.Links(); len(links) != 1 || links[0].State != LinkUp || links[0].Remote.Host != 2 || links[0].Classes != [3]bool{true, true, true} {
			t.Errorf("links of host 1: %+v", links)
		}
		time.Sleep(time.Minute) // keep-alives hold the link open
		wantEvents(t, a)
		b.stop()
		wantEvents(t, a, "2 refused")
	})
}

// The kernel closes the sockets of a dead process one at a time. For a moment, its endpoint still
// accepts connections and then closes them.
func TestDyingProcess(t *testing.T) {
	for _, dies := range []string{"1", "2"} { // the two hosts differ in which one dials first
		t.Run(dies, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeNet()
				stays, gone := linked(t, n)
				if dies == "1" {
					stays, gone = gone, stays
				}
				time.Sleep(time.Second)
				wantEvents(t, stays, dies+" up")
				n.mu.Lock()
				n.dying[gone.addr] = 3
				n.mu.Unlock()
				gone.stop()
				time.Sleep(100 * time.Millisecond)
				wantEvents(t, stays, dies+" down", dies+" refused")
			})
		})
	}
}

// A host that stops is reported as refused, and as up again soon after it restarts.
func TestRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
		b.stop()
		wantEvents(t, a, "2 refused")
		b = n.join(t, 2, Identity{Cluster: testCluster, Host: 2, Secret: testSecret}, nil)
		b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		time.Sleep(1500 * time.Millisecond)
		wantEvents(t, a, "2 up")
		wantEvents(t, b, "1 up")
	})
}

// A host loses power and restarts at another address. The connections to the previous process are
// closed as soon as the new one connects, without waiting for a timeout.
func TestRestartClosesOldConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
		broken := make(chan error, 1)
		go func() { broken <- callErr(a, 2, "wait") }()
		synctest.Wait()
		n.setCut(a.addr, true)
		n.setCut(b.addr, true)
		n.mu.Lock()
		n.listeners["another way"] = n.listeners[a.addr]
		n.mu.Unlock()
		next := n.join(t, 2, Identity{Cluster: testCluster, Host: 2, Secret: testSecret}, func(c *Config) { c.Addr = "elsewhere:6030" })
		next.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{"another way"}}})
		var err error
		select {
		case err = <-broken:
		case <-time.After(time.Second):
		}
		if !errors.Is(err, ErrBroken) {
			t.Errorf("call to the previous process: %v, want %v", err, ErrBroken)
		}
		wantEvents(t, a, "2 down", "2 up")
	})
}

// Both sides detect a network partition, and reconnect when it heals.
func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		a.takeEvents()
		b.takeEvents()
		n.setCut(a.addr, true)
		n.setCut(b.addr, true)
		time.Sleep(8 * time.Second)
		wantEvents(t, a, "2 down")
		wantEvents(t, b, "1 down")
		n.setCut(a.addr, false)
		n.setCut(b.addr, false)
		time.Sleep(3 * time.Second)
		wantEvents(t, a, "2 up")
		wantEvents(t, b, "1 up")
	})
}

// A host reports once that its dials fail: after its start, and again after it has lost a connection.
func TestUnreachableIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		a, b := n.join(t, 1, self, nil), n.join(t, 2, self, nil)
		wantAfter := func(cut bool, want int) {
			t.Helper()
			n.setCut(a.addr, cut)
			n.setCut(b.addr, cut)
			a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{"nowhere:1", b.addr}}})
			time.Sleep(20 * time.Second)
			a.mu.Lock()
			defer a.mu.Unlock()
			if a.unreachable != want {
				t.Errorf("cut %t: %d reports, want %d", cut, a.unreachable, want)
			}
		}
		wantAfter(true, 1)
		wantAfter(false, 1)
		wantAfter(true, 2)
	})
}

// One working direction is enough: if the smaller UUID cannot dial, the larger one does.
func TestOneWayToDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		a, b := n.join(t, 1, self, nil), n.join(t, 2, self, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{"nowhere:1"}}})
		b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{"nowhere:1", a.addr}}})
		time.Sleep(5 * time.Second)
		wantEvents(t, a, "2 up")
		wantEvents(t, b, "1 up")
	})
}

// The process at an address must be the expected directory and must prove the cluster's secret.
func TestWrongPeersAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a := n.join(t, 1, Identity{Cluster: testCluster, Secret: testSecret}, nil)
		other := n.join(t, 2, Identity{Cluster: testCluster + 1, Secret: testSecret}, nil)
		thief := n.join(t, 3, Identity{Cluster: testCluster, Secret: Secret{9}}, nil)
		unauthenticated := n.join(t, 4, Identity{}, nil)
		wiped := n.join(t, 5, Identity{Cluster: testCluster, Secret: testSecret}, nil)
		a.SetPeers([]Peer{
			{UUID: uuidOf(2), Addrs: []string{other.addr}}, {UUID: uuidOf(3), Addrs: []string{thief.addr}},
			{UUID: uuidOf(4), Addrs: []string{unauthenticated.addr}}, {UUID: uuidOf(6), Addrs: []string{wiped.addr}},
		})
		time.Sleep(5 * time.Second)
		wantEvents(t, a)
		want := map[id.UUID]string{
			uuidOf(2): "belongs to another cluster", uuidOf(3): "does not have the cluster's secret",
			uuidOf(4): "belongs to no cluster yet", uuidOf(6): "another data directory answers",
		}
		for _, l := range a.Links() {
			if !bytes.Contains([]byte(l.Err), []byte(want[l.Remote.UUID])) {
				t.Errorf("link to %v: %q, want %q", l.Remote.UUID.Short(), l.Err, want[l.Remote.UUID])
			}
			if l.Remote.UUID == uuidOf(6) && l.Answered != uuidOf(5) {
				t.Errorf("the address of 6 was answered by %v, want 5", l.Answered.Short())
			}
		}
		// The unauthenticated host joins the cluster.
		unauthenticated.SetIdentity(Identity{Cluster: testCluster, Host: 4, Secret: testSecret})
		time.Sleep(2 * time.Second)
		wantEvents(t, a, "4 up")
		for _, m := range []*member{a, other, thief, unauthenticated, wiped} {
			m.stop()
		}
	})
}

// A host that joins a cluster dials the peers that were set before it had an identity.
func TestPeersBeforeIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a := n.join(t, 1, Identity{}, nil)
		b := n.join(t, 2, Identity{Cluster: testCluster, Secret: testSecret}, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		time.Sleep(time.Second)
		wantEvents(t, a)
		a.SetIdentity(Identity{Cluster: testCluster, Host: 1, Secret: testSecret})
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
	})
}

// keyring is an in-memory Keyring.
type keyring map[id.Cluster]VotesKeys

func (k keyring) VotesKeys(c id.Cluster) (VotesKeys, bool) {
	keys, ok := k[c]
	return keys, ok
}

func (keyring) Admission() (Secret, bool) { return Secret{}, true }

func TestVersionReachesArbitrator(t *testing.T) {
	for sent, want := range map[string]string{
		"": "", "0.7.0": "0.7.0", "a\nb\x1bc": "a b c",
		strings.Repeat("v", 1000): strings.Repeat("v", maxVersionBytes-3) + "...",
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeNet()
			w := n.join(t, 9, Identity{}, func(c *Config) { c.Keys = keyring{} })
			defer w.stop()
			a := n.join(t, 1, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, func(c *Config) { c.Version = sent })
			defer a.stop()
			a.SetPeers([]Peer{{UUID: uuidOf(9), Addrs: []string{w.addr}, Arbitrator: true}})
			time.Sleep(2 * time.Second)
			if links := w.Links(); len(links) != 1 || links[0].Version != want {
				t.Errorf("got the links %+v, want one with the version %q", links, want)
			}
			if got := w.received(); len(got) > 0 {
				t.Errorf("OnFrame received %+v", got)
			}
		})
	}
}

func TestClusterName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var name, nameWithSequence atomic.Value
		n := newFakeNet()
		w := n.join(t, 9, Identity{}, func(c *Config) {
			c.Keys = keyring{}
			c.OnSequence = func(from Remote, _ uint64) { nameWithSequence.Store(from.ClusterName) }
			c.OnFrame = func(from Remote, _ Class, msgs []Message) {
				name.Store(from.ClusterName)
				if len(msgs) > 0 {
					t.Errorf("OnFrame received %+v", msgs)
				}
			}
		})
		defer w.stop()
		a := n.join(t, 1, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, nil)
		defer a.stop()
		for i, c := range []struct{ sent, want string }{
			{"Plant North", "Plant North"}, {"a\nb\x1bc", "a b c"}, {"", ""},
			{strings.Repeat("n", 1000), strings.Repeat("n", id.MaxClusterNameBytes-3) + "..."},
		} {
			a.SetPeers([]Peer{{UUID: uuidOf(9), Addrs: []string{w.addr}, Arbitrator: true, ClusterName: c.sent}})
			time.Sleep(2 * time.Second)
			if got := name.Load(); got != c.want {
				t.Errorf("the arbitrator has the name %q, want %q", got, c.want)
			}
			a.AnnounceSequence(uint64(i + 1))
			time.Sleep(time.Minute)
			if got := nameWithSequence.Load(); got != c.want {
				t.Errorf("a sequence number came with the name %q, want %q", got, c.want)
			}
		}
	})
}

// An outage of the arbitrator does not show that its alerts work again.
func TestAlerting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		enrolled := Identity{Cluster: testCluster, Host: 1, Secret: testSecret}
		w := n.join(t, 9, Identity{}, func(c *Config) { c.Keys = keyring{testCluster: enrolled.VotesKeys()} })
		w.SetAlerting(AlertingNoTarget)
		a := n.join(t, 1, Identity{Cluster: testCluster, Host: 1, Secret: testSecret}, func(c *Config) {
			c.OnFrame = func(_ Remote, _ Class, msgs []Message) {
				if len(msgs) > 0 {
					t.Errorf("OnFrame received %+v", msgs)
				}
			}
		})
		defer a.stop()
		expect := func(want Alerting) {
			t.Helper()
			time.Sleep(2 * time.Second)
			if got := a.Links()[0].Alerting; got != want {
				t.Errorf("got %d, want %d", got, want)
			}
		}
		a.SetPeers([]Peer{{UUID: uuidOf(9), Addrs: []string{w.addr}, Arbitrator: true}})
		expect(AlertingNoTarget)
		w.SetAlerting(AlertingWorks)
		w.SetAlerting(AlertingFails)
		expect(AlertingFails)
		before := w.Links()[0].Sent
		w.SetAlerting(AlertingFails)
		synctest.Wait()
		if w.Links()[0].Sent != before {
			t.Error("an unchanged state was sent again")
		}
		if _, err := a.CallArbitrator(t.Context(), uuidOf(9), CallAlertTest, nil); !errors.Is(err, ErrNoMethod) {
			t.Errorf("a call of an arbitrator without the method: %v", err)
		}
		w.stop()
		expect(AlertingFails)
		if _, err := a.CallArbitrator(t.Context(), uuidOf(9), CallAlertTest, nil); !errors.Is(err, ErrUnreachable) {
			t.Errorf("a call of a stopped arbitrator: %v", err)
		}
	})
}

// An arbitrator trusts the keys that a cluster's first host presents, and afterwards rejects hosts
// with other keys. It never receives the secret.
func TestIntroduction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ring := keyring{}
		var from []Remote
		w := n.join(t, 9, Identity{}, func(c *Config) {
			c.Keys = ring
			c.OnFrame = func(r Remote, _ Class, _ []Message) { from = append(from, r) }
		})
		ping := []Message{{Kind: KindPing}}
		self := Identity{Cluster: testCluster, Host: 1, Secret: testSecret}
		a := n.join(t, 1, self, nil)
		p := Peer{UUID: uuidOf(9), Addrs: []string{w.addr}, Arbitrator: true}
		a.SetPeers([]Peer{p})
		time.Sleep(2 * time.Second)
		wantEvents(t, a, "9 up")
		a.Send(uuidOf(9), Beats, ping)
		synctest.Wait()
		if len(from) != 1 || !from[0].Introduced || from[0].VotesKeys != self.VotesKeys() || from[0].Cluster != testCluster || from[0].Addr != a.addr {
			t.Fatalf("the arbitrator heard from %+v", from)
		}
		ring[testCluster] = from[0].VotesKeys
		a.stop()
		time.Sleep(time.Second)
		b := n.join(t, 2, Identity{Cluster: testCluster, Host: 2, Secret: testSecret}, nil)
		thief := n.join(t, 3, Identity{Cluster: testCluster, Host: 1, Secret: Secret{9}}, nil)
		b.SetPeers([]Peer{p})
		thief.SetPeers([]Peer{p})
		time.Sleep(2 * time.Second)
		wantEvents(t, b, "9 up")
		wantEvents(t, thief)
		if l := thief.Links(); !strings.Contains(l[0].Err, verdictOtherSecret.String()) {
			t.Errorf("the host with the wrong secret got error %q", l[0].Err)
		}
		b.Send(uuidOf(9), Beats, ping)
		synctest.Wait()
		if len(from) != 2 || from[1].Introduced || from[1].UUID != uuidOf(2) {
			t.Errorf("the arbitrator heard from %+v", from)
		}
		if !w.SendTo(testCluster, uuidOf(2), Beats, []Message{{Kind: KindPong}}) || w.SendTo(testCluster, uuidOf(3), Beats, ping) {
			t.Error("the arbitrator answers the wrong hosts")
		}
		if got := b.received(); len(got) != 1 || got[0].Kind != KindPong {
			t.Errorf("host 2 received %+v", got)
		}
		for _, m := range []*member{w, b, thief} {
			m.stop()
		}
	})
}

func TestCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		defer a.stop()
		defer b.stop()
		alone := n.join(t, 3, Identity{Cluster: testCluster, Host: 3, Secret: testSecret}, nil)
		defer alone.stop()
		if err := callErr(alone, 2, "echo"); !errors.Is(err, ErrUnreachable) {
			t.Errorf("before there is a connection: %v", err)
		}
		time.Sleep(time.Second)
		for _, size := range []int{0, 1, chunkBytes, chunkBytes + 1, 3 << 20} {
			req := bytes.Repeat([]byte("x"), size)
			got, err := a.Call(t.Context(), uuidOf(2), "echo", req)
			if err != nil || !bytes.Equal(got, req) {
				t.Errorf("echo of %d bytes: %d bytes, %v", size, len(got), err)
			}
		}
		var refusal *CallError
		if err := callErr(b, 1, "refuse"); !errors.As(err, &refusal) || refusal.Code != 0x0334 || refusal.Text != "more dnodes are needed" {
			t.Errorf("refuse: %v", err)
		}
		if err := callErr(a, 2, "nonsense"); !errors.Is(err, ErrNoMethod) {
			t.Errorf("nonsense: %v", err)
		}
		if _, err := a.Call(t.Context(), uuidOf(2), "echo", make([]byte, MaxBody+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("too large: %v", err)
		}
		a.takeEvents()
		b.takeEvents()
		// Cancelling the call cancels the handler's context.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Call(ctx, uuidOf(2), "wait", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("wait: %v", err)
		}
		wantEvents(t, b, "handler: context canceled")
	})
}

func TestCancelFollowsItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := linked(t, newFakeNet())
		time.Sleep(time.Second)
		for _, size := range []int{0, 8 << 20} {
			b.takeEvents()
			ctx, cancel := context.WithCancel(t.Context())
			if _, err := a.Call(cancelledOnWait{ctx, cancel}, uuidOf(2), "wait", make([]byte, size)); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			wantEvents(t, b, "handler: context canceled")
		}
	})
}

// cancelledOnWait is a context that ends as soon as a goroutine waits for it.
type cancelledOnWait struct {
	context.Context
	cancel func()
}

func (c cancelledOnWait) Done() <-chan struct{} {
	c.cancel()
	return c.Context.Done()
}

// A connection that breaks fails the calls on it, on both sides.
func TestBrokenCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := linked(t, newFakeNet())
		time.Sleep(time.Second)
		b.takeEvents()
		broken := make(chan error)
		go func() { broken <- callErr(a, 2, "wait") }()
		synctest.Wait()
		a.SetPeers(nil)
		if err := <-broken; !errors.Is(err, ErrBroken) {
			t.Errorf("call on a broken connection: %v", err)
		}
		if got := b.takeEvents(); !slices.Contains(got, "handler: "+ErrBroken.Error()) {
			t.Errorf("host 2 got events %q", got)
		}
	})
}

// Calls beyond the concurrency limit are refused rather than queued.
func TestBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := linked(t, newFakeNet())
		time.Sleep(time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		for range maxRunning {
			go func() { _, _ = a.Call(ctx, uuidOf(2), "wait", nil) }()
		}
		synctest.Wait()
		if err := callErr(a, 2, "echo"); !errors.Is(err, ErrBusy) {
			t.Errorf("call %d: %v", maxRunning+1, err)
		}
		cancel()
		synctest.Wait()
		if _, err := a.Call(t.Context(), uuidOf(2), "echo", nil); err != nil {
			t.Errorf("after they ended: %v", err)
		}
	})
}

// An unauthenticated peer may call only the methods registered with HandleAll.
func TestUnauthenticatedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a := n.join(t, 1, Identity{Cluster: testCluster, Secret: testSecret}, nil)
		g := n.join(t, 2, Identity{}, nil)
		got, err := g.CallAddr(t.Context(), a.addr, Secret{}, "hello", []byte("world"))
		if err != nil || string(got) != "2 true world" {
			t.Errorf("hello: %q, %v", got, err)
		}
		// A member can also call a process that has no cluster.
		if got, err := a.CallAddr(t.Context(), g.addr, Secret{}, "hello", nil); err != nil || string(got) != "1 true " {
			t.Errorf("hello to a host without a cluster: %q, %v", got, err)
		}
		if _, err := g.CallAddr(t.Context(), a.addr, Secret{}, "echo", nil); !errors.Is(err, ErrNoMethod) {
			t.Errorf("echo: %v", err)
		}
		if _, err := g.CallAddr(t.Context(), "nowhere:1", Secret{}, "hello", nil); !errors.Is(err, ErrUnreachable) {
			t.Errorf("nowhere: %v", err)
		}
		if _, err := a.CallAddr(t.Context(), a.addr, Secret{}, "hello", nil); !errors.Is(err, ErrSelf) {
			t.Errorf("its own address: %v, want ErrSelf", err)
		}
		if _, err := g.CallAddr(t.Context(), a.addr, Secret{}, "hello", make([]byte, maxUnauthBody+1)); err == nil {
			t.Error("an oversized unauthenticated request was accepted")
		}
	})
}

// A connection's queue is bounded. When it is full, new messages are dropped.
func TestFullQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		hold := make(chan struct{})
		a, b := n.join(t, 1, Identity{Cluster: testCluster, Secret: testSecret}, nil),
			n.join(t, 2, Identity{Cluster: testCluster, Secret: testSecret}, func(c *Config) {
				c.OnFrame = func(Remote, Class, []Message) { <-hold }
			})
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		time.Sleep(time.Second)
		batch := make([]Message, 1000)
		for i := range batch {
			batch[i] = beat(7)[0]
		}
		sent := 0
		for a.Send(uuidOf(2), Beats, batch) {
			sent++
			synctest.Wait()
			if sent > 1000 {
				t.Fatal("the queue is unbounded")
			}
		}
		if got := sent * estimateSize(batch); got < maxBeatsQueueBytes/2 || got > 2*maxBeatsQueueBytes {
			t.Errorf("%d bytes were queued, the bound is %d", got, maxBeatsQueueBytes)
		}
		close(hold)
	})
}

// Beats messages are delivered while the receiver is blocked on Bulk.
func TestBeatsBeforeBulk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		hold := make(chan struct{})
		heard := 0
		a, b := n.join(t, 1, Identity{Cluster: testCluster, Secret: testSecret}, nil),
			n.join(t, 2, Identity{Cluster: testCluster, Secret: testSecret}, func(c *Config) {
				c.OnFrame = func(_ Remote, class Class, _ []Message) {
					if class == Bulk {
						<-hold
						return
					}
					heard++
				}
			})
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{b.addr}}})
		time.Sleep(time.Second)
		for range 5 {
			a.Send(uuidOf(2), Bulk, beat(1))
		}
		a.Send(uuidOf(2), Beats, beat(2))
		synctest.Wait()
		if heard != 1 {
			t.Errorf("%d beats came through", heard)
		}
		close(hold)
	})
}

func TestStatesHaveNames(t *testing.T) {
	if got := fmt.Sprint(LinkDown, LinkUp, LinkRefused, testSecret); got != "down up refused (secret)" {
		t.Error(got)
	}
}

// A hint makes the dialler retry at once, regardless of its backoff. A hint for a directory that is
// not a peer has no effect.
func TestHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		for range 5 { // repeat, because one time in a hundred a retry is due anyway
			b.stop()
			time.Sleep(time.Minute)
			a.takeEvents()
			b = n.join(t, 2, Identity{Cluster: testCluster, Host: 2, Secret: testSecret}, nil)
			a.Hint(uuidOf(2))
			a.Hint(uuidOf(9))
			time.Sleep(10 * time.Millisecond)
			wantEvents(t, a, "2 up")
		}
	})
}

// If each of a peer's addresses fails for a different reason, each failure is logged once rather
// than on every attempt.
func TestDialErrorsAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		a, other := n.join(t, 1, self, nil), n.join(t, 3, self, nil)
		a.SetPeers([]Peer{{UUID: uuidOf(2), Addrs: []string{"nowhere:1", other.addr, a.addr}}})
		time.Sleep(30 * maxRedialDelay)
		other.stop()
		a.stop()
		if len(a.lines) != 3 {
			t.Errorf("%d lines about three addresses:\n%s", len(a.lines), a.lines)
		}
	})
}
