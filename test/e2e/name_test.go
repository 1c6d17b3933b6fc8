package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// copied is another machine, with its own address and the configuration of this one.
func copied(t *testing.T, p *process, address string) *process {
	t.Helper()
	other := newHost(t, p.Peer, "")
	_, port, _ := strings.Cut(p.Peer, ":")
	_, http, _ := strings.Cut(p.HTTP, ":")
	other.Configure("fqdn 127.0.0.1", "bind "+address, "serverPort "+port, "httpPort "+http)
	other.HTTP = address + ":" + http
	return other
}

// TestCopiedConfiguration: the configuration file was copied to a third machine, and
// fqdn forgotten. It names the mistake; nothing that it or the cluster says, and nothing
// that is typed then, harms the host whose name it has.
func TestCopiedConfiguration(t *testing.T) {
	t.Parallel()
	_, a, b, c := pairWithTable(t)
	put(t, c, 0, 5)
	for dnode, h := range map[string]*process{"1": a, "2": b} {
		third := copied(t, h, "127.0.0.9").Start()
		await(t, "it names the mistake", func() bool {
			_, out := statusOf(t, third)
			return strings.Contains(strings.Join(strings.Fields(out), " "), "set fqdn here to this machine's own name")
		})
		if third.Says("RESTORE DNODE") > 0 {
			t.Error("it tells to type RESTORE DNODE")
		}
		refusedWith(t, c, "RESTORE DNODE "+dnode, 0x03D3, "nothing to restore")
		whole(t, c)
		third.End(syscall.SIGTERM)
	}
	sameDigests(t, c, a, b, 5)
}

// TestTwoClusters: each of two hosts was started as the first of a cluster. Once one of
// them knows of the other, it says so, with a way out that destroys nothing. The other
// cannot verify the call, and shows a notice.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	a, onA := single(t)
	b, onB := single(t)
	b.End(syscall.SIGTERM)
	b.Configure("secondEp " + a.Peer)
	b.Start()
	await(t, "both say so", func() bool {
		return strings.Contains(raised(t, onA), "UNVERIFIED_CLAIM dnode 1") && strings.Contains(raised(t, onB), "TWO_CLUSTERS "+a.Peer)
	})
	awaitCell(t, onA, "SHOW ALARMS", "next_step", "run tnode status there")
	if a.Says("a caller at 127.0.0.1 claims") == 0 || strings.Contains(raised(t, onA), "TWO_CLUSTERS") {
		t.Errorf("the host that was only called has %s, want a notice with the caller's address", raised(t, onA))
	}
}
