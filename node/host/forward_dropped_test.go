package host

import (
	"context"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// A statement that a host forwards while it is being dropped fails with a code that sends clients
// to another host. If an earlier attempt may have run, the error reports an unknown outcome instead.
func TestForwardOfDroppedHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 9)
		c.start()
		if _, err := a.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the host has joined", func() bool { return c.Dnode() == 3 })
		tried, ended := make(chan struct{}, 1), make(chan error, 1)
		for _, h := range []*testHost{a, b, c} {
			h.Host.Handle("doubt", func(context.Context, id.UUID, id.Group, []byte) ([]byte, error) {
				select {
				case tried <- struct{}{}:
				default:
				}
				return nil, consensus.ErrUnknownOutcome
			})
		}
		go func() {
			_, err := c.Forward(t.Context(), id.Mnode, "doubt", nil)
			ended <- err
		}()
		<-tried
		if err := a.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the statement is rejected", func() bool { return len(ended) > 0 })
		if err := <-ended; !outcome.MayHaveTakenEffect(err) {
			t.Errorf("after an attempt that may have run: got %v, want an unknown outcome", err)
		}
		_, err := c.Forward(t.Context(), id.Mnode, methodView, make([]byte, 8))
		if err == nil || outcome.Coded(err).Code != errcode.NoDnode {
			t.Errorf("on the first attempt: got %#v, want code %#x", err, errcode.NoDnode)
		}
	})
}

// A client's statement may be rejected before any status report is. The host may stop right after that,
// and must still refuse marked reads when it starts alone.
func TestRejectedStatementRetiresHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 9)
		c.start()
		if _, err := a.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the host serves", func() bool { return c.Readiness().State == Serving })
		for _, h := range []*testHost{a, b} {
			h.Host.Handle(methodReport, func(context.Context, id.UUID, id.Group, []byte) ([]byte, error) {
				return nil, outcome.ErrNotRun
			})
		}

		if err := a.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("a statement is rejected", func() bool {
			_, err := c.Forward(t.Context(), id.Mnode, methodView, make([]byte, 8))
			return err != nil && outcome.Coded(err).Code == errcode.NoDnode
		})
		if !c.record.Retired() {
			t.Error("the host reported its removal to a client, but did not save it")
		}
	})
}
