package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// apart is a pair with some rows, of which the second host can't reach the first
// one any more.
func apart(t *testing.T) (arb, a, b *process) {
	t.Helper()
	arb = newArbitrator(t).Start()
	a = newHost(t, "", arb.Peer)
	way := behindFirewall(t, a, "127.0.0.2")
	a.Start()
	b = newHost(t, a.Peer, arb.Peer).Start()
	c := joined(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	whole(t, c)
	put(t, c, 0, 10)
	way.listener.Close()
	return arb, a, b
}

// recovers runs tnode recover for a host, with everything said beforehand.
func recovers(t *testing.T, h *process, more ...string) (code int, out string) {
	t.Helper()
	return tool(t, append([]string{"recover", "-c", h.Conf, "--yes-i-accept-the-loss"}, more...)...)
}

// TestBothRecover: the data hosts can't reach each other, both reach the
// arbitrator, and an operator on each types tnode recover. One goes on alone
// (R35). When it is lost, too, the other one may, on the operator's word; when it
// was not lost after all, there is still one master.
func TestBothRecover(t *testing.T) {
	takesLong(t)
	_, a, b := apart(t)
	a.End(syscall.SIGKILL)
	if code, out := recovers(t, a); code != 1 || !strings.Contains(out, "dnode 2") {
		t.Fatalf("while the other host lives: code %d, %s", code, out)
	}
	b.End(syscall.SIGKILL)
	if code, out := recovers(t, a); code != 0 {
		t.Fatalf("the first to ask: code %d, %s", code, out)
	}
	code, out := recovers(t, b)
	if code != 1 || !strings.Contains(out, "allowed dnode 1 to continue alone") || !strings.Contains(out, "--other-survivor-is-lost") {
		t.Fatalf("the second to ask: code %d, %s", code, out)
	}
	t.Log(out)

	a.Start()
	await(t, "the survivor takes rows", func() bool { return !refuses(t, a) })
	b.Start()
	if !refuses(t, b) {
		t.Fatal("there are two masters")
	}
	b.End(syscall.SIGKILL)
	if code, out := recovers(t, b, "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "dnode 1 is connected to the arbitrator") {
		t.Fatalf("while the survivor lives: code %d, %s", code, out)
	}
	a.End(syscall.SIGKILL)
	if code, out := tool(t, "recover", "-c", b.Conf, "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "not confirmed") {
		t.Fatalf("without consent: code %d, %s", code, out)
	}
	if code, out := recovers(t, b, "--other-survivor-is-lost"); code != 0 {
		t.Fatalf("when the survivor is lost: code %d, %s", code, out)
	}
	b.Start()
	await(t, "the second survivor takes rows", func() bool { return !refuses(t, b) })
	a.Start() // it was not lost
	await(t, "the one that was called lost stops", func() bool { return a.Says("stopped serving") > 0 })
	if refuses(t, b) || !refuses(t, a) {
		t.Error("the second survivor must serve, and nobody else")
	}
}

// TestBothRecoverArbitratorWiped: the arbitrator's directory is lost, too, so
// nobody knows who votes. The empty one in its place keeps the hosts apart.
func TestBothRecoverArbitratorWiped(t *testing.T) {
	takesLong(t)
	arb, a, b := apart(t)
	a.End(syscall.SIGKILL)
	b.End(syscall.SIGKILL)
	empty := func() {
		arb.End(syscall.SIGKILL)
		wipe(t, arb)
		arb.Start()
	}
	empty()
	if code, out := recovers(t, a); code != 3 || !strings.Contains(out, "--arbitrator-is-lost") {
		t.Fatalf("the arbitrator has forgotten everything: code %d, %s", code, out)
	}
	if code, out := recovers(t, a, "--arbitrator-is-lost"); code != 0 {
		t.Fatalf("the first to ask: code %d, %s", code, out)
	}
	if code, out := recovers(t, b, "--arbitrator-is-lost"); code != 1 || !strings.Contains(out, "allowed dnode 1 to continue alone") {
		t.Fatalf("the second to ask: code %d, %s", code, out)
	}

	a.Start() // it serves, and needs nobody's vote
	await(t, "the survivor takes rows", func() bool { return !refuses(t, a) })
	empty()
	await(t, "the survivor finds the next empty one", func() bool {
		st, err := arb.ArbitratorStatus()
		return err == nil && a.Says(`msg="link up" peer=`+st.Identity[:8]) > 0
	})
	if code, out := recovers(t, b, "--arbitrator-is-lost", "--other-survivor-is-lost"); code != 1 || !strings.Contains(out, "dnode 1 is connected to the arbitrator") {
		t.Fatalf("while the survivor lives: code %d, %s", code, out)
	}
}
