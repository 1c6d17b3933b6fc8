package host

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A host without a replica tries the cached leader first, and does not wait for a frozen one.
func TestForwardWithoutAReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		groups := createDemo(t, a, 3).Groups
		g := groups[0]
		c := tc.addHost("c:6030", 3)
		c.start()
		if _, err := a.CreateDnode(t.Context(), c.addr, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the third host has joined", func() bool {
			g, _ := c.View().Group(id.Mnode)
			return len(g.DataMembers()) == 3
		})
		write(t, c, g, "warm")
		write(t, c, groups[1], "warm") // the leader of the third group is not cached
		var swallowed atomic.Int32
		a.Host.Handle("toy.write", func(ctx context.Context, _ id.UUID, _ id.Group, _ []byte) ([]byte, error) {
			swallowed.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		tc.mu.Lock()
		tc.cut[[2]string{addrA, addrB}], tc.cut[[2]string{addrA, addrW}] = true, true
		tc.mu.Unlock()
		done := make(chan error, 1)
		go func() {
			_, err := c.Forward(t.Context(), g, "toy.write", []byte("moved"))
			done <- err
		}()
		tc.waitFor("the other replica leads", func() bool { s, _ := b.groups.Status(g); return s.Leader == b.Self() })
		elected := time.Now()
		if err := <-done; err != nil || time.Since(elected) > 2*slowCallThreshold {
			t.Errorf("%v after the election the write ends with %v", time.Since(elected), err)
		}
		for _, next := range groups {
			tc.waitFor("the other replica leads", func() bool { s, _ := b.groups.Status(next); return s.Role == consensus.RoleMaster })
			// The helper write would replace the frozen handler.
			if _, err := c.Forward(t.Context(), next, "toy.write", []byte("next")); err != nil || swallowed.Load() != 1 {
				t.Fatalf("group %d: the former leader was asked %d times, want once (error %v)", next, swallowed.Load(), err)
			}
		}
	})
}
