package e2e

import (
	"context"
	"strings"
	"syscall"
	"testing"
)

// TestSecretRotation rotates the cluster secret while the cluster serves. The arbitrator must learn
// the new secret before the old one expires, so that a host can die afterwards without an outage
// and then rejoin.
func TestSecretRotation(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	query(t, c, "ALTER CLUSTER SECRET")
	query(t, c, "INSERT INTO d.t VALUES (1700000001000, 1)")
	for _, h := range []*process{a, b} {
		await(t, "the old secret expires", func() bool { return h.CountLog("number=1 former_valid=false") > 0 })
	}
	await(t, "no transaction is left", func() bool { return len(query(t, c, "SHOW TRANSACTIONS").Data) == 0 })
	a.StopWith(syscall.SIGKILL)
	query(t, c, "INSERT INTO d.t VALUES (1700000002000, 2)")
	a.Start()
	awaitInSync(t, c)
	b.StopWith(syscall.SIGKILL)
	query(t, c, "INSERT INTO d.t VALUES (1700000003000, 3)")
	if got := column(t, query(t, c, "SELECT n FROM d.t"), "n"); len(got) != 3 {
		t.Errorf("rows %v, want 3", got)
	}
	query(t, c, "ALTER CLUSTER SECRET")
	await(t, "SHOW TRANSACTIONS lists the pending rotation", func() bool {
		rows := query(t, c, "SHOW TRANSACTIONS")
		return len(rows.Data) == 1
	})
	checkRejected(t, c, "ALTER CLUSTER SECRET", 0x03D3, "a secret change is already in progress")
	b.Start()
	await(t, "the old secret expires", func() bool { return b.CountLog("number=2 former_valid=false") > 0 })
}

// TestSecretOfIdleArbitrator rotates the secret while the arbitrator is not in use. The arbitrator
// must still accept the new secret when it is needed again.
func TestSecretOfIdleArbitrator(t *testing.T) {
	t.Parallel()
	cl := startCluster(t, 3)
	arbitratorReady := func() bool { return isDnodeReady(t, cl.Client, "0") }
	query(t, cl.Client, "CREATE DATABASE d REPLICA 2")
	await(t, "the arbitrator votes", arbitratorReady)
	query(t, cl.Client, "DROP DATABASE d")
	query(t, cl.Client, "PURGE DATABASE d")
	awaitIdle(t, cl.Client)
	query(t, cl.Client, "ALTER CLUSTER SECRET")
	for _, h := range cl.Hosts {
		await(t, "the old secret expires", func() bool { return h.CountLog("number=1 former_valid=false") > 0 })
	}
	query(t, cl.Client, "CREATE DATABASE d REPLICA 2")
	await(t, "the arbitrator votes again", arbitratorReady)
}

// TestAllReplacedInAbsence restarts a host after every other host has been restored with a new data
// directory.
func TestAllReplacedInAbsence(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	absent := newHost(t, a.Peer, arb.Peer).Start()
	query(t, c, "CREATE DNODE '"+absent.Peer+"'")
	await(t, "the third host joins", func() bool { return isDnodeReady(t, c, "3") })
	awaitIdle(t, c)
	absent.StopWith(syscall.SIGTERM)
	for dnode, h := range map[string]*process{"1": a, "2": b} {
		h.StopWith(syscall.SIGKILL)
		wipe(t, h)
		if h == a {
			a.Configure("secondEp " + b.Peer) // only the operator can tell it which cluster to join
		}
		h.Start()
		query(t, c, "RESTORE DNODE "+dnode)
		await(t, "the host is restored and in sync", func() bool {
			return isDnodeReady(t, c, dnode) && columnHasOnly(t, c, "SHOW VGROUPS", "mode", "sync") && columnHasOnly(t, c, "SHOW VGROUPS", "onlines", "2")
		})
		awaitIdle(t, c)
	}
	absent.Start()
	await(t, "the third host is back", func() bool { return isDnodeReady(t, c, "3") })
	query(t, c, "ALTER CLUSTER SECRET")
	await(t, "the old secret expires", func() bool { return absent.CountLog("number=1 former_valid=false") > 0 })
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
