package peer

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// delayedConn is a connection with added latency.
type delayedConn struct {
	net.Conn
	delay time.Duration // in each direction
}

func (f delayedConn) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	time.Sleep(f.delay)
	return n, err
}

func (f delayedConn) Write(b []byte) (int, error) {
	time.Sleep(f.delay)
	return f.Conn.Write(b)
}

// A flood of 1,000 silent connections per second blocks neither a member with a round-trip time of
// 40 ms nor an unauthenticated caller.
func TestSilentConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		self := Identity{Cluster: testCluster, Secret: testSecret}
		a := n.join(t, 1, self, nil)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			for ctx.Err() == nil {
				if nc, err := n.dial(ctx, a.addr); err == nil {
					defer nc.Close()
				}
				time.Sleep(time.Millisecond)
			}
		}()
		time.Sleep(time.Second)
		b := n.join(t, 2, self, func(c *Config) {
			near := c.Dial
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				nc, err := near(ctx, addr)
				if err != nil {
					return nil, err
				}
				return delayedConn{nc, 20 * time.Millisecond}, nil
			}
		})
		b.SetPeers([]Peer{{UUID: uuidOf(1), Addrs: []string{a.addr}}})
		time.Sleep(time.Second)
		wantEvents(t, a, "2 up")
		for range 2 * maxUnauthConns {
			defer n.dialRaw(t, a.addr).Close()
		}
		if _, err := b.CallAddr(t.Context(), a.addr, Secret{}, "hello", []byte("x")); err != nil {
			t.Errorf("unauthenticated call during the flood: %v", err)
		}
	})
}
