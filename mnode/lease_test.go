package mnode

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// quorumExecutor answers every Read with err.
type quorumExecutor struct {
	Executor
	err error
}

func (q quorumExecutor) Read(context.Context, id.Group) error { return q.err }

func newLeaseMaster(t *testing.T, dir string) *Master {
	m, executor := newPlacementMaster(t, dir)
	m.executor = quorumExecutor{executor, nil}
	return m
}

// leaseToken sends one request, and returns zero if it is not granted.
func leaseToken(m *Master, name string, session uint64, release bool) uint64 {
	reply, _ := m.Lease(context.Background(), lease.Request{Name: name, Holder: lease.Holder{Session: session, Duration: lease.MinDuration}, Release: release})
	return reply.Token
}

func TestLeaseLifeCycle(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := newLeaseMaster(t, dir)
		defer loop.Go(t.Context(), func(ctx context.Context) { m.expireLeases(ctx, 2) })()
		first, view := leaseToken(m, "x", 1, false), m.mnode.View()
		for range 5 {
			time.Sleep(lease.MinDuration - time.Millisecond)
			if leaseToken(m, "x", 2, false) != 0 || leaseToken(m, "x", 1, false) != first || m.mnode.View() != view {
				t.Fatal("a renewal must keep the holder and the View")
			}
		}
		leaseToken(m, "x", 1, true)
		if next := leaseToken(m, "x", 2, false); next <= first {
			t.Errorf("token after a release: %d, want more than %d", next, first)
		}
		time.Sleep(3 * lease.MinDuration)
		if leases := m.mnode.View().Leases; len(leases) != 0 {
			t.Errorf("expired leases remain: %v", leases)
		}
	})
}

func TestLeaseRenewalNeedsMajority(t *testing.T) {
	m := newLeaseMaster(t, t.TempDir())
	leaseToken(m, "x", 1, false)
	m.executor = quorumExecutor{m.executor, consensus.ErrLost}
	if leaseToken(m, "x", 1, false) != 0 {
		t.Error("a deposed leader renewed a lease")
	}
}

func TestLeaseTokensRiseAfterRecovery(t *testing.T) {
	lost, survivor := newLeaseMaster(t, t.TempDir()), newLeaseMaster(t, t.TempDir())
	applyAll(t, survivor.mnode, survivor.mnode.Applied()+1, command.Recover{MetadataHost: 1, History: meta.History{Number: 1}})
	if before, after := leaseToken(lost, "x", 1, false), leaseToken(survivor, "x", 2, false); after <= before {
		t.Errorf("token %d follows %d", after, before)
	}
}

func TestLeaseLimits(t *testing.T) {
	m := newLeaseMaster(t, t.TempDir())
	for n, prefix := range []string{"db.x", "x"} {
		for i := range 200 {
			leaseToken(m, fmt.Sprint(prefix, i), 1, false)
		}
		if got, want := len(m.mnode.View().Leases), 128*(n+1); got != want {
			t.Errorf("%s: %d leases, want %d", prefix, got, want)
		}
	}
}
