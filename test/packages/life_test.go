package packages

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

// TestLife kills, freezes and reboots each kind of machine under a write load. The services must
// recover by themselves every time, and no acknowledged row may be lost. TestBlackouts cuts the power of all.
func TestLife(t *testing.T) {
	b, clients := installed(t, "now")
	must(t, clients, "CREATE TABLE plant.t (ts TIMESTAMP, n BIGINT)")
	const master = "" // stands for the master at the time of the step
	l := load.Start(t, clients, "plant.t")
	for _, step := range []struct {
		what, name string
		do         func(name string)
	}{
		{"the master's process is killed", master, b.signal("KILL")},
		{"the arbitrator's process is killed", "w", b.signal("KILL")},
		{"the master's process hangs, until the watchdog ends it", master, b.signal("STOP")},
		{"the arbitrator's process hangs", "w", b.signal("STOP")},
		{"the master loses power", master, b.restart},
		{"the arbitrator loses power", "w", b.restart},
		{"the master is stopped and started", master, func(name string) { b.sh(name, "systemctl restart tnoded") }},
		{"the master starts while its time server is down", master, b.restartWithoutNTP},
		{"a host loses its disk, and joins again", rig.B, b.rejoin},
	} {
		if step.name == master {
			step.name = b.master(clients)
		}
		began, before := time.Now(), b.process(step.name)
		step.do(step.name)
		b.wait("another process on "+step.name, func() bool { p := b.process(step.name); return p != before && p != "0" })
		b.awaitHealthy(clients)
		t.Logf("%s: healthy again after %v, clients waited %v at most", step.what, time.Since(began).Round(time.Millisecond), l.MaxLatency().Round(time.Millisecond))
	}
	l.Check()
}

// master waits until one data host leads every group, and returns it.
func (b *machines) master(c *client.Client) (name string) {
	b.t.Helper()
	b.wait("one host to lead everything", func() bool {
		s, err := c.Status(b.t.Context(), endPoint(rig.A))
		for i := 0; err == nil && i < 2; i++ {
			if m := s.Machines[i]; m.Leads == m.Groups {
				name = rig.AllMachines[i]
			}
		}
		return name != ""
	})
	return name
}

// program returns the name of the program on a machine. The service name is that plus "d".
func program(name string) string {
	if name == rig.Arbitrator {
		return "tarbitrator"
	}
	return "tnode"
}

// process returns a string that identifies the service's current process on a machine and changes
// with every start. It returns "0" if the service is not running.
func (b *machines) process(name string) string {
	out, err := b.try(name, "cat /proc/sys/kernel/random/boot_id; systemctl show --value -p InvocationID,MainPID "+program(name)+"d")
	if err != nil || strings.Contains(out, "\n0\n") {
		return "0"
	}
	return out
}

func (b *machines) signal(signal string) func(name string) {
	return func(name string) {
		b.sh(name, "kill -"+signal+" $(systemctl show --value -p MainPID "+program(name)+"d)")
	}
}

// restart power-cycles a machine.
func (b *machines) restart(name string) {
	b.crash(name)
	b.start(name)
}

// restartWithoutNTP restarts the service while time-sync.target is pending, as it is while
// systemd-time-wait-sync gets no response. That unit does not run in a container.
func (b *machines) restartWithoutNTP(name string) {
	b.sh(name, `systemctl stop time-sync.target
		systemd-run --no-block -p Type=oneshot -p Before=time-sync.target -p Wants=time-sync.target sleep infinity
		systemctl list-jobs | grep time-sync.target
		systemctl restart tnoded`)
}

// rejoin empties the data directory of a host other than a. The service is running again, and owns
// the directory, when the operator arrives.
func (b *machines) rejoin(name string) {
	b.sh(name, "systemctl stop tnoded; rm -r /var/lib/tnode/*; systemctl start tnoded")
	b.sh(name, strings.TrimSpace(b.sh(rig.A, "tnode invite 2>/dev/null"))+" --replace")
}

func must(t *testing.T, c *client.Client, statement string) *client.Rows {
	t.Helper()
	rows, err := c.Query(t.Context(), statement)
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return rows
}

// endPoint returns the name and port at which clients reach a data host.
func endPoint(name string) string { return name + ".example.com:6041" }

// dial connects to an endPoint. Only the machines resolve those names.
func (b *machines) dial(ctx context.Context, endPoint string) (net.Conn, error) {
	name, _, _ := strings.Cut(endPoint, ".")
	return new(net.Dialer).DialContext(ctx, "tcp", b.EndPoint(name))
}

// trusted returns a TLS configuration with the present ca.crt of a.
func (b *machines) trusted() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(b.sh(rig.A, "cat /etc/tnode/ca.crt")))
	return &tls.Config{RootCAs: roots}
}

// clients returns a client for both data hosts. trusted is nil for a cluster without TLS.
func (b *machines) clients(trusted *tls.Config) *client.Client {
	b.t.Helper()
	return b.clientsOf("root", trusted)
}

// clientsOf is like clients, for another account with root's password.
func (b *machines) clientsOf(account string, trusted *tls.Config) *client.Client {
	b.t.Helper()
	config := client.DefaultConfig()
	config.User = account
	config.EndPoints = []string{endPoint(rig.A), endPoint(rig.B)}
	config.Password, config.TLS, config.Dial = rig.Password, trusted, b.dial
	c, err := client.New(config)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(c.Close)
	return c
}

// awaitHealthy waits until each host reports full service and that any one machine may fail.
func (b *machines) awaitHealthy(c *client.Client) {
	b.t.Helper()
	hosts := []settled.Host{{HTTP: endPoint(rig.A)}, {HTTP: endPoint(rig.B)}}
	b.wait("a healthy cluster", func() bool { return settled.CheckHealthy(b.t.Context(), c, hosts...) == nil })
}
