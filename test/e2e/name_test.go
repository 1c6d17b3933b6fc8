package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// hostWithCopiedConfig returns a host that binds its own address but has the fqdn and ports of p.
func hostWithCopiedConfig(t *testing.T, p *process, address string) *process {
	t.Helper()
	other := newHost(t, p.Peer, "")
	_, port, _ := strings.Cut(p.Peer, ":")
	_, http, _ := strings.Cut(p.HTTP, ":")
	other.Configure("fqdn 127.0.0.1", "bind "+address, "serverPort "+port, "httpPort "+http)
	other.HTTP = address + ":" + http
	return other
}

// TestCopiedConfiguration starts a third machine with a copied configuration whose fqdn was not
// changed. That machine must report the mistake. Neither its advice nor a RESTORE DNODE may harm
// the host whose name it uses.
func TestCopiedConfiguration(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 5)
	for dnode, h := range map[string]*process{"1": a, "2": b} {
		third := hostWithCopiedConfig(t, h, "127.0.0.9").Start()
		await(t, "the third host reports the mistake", func() bool {
			_, out := statusOf(t, third)
			return strings.Contains(strings.Join(strings.Fields(out), " "), "set fqdn here to this machine's own name")
		})
		if third.CountLog("RESTORE DNODE") > 0 {
			t.Error("the third host advises RESTORE DNODE")
		}
		checkRejected(t, c, "RESTORE DNODE "+dnode, 0x03D3, "nothing to restore")
		awaitInSync(t, c)
		third.StopWith(syscall.SIGTERM)
	}
	checkSameDigests(t, c, a, b, 5)
}

// TestTwoClusters lets each of two hosts bootstrap its own cluster. The host whose configuration
// names the other must raise TWO_CLUSTERS. The other host cannot verify the claim, and shows only a
// notice.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	a, onA := startSingle(t)
	b, onB := startSingle(t)
	b.StopWith(syscall.SIGTERM)
	b.Configure("secondEp " + a.Peer)
	b.Start()
	await(t, "both hosts raise an alarm", func() bool {
		return strings.Contains(activeAlarms(t, onA), "UNVERIFIED_CLAIM dnode 1") && strings.Contains(activeAlarms(t, onB), "TWO_CLUSTERS "+a.Peer)
	})
	awaitCell(t, onA, "SHOW ALARMS", "action", "run tnode status there")
	a.AwaitLog("a caller at 127.0.0.1 claims")
	if strings.Contains(activeAlarms(t, onA), "TWO_CLUSTERS") {
		t.Errorf("the contacted host has %s, want a notice with the caller's address", activeAlarms(t, onA))
	}
}
