package e2e

import (
	"syscall"
	"testing"
)

// TestArbitratorMoved gives the arbitrator a new address while one host is dead, so that the metadata
// cannot record it. Another arbitrator takes the old address, and must not be taken for it.
func TestArbitratorMoved(t *testing.T) {
	t.Parallel()
	arb, a, b, _ := startPairWithTable(t)
	c := dial(t, a)
	b.StopWith(syscall.SIGKILL)
	insertRows(t, c, 0, 1)
	a.StopWith(syscall.SIGKILL)
	arb.StopWith(syscall.SIGTERM)

	moved, stranger := newArbitrator(t), arb
	moved.SetFlag("--data-dir", arb.Dir+"/data")
	stranger.SetFlag("--data-dir", moved.Dir+"/data")
	a.Configure("arbitrator " + moved.Peer)
	stranger.Start()
	moved.Start()
	awaitServing(t, a.Start())
	insertRows(t, c, 1, 2)
	await(t, "the arbitrator is ready", func() bool { return columnHasOnly(t, c, "SHOW ARBITRATORS", "status", "ready") })
	if !columnHasOnly(t, c, "SHOW ARBITRATORS", "end_point", moved.Peer) {
		t.Error("the status does not show the new address")
	}

	a.StopWith(syscall.SIGTERM)
	if code, out := runTnode(t, "recover", "-c", a.Conf, "--yes-i-accept-the-loss"); code != 0 {
		t.Errorf("tnode recover must find the arbitrator too:\n%s", out)
	}
}
