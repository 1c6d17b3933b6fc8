package e2e

import (
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// startPartitionedPair starts a pair, inserts some rows and then blocks new connections from the
// second host to the first.
func startPartitionedPair(t *testing.T) (arb, a, b *process) {
	t.Helper()
	arb = newArbitrator(t).Start()
	a = newHost(t, "", arb.Peer)
	proxy := behindFirewall(t, a, "127.0.0.2")
	a.Start()
	b = newHost(t, a.Peer, arb.Peer).Start()
	c := joinHosts(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	proxy.listener.Close()
	return arb, a, b
}

// runRecover runs tnode recover for a host, with the confirmation flag set.
func runRecover(t *testing.T, h *process, more ...string) (code int, out string) {
	t.Helper()
	return runTnode(t, append([]string{"recover", "-c", h.Conf, "--yes-i-accept-the-loss"}, more...)...)
}

// TestBothRecover runs tnode recover on both data hosts, which can reach the arbitrator but not
// each other. Only one may continue alone (R35). If the operator declares that one lost too, the
// other may continue. If it then reappears, there must still be only one master.
func TestBothRecover(t *testing.T) {
	t.Parallel()
	_, a, b := startPartitionedPair(t)
	a.StopWith(syscall.SIGKILL)
	if code, out := runRecover(t, a); code != 1 || !strings.Contains(out, "dnode 2") {
		t.Fatalf("while the other host is running: code %d, %s", code, out)
	}
	b.StopWith(syscall.SIGKILL)
	if code, out := runRecover(t, a); code != 0 {
		t.Fatalf("the first recovery: code %d, %s", code, out)
	}
	code, out := runRecover(t, b)
	if code != 1 || !strings.Contains(out, "allowed dnode 1 to continue alone") || !strings.Contains(out, "--other-survivor-is-lost") {
		t.Fatalf("the second recovery: code %d, %s", code, out)
	}
	t.Log(out)

	a.Start()
	await(t, "the survivor accepts writes", func() bool { return !rejectsWrites(t, a) })
	b.Start()
	if !rejectsWrites(t, b) {
		t.Fatal("there are two masters")
	}
	b.StopWith(syscall.SIGKILL)
	if code, out := runRecover(t, b, "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "dnode 1 is connected to the arbitrator") {
		t.Fatalf("while the survivor is running: code %d, %s", code, out)
	}
	a.StopWith(syscall.SIGKILL)
	if code, out := runTnode(t, "recover", "-c", b.Conf, "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "not confirmed") {
		t.Fatalf("without confirmation: code %d, %s", code, out)
	}
	if code, out := runRecover(t, b, "--other-survivor-is-lost"); code != 0 {
		t.Fatalf("when the survivor is lost: code %d, %s", code, out)
	}
	b.Start()
	await(t, "the second survivor accepts writes", func() bool { return !rejectsWrites(t, b) })
	a.Start() // it was not lost
	await(t, "the host that was declared lost stops serving", func() bool { return a.CountLog("stopped serving") > 0 })
	if rejectsWrites(t, b) || !rejectsWrites(t, a) {
		t.Error("only the second survivor must serve")
	}
}

// TestBothRecoverArbitratorWiped also wipes the arbitrator's directory, so its record of the voters
// is lost. The empty arbitrator must still let only one host recover.
func TestBothRecoverArbitratorWiped(t *testing.T) {
	t.Parallel()
	arb, a, b := startPartitionedPair(t)
	a.StopWith(syscall.SIGKILL)
	b.StopWith(syscall.SIGKILL)
	empty := func() {
		arb.StopWith(syscall.SIGKILL)
		wipe(t, arb)
		arb.Start()
	}
	empty()
	if code, out := runRecover(t, a); code != 3 || !strings.Contains(out, "--arbitrator-is-lost") {
		t.Fatalf("with a wiped arbitrator: code %d, %s", code, out)
	}
	if code, out := runRecover(t, a, "--arbitrator-is-lost"); code != 0 {
		t.Fatalf("the first recovery: code %d, %s", code, out)
	}
	if code, out := runRecover(t, b, "--arbitrator-is-lost"); code != 1 || !strings.Contains(out, "allowed dnode 1 to continue alone") {
		t.Fatalf("the second recovery: code %d, %s", code, out)
	}

	a.Start() // it serves without any other vote
	await(t, "the survivor accepts writes", func() bool { return !rejectsWrites(t, a) })
	empty()
	programs.TrustArbitrator(t, dial(t, a), arb)
	await(t, "the survivor connects to the arbitrator after another wipe", func() bool {
		st, err := arb.ArbitratorStatus()
		return err == nil && a.CountLog(`msg="link up" peer=`+st.Identity[:8]) > 0
	})
	if code, out := runRecover(t, b, "--arbitrator-is-lost", "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "dnode 1 is connected to the arbitrator") {
		t.Fatalf("while the survivor is running: code %d, %s", code, out)
	}
}
