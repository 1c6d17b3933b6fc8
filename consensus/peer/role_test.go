package peer

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

const liarAddr = "liar:6042"

// serveAsLiar answers at liarAddr as an arbitrator that has been taken over. It has no secret, states that it is
// dnode 7, and passes each connection to attack once the handshake is complete.
func (n *fakeNet) serveAsLiar(t *testing.T, attack func(*conn)) {
	liar := NewNet(Config{Key: keyOf(9), Keys: keyring{testCluster: host1.VotesKeys()}}, Identity{}, quiet())
	liar.HandleAll("slow", func(ctx context.Context, _ Remote, _ []byte) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	liar.HandleAll(CallLookup, func(_ context.Context, _ Remote, req []byte) ([]byte, error) {
		return make([]byte, 1<<len(req)), nil
	})

	serve := func(nc net.Conn) {
		decide := func(h *hello) decision { return liar.decide(h, Identity{}) }
		s, err := acceptHandshake(nc, helloOf(9, hello{host: 7, addr: "victim:22"}), liar.key, decide, acceptAll(1))
		if err != nil {
			return // a host has only probed whether the port is open
		}
		s.remote.Role = Member // the liar applies no limits
		c := newConn(liar, nc, s, "")
		go attack(c)
		_ = c.serve()
	}

	l := n.listen(liarAddr)
	t.Cleanup(func() { l.Close() })
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			go serve(nc)
		}
	}()
}

// joinLiar starts a host, and connects it to the liar.
func (n *fakeNet) joinLiar(t *testing.T) *member {
	a := n.join(t, 1, host1, nil)
	a.SetPeers([]Peer{{UUID: uuidOf(9), Addrs: []string{liarAddr}, Arbitrator: true}})
	synctest.Wait()
	return a
}

func TestArbitratorCannotChooseItsRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		n.serveAsLiar(t, func(*conn) {})

		got := n.joinLiar(t).Links()[0].Remote
		expect.Equal(t, [3]any{got.Role, int(got.Host), got.Addr}, [3]any{Arbitrator, 0, ""})
	})
}

// A peer that this host has called is no member, however it was dialled. It reaches no method, not even an open one.
func TestCalledPeerCannotCallBack(t *testing.T) {
	for name, call := range map[string]func(context.Context, *member) ([]byte, error){
		"as an arbitrator": func(ctx context.Context, a *member) ([]byte, error) {
			return a.CallArbitrator(ctx, uuidOf(9), "slow", nil)
		},
		"by its address": func(ctx context.Context, a *member) ([]byte, error) {
			return a.CallAddr(ctx, liarAddr, Secret{}, "slow", nil)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, results := newFakeNet(), make(chan error, 2)
			n.serveAsLiar(t, func(c *conn) {
				if c.class != classCalls {
					return
				}
				for _, method := range []string{"echo", "hello"} {
					_, err := c.do(t.Context(), method, nil)
					results <- err
				}
			})

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, _ = call(ctx, n.joinLiar(t)) // it is never answered
			for range cap(results) {
				if err := <-results; !errors.Is(err, ErrNoMethod) {
					t.Errorf("dialled %s: its call got %v, want %v", name, err, ErrNoMethod)
				}
			}
		})
	}
}

func TestResponsesOfAnArbitratorAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		n.serveAsLiar(t, func(*conn) {})
		a := n.joinLiar(t)

		// The response has two to the power of the request's length in bytes.
		for length, fits := range map[int]bool{18: true, 19: false} {
			_, err := a.CallArbitrator(t.Context(), uuidOf(9), CallLookup, make([]byte, length))
			expect.Equal(t, err == nil, fits, length, err)
		}
		for length, fits := range map[int]bool{14: true, 15: false} {
			_, by, err := a.Lookup(t.Context(), liarAddr, Secret{}, make([]byte, length))
			expect.Equal(t, [2]bool{err == nil, by == uuidOf(9)}, [2]bool{fits, fits}, length, err)
		}
	})
}

func TestFloodOfAnArbitratorIsDelayed(t *testing.T) {
	const perSecond = int(time.Second / arbitratorMessageCost)
	ack := Message{Kind: KindHostHeartbeatAck, Heartbeats: make([]Heartbeat, MaxHeartbeats)}
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		n.serveAsLiar(t, func(c *conn) {
			for c.push([]Message{ack, ack, ack}) {
				select {
				case <-time.After(time.Millisecond):
				case <-c.closing:
				}
			}
		})
		a := n.joinLiar(t)

		time.Sleep(time.Second)
		const burst = perSecond
		if got := countUnits(a.received()); got < perSecond || got > burst+perSecond+maxBeats {
			t.Errorf("%d responses have arrived in a second, want %d and the burst", got, perSecond)
		}
	})
}

func TestFlappingArbitratorCannotFillTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		n.serveAsLiar(t, func(c *conn) {
			select {
			case <-time.After(time.Millisecond):
			case <-c.closing:
			}
			c.fail(errClosed)
		})
		a := n.joinLiar(t)

		time.Sleep(3 * time.Minute)
		flaps := len(a.takeEvents()) / 2
		a.mu.Lock()
		defer a.mu.Unlock()
		if logged := strings.Count(strings.Join(a.lines, ""), "link lost"); flaps < 170 || logged > 120 {
			t.Errorf("%d of %d lost connections were logged", logged, flaps)
		}
	})
}
