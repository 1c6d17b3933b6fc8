package e2e

import (
	"context"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestAllReplacedInAbsence restarts a host after every other host has been restored with a new data
// directory.
func TestAllReplacedInAbsence(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		absent := testhost.NewHost(t, a.Peer, arb.Peer).Start()
		programs.Admit(t, a, absent)
		await(t, "the third host joins", func() bool { return isDnodeReady(t, c, "3") })
		awaitIdle(t, c)
		absent.Stop()
		for dnode, h := range map[string]*process{"1": a, "2": b} {
			h.Stop()
			wipe(t, h)
			other := a
			if h == a {
				other = b
				a.Configure("secondEp " + b.Peer) // only the operator can tell it which cluster to join
			}
			h.Start()
			awaitCell(t, c, "SHOW DNODES", "offline reason", "new directory")
			query(t, programs.DialSocket(t, other), "RESTORE DNODE "+dnode)
			await(t, "the host is restored and in sync", func() bool {
				return isDnodeReady(t, c, dnode) && columnHasOnly(t, c, "SHOW VGROUPS", "mode", "sync") && columnHasOnly(t, c, "SHOW VGROUPS", "onlines", "2")
			})
			awaitIdle(t, c)
		}
		absent.Start()
		await(t, "the third host is back", func() bool { return isDnodeReady(t, c, "3") })
		query(t, c, "ALTER CLUSTER SECRET")
		await(t, "the old secret expires", func() bool { return absent.CountLog("number=1 former_valid=false") > 0 })
	})
}

// TestSecretUnderFire repeatedly rotates the secret while each kind of process is killed and frozen
// at a random point of the rotation. All processes must reconnect without intervention.
func TestSecretUnderFire(t *testing.T) {
	t.Parallel()
	f := newFaultCluster(t, 2)
	alter := func() {
		await(t, "the secret is changed", func() bool {
			_, err := f.Client.Query(context.Background(), "ALTER CLUSTER SECRET")
			return err == nil || strings.Contains(err.Error(), "a secret change is already in progress") // A rotation is in progress if the response to an earlier attempt was lost.
		})
	}
	for range *rounds {
		for _, s := range f.shuffledFaults() {
			f.changeWithFault(s, alter, "secret rotation", func() bool { return f.hasReplicas(2) })
		}
	}
}
