package guides

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// awaitOutput repeats a command until it prints text, whatever its exit code.
func awaitOutput(t *testing.T, m *readme.Machine, command, text string) {
	t.Helper()
	programs.AwaitSeen(t, command+" prints "+text, func() (bool, string) {
		out, _ := m.Try(command)
		return strings.Contains(out, text), out
	})
}

// The pair must be as safe as one that was installed as a pair. A green status does not show that.
func TestSingleServerBecomesPair(t *testing.T) {
	t.Parallel()
	const section = "guides/operate/scaling.md#turn-one-server-into-a-pair"
	site := readme.NewNetwork(t).Install("tnode init --tls a.example.com")
	site.Run(t, createMeters)
	write(t, site, 0, 100)
	site.StartArbitrator("w.example.com")
	a, b := site.Hosts[0], site.BootHost("b.example.com")

	a.Run(t, docs.Command(t, section, "tnode init --arbitrator "))
	a.Service.Stop()
	a.Service.Start()
	awaitOutput(t, a, "tnode status", "unused")

	b.Run(t, a.Run(t, docs.Command(t, section, "tnode invite")+" 2>/dev/null"))
	b.Service.Start()
	awaitOutput(t, a, "tnode status", "SINGLE_REPLICA")
	a.Run(t, docs.Command(t, section, "tnode sql "))
	awaitOutput(t, a, "tnode status", docs.Command(t, section, "may fail "))
	b.Run(t, "tnode sql -s 'CREATE DATABASE later; SHOW CREATE DATABASE later'", "REPLICA 2")
	awaitOutput(t, a, "tnode safe a.example.com && echo confirmed", "confirmed")

	// The first host starts without its data disk.
	a.Service.Stop()
	a.Run(t, "mv /var/lib/tnode /var/lib/disk")
	a.Service.Start().AwaitLog("not bootstrapping a second cluster")
	b.Run(t, "tnode sql --format csv -s 'SELECT COUNT(*) FROM plant.meters'", "\n100\n")
}
