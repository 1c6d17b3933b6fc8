package packages

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Tests(m)) }

// installed boots three machines and creates a cluster of one of the versions as in install.md, with a collector's account.
// Afterwards the collector's database plant has one row, in the table p1.
func installed(t *testing.T, version string) (*machines, *client.Client) {
	t.Helper()
	b := boot(t)
	b.version = version
	return b, b.install()
}

// install is the part of installed that follows the boot.
func (b *machines) install() *client.Client {
	b.t.Helper()
	b.follow(b.page("getting-started/install.md#create-the-cluster")...)
	b.follow(b.page("getting-started/install.md#connect-a-collector")[0]) // the second block needs Telegraf
	b.sh(rig.A, `tnode sql -s "CREATE TABLE plant.p1 (ts TIMESTAMP, temp DOUBLE); INSERT INTO plant.p1 VALUES (NOW, 21.5)"`)
	clients := b.clients(b.trusted())
	for _, name := range []string{rig.A, rig.B} {
		b.wait("the first row on "+name, func() bool { return b.rows(clients, name) == 1 })
	}
	b.awaitHealthy(clients)
	return clients
}

// rows returns the number of rows in a host's local replicas.
func (b *machines) rows(c *client.Client, name string) (sum uint64) {
	replicas, _ := c.Vnodes(b.t.Context(), endPoint(name)) // empty while the host does not respond
	for _, r := range replicas {
		sum += r.Rows
	}
	return sum
}

// TestManual follows the manual's pages for a healthy cluster, one after another.
func TestManual(t *testing.T) {
	b, clients := installed(t, "now")
	b.checkServices()
	b.followArbitrator(clients)
	b.followBackup(clients)
	for _, name := range rig.AllMachines {
		b.awaitOutput(name, program(name)+" doctor && echo nothing found", "nothing found")
	}
	b.follow(b.page("guides/operate/monitoring.md#routine-checks")...)

	b.follow(b.page("guides/operate/maintenance.md#rename-a-host")...)
	b.awaitHealthy(clients)
	b.awaitOutput(rig.A, "tnode sql -s 'SHOW DNODES'", "b2.example.com:6030")
	b.checkServiceAddress(clients)
	b.checkAlertCommand(clients)
}

// checkServiceAddress checks that tnode init and tnode join give a running cluster a service address.
// Without the capabilities for it, the service does not start.
func (b *machines) checkServiceAddress(clients *client.Client) {
	b.sh(rig.A, "tnode init --service-address "+b.ServiceAddress()+"/24; systemctl restart tnoded")
	b.wait("the service address on a", func() bool { return b.HasServiceAddress(rig.A) })
	// The service on b may write this one file of root's directory.
	b.awaitOutput(rig.B, "cat /etc/tnode/ca.crt", b.sh(rig.A, "cat /etc/tnode/ca.crt"))
	// The cluster is not healthy until the second host can take the address too.
	b.sh(rig.B, b.sh(rig.A, "tnode invite 2>/dev/null")+"systemctl restart tnoded")
	b.awaitHealthy(clients)
}

// checkServices checks the units with systemd's tools.
func (b *machines) checkServices() {
	for name, status := range map[string]string{rig.A: "is serving: master of", rig.Arbitrator: "votes for 1 cluster"} {
		unit := program(name) + "d"
		if out := b.sh(name, "systemd-analyze verify --man=no /usr/lib/systemd/system/"+unit+".*"); strings.Contains(out, unit) {
			b.t.Errorf("systemd-analyze verify: %s", out) // the exit code is 0 even for an unknown key
		}
		b.sh(name, "systemd-analyze security --threshold=15 "+unit) // an exposure score of 1.5 out of 10
		b.awaitOutput(name, "systemctl show -p StatusText "+unit, status)
	}
	b.awaitOutput(rig.B, "journalctl -u tnoded", "state=alive") // gossip needs no netlink
	b.awaitOutput(rig.B, "journalctl -u tnoded PRIORITY=6 DNODE=2", "host starting as cluster member")
	b.awaitOutput(rig.Arbitrator, "journalctl DATA_DIR=/var/lib/tarbitrator", "arbitrator started")
}

func (b *machines) followArbitrator(clients *client.Client) {
	const w = rig.Arbitrator
	awaitHealthy := func() { b.awaitHealthy(clients) }
	b.followChecked("guides/operate/arbitrator.md",
		func() { // only root can read the key file, but the service still gets the key
			b.awaitOutput(w, "stat -c '%U %a' /etc/tarbitrator/enrol.key", "root 600")
			b.awaitOutput(w, "tarbitrator status", "key required")
			b.awaitHealthy(clients)
		},
		func() { // with the key, an emptied arbitrator needs no command
			b.sh(w, "systemctl stop tarbitratord; rm -r /var/lib/tarbitrator/*; systemctl start tarbitratord")
			b.awaitOutput(w, "tarbitrator status", "data     sync")
			b.awaitHealthy(clients)
		},
		func() {
			if page, err := b.Get(rig.A, "http://"+b.MetricsEndPoint()+"/metrics"); !strings.Contains(page, "tarbitrator_") {
				b.t.Errorf("metrics from another machine: %q, %v", page, err)
			}
		},
		func() { // the hosts connect to the socket, and that starts the service
			b.sh(w, "systemctl stop tarbitratord.service")
			b.awaitOutput(w, "tarbitrator status", "key required")
			b.awaitHealthy(clients)
		},
		func() { must(b.t, clients, "INSERT INTO plant.p1 VALUES (NOW, 22.5)") },
		awaitHealthy,
	)
	// The tools must find a service that listens on a non-default address.
	b.sh(w, "echo TARBITRATOR_HTTP=127.0.0.1:7043 >>/etc/default/tarbitrator; systemctl restart tarbitratord; tarbitrator status")
	b.awaitHealthy(clients)
}

// mistake matches the DROP statement that restore.md assumes before a block.
var mistake = regexp.MustCompile("After `(DROP [^`]+)`[^`]*$")

func (b *machines) followBackup(clients *client.Client) {
	// There is no fourth machine, so replace ssh with a script that runs the command locally.
	b.sh(rig.A, `printf '#!/bin/sh\nexec sh -c "$2"\n' >/usr/bin/ssh; chmod +x /usr/bin/ssh`)
	mistakes := 0
	blocks := slices.Concat(
		b.page("guides/operate/backup.md#schedule-nightly-backups"),
		b.page("guides/operate/backup.md#take-a-backup"),
		b.page("guides/repair/restore.md#restore-a-backup"),
	)
	for _, k := range blocks {
		if m := mistake.FindStringSubmatch(k.intro); m != nil {
			must(b.t, clients, m[1])
			mistakes++
		}
		b.follow(k)
		if rows := must(b.t, clients, "SELECT * FROM plant.p1"); len(rows.Data) != 2 {
			b.t.Errorf("after %q: %d rows, want 2", k.lines, len(rows.Data))
		}
	}
	if mistakes == 0 {
		b.t.Error("the page names no DROP to recover from")
	}
	b.awaitHealthy(clients)
}

// checkAlertCommand checks that the service can run the operator's alertCommand despite its sandbox.
func (b *machines) checkAlertCommand(clients *client.Client) {
	for _, name := range []string{rig.A, rig.B} {
		b.sh(name, `printf '#!/bin/sh\necho "$ALERT_CODE" >>/var/lib/tnode/alerts\n' >/etc/tnode/notify; chmod +x /etc/tnode/notify
			tnode init --set alertCommand=/etc/tnode/notify; systemctl restart tnoded`)
		b.awaitHealthy(clients)
	}
	b.sh(rig.Arbitrator, "systemctl stop tarbitratord.socket tarbitratord")
	b.wait("an alert about the arbitrator", func() bool {
		alerts, _ := b.try(b.master(clients), "cat /var/lib/tnode/alerts")
		return strings.Contains(alerts, "ARBITRATOR_UNREACHABLE")
	})
	b.awaitOutput(rig.B, "journalctl -u tnoded PRIORITY=4", "ARBITRATOR_UNREACHABLE")
}
