package packages

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestInstallWithTLS follows install.md with --tls and a service address. The sandboxed services
// must be able to read their keys, and a client must trust whichever host has the address.
func TestInstallWithTLS(t *testing.T) {
	b := boot(t)
	withTLS := "tnode init --tls --service-address " + b.ServiceAddress() + "/24"
	for _, k := range b.page("getting-started/install.md#install-the-packages") {
		for i, line := range k.lines {
			k.lines[i] = strings.Replace(line, "tnode init", withTLS, 1)
		}
		if k.machine == rig.B {
			b.checkFailedInit(k)
			b.runLocal(append(inParentMounts, "cp", "-p", b.root(rig.A)+"/etc/tnode-ca.key", b.root(rig.B)+"/etc")...)
		}
		b.follow(k)
	}

	b.sh(rig.A, "echo '"+rig.Password+"' >password")
	query := "tnode sql -h " + b.ServiceAddress() + " --ca /etc/tnode/ca.crt --password-file password -s 'SELECT temp FROM plant.p1'"
	b.awaitOutput(rig.A, query, "21.5")
	b.awaitOutput(rig.A, "tnode status", "any one of dnode 1, dnode 2, arbitrator")
	b.sh(rig.A, "systemctl stop tnoded")
	b.awaitOutput(rig.A, query, "21.5")
}

// checkFailedInit pastes a block into a shell on a host that lacks the CA, so that tnode init fails.
// The service must not start: without a configuration, it would bootstrap a second cluster.
func (b *machines) checkFailedInit(k block) {
	b.t.Helper()
	out, _ := b.try(k.machine, "set +e\n"+strings.Join(k.lines, "\n")) // the output shows the failure
	if !strings.Contains(out, "tnode-ca.key is missing") {
		b.t.Fatalf("tnode init did not ask for the CA:\n%s", out)
	}
	if b.process(k.machine) != "0" {
		b.t.Fatalf("the service was started although tnode init failed:\n%s", out)
	}
}
