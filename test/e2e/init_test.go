package e2e

import (
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// mustRun runs tnode with the given standard input, and returns its output.
func mustRun(t *testing.T, input string, args ...string) string {
	t.Helper()
	code, out := programs.Run(t, input, "tnode", args...)
	if code != 0 {
		t.Fatalf("tnode %v: code %d, %s", args, code, out)
	}
	return out
}

// acceptsLogin reports whether h runs a statement of the account.
func acceptsLogin(h *process, user, password string) bool {
	_, answer, err := httpRequest(h, http.MethodPost, "/rest/sql", user, password, "SHOW DATABASES")
	return err == nil && strings.HasPrefix(answer, `{"code":0`)
}

// After tnode init, neither host ever accepts the default password, even from its own machine.
func TestInitLeavesNoDefaultPassword(t *testing.T) {
	t.Parallel()
	hosts := testhost.New(t, 2)
	a, b := hosts.Hosts[0], hosts.Hosts[1]
	hosts.Arbitrator.Start()
	for _, h := range hosts.Hosts {
		mustRun(t, "", "init", "-c", h.Conf, "--set", "fqdn=127.0.0.1", "--set", "defaultPassword=", a.Peer, b.Peer)
		h.Start()
	}
	awaitStatement := func(h *process, statement string) {
		t.Helper()
		programs.AwaitSeen(t, statement, func() (bool, string) {
			if acceptsLogin(a, "root", "taosdata") || acceptsLogin(b, "root", "taosdata") {
				t.Fatal("the default password was accepted")
			}
			code, out := runTnode(t, "sql", "-c", h.Conf, "-s", statement)
			return code == 0, out
		})
	}
	awaitStatement(a, "CREATE DNODE '"+b.Peer+"'")
	awaitStatement(b, "SHOW DNODES")
	awaitStatement(b, "SHOW USERS") // tries the password once more, now that both hosts serve
	if out := mustRun(t, "", "sql", "-c", a.Conf, "-s", "SHOW ALARMS"); strings.Contains(out, "DEFAULT_PASSWORD") {
		t.Errorf("an alarm about the default password:\n%s", out)
	}
	mustRun(t, "my own password\n", "password", "-c", a.Conf)
	for _, h := range hosts.Hosts {
		await(t, "root logs in", func() bool { return acceptsLogin(h, "root", "my own password") })
		for _, statement := range []string{"CREATE DNODE '127.0.0.1:1'", "RESTORE DNODE 2"} {
			if _, answer, err := httpRequest(h, http.MethodPost, "/rest/sql", "root", "my own password", statement); !strings.Contains(answer, "remoteAdmission") {
				t.Errorf("%s over the network: %s, %v", statement, answer, err)
			}
		}
	}
}

// invitation returns the host and the token that tnode invite prints on h.
func invitation(t *testing.T, h *process) (host, token string) {
	t.Helper()
	_, line, _ := strings.Cut(mustRun(t, "", "invite", "-c", h.Conf), "tnode join ")
	words := strings.Fields(line)
	return words[0], words[1]
}

// awaitStatusText waits until tnode status prints text on h.
func awaitStatusText(t *testing.T, h *process, text string) {
	t.Helper()
	programs.AwaitSeen(t, text, func() (bool, string) {
		_, out := runTnode(t, "status", "-c", h.Conf)
		return strings.Contains(strings.Join(strings.Fields(out), " "), text), out
	})
}

// refuseJoin expects tnode join to fail on h with the text want, and to keep the configuration.
func refuseJoin(t *testing.T, h *process, want string, args ...string) {
	t.Helper()
	before := mustRun(t, "", "start", "-C", "-c", h.Conf)
	if code, out := runTnode(t, append([]string{"join", "-c", h.Conf}, args...)...); code == 0 || !strings.Contains(out, want) {
		t.Fatalf("join %v: code %d, want an error with %q: %s", args, code, want, out)
	}
	if after := mustRun(t, "", "start", "-C", "-c", h.Conf); after != before {
		t.Fatalf("join %v has changed the configuration:\n%s", args, after)
	}
}

// A host joins without systemd, and then admits a replacement for the host that invited it.
func TestJoinAndReplace(t *testing.T) {
	t.Parallel()
	const healthy = "any one of dnode 1, dnode 2, arbitrator"
	w := programs.NewArbitrator(t)
	enrolKey := filepath.Join(w.Dir, "enrol.key")
	if err := keyfile.Create(enrolKey); err != nil {
		t.Fatal(err)
	}
	w.Args = append(w.Args, "--enrol-key", enrolKey)
	w.Start()
	a, b, c := newHost(t, "", ""), newHost(t, "", ""), newHost(t, "", "")
	mustRun(t, "", "init", "-c", a.Conf, "--tls", "--tls-names", "hub.example.org", "-a", w.Peer, "--enrol-key", enrolKey,
		"--set", "fqdn=127.0.0.1", "--set", "queryTimeout=7m", a.Peer, b.Peer)
	a.Start().AwaitLog("msg=serving")

	_, revoked := invitation(t, a)
	host, token := invitation(t, a)
	refuseJoin(t, b, "token is wrong", host, revoked)
	refuseJoin(t, b, "another data directory", w.Peer, token)
	refuseJoin(t, c, "to replace", host, token, "--replace")
	mustRun(t, "", "join", "-c", b.Conf, host, token)
	mustRun(t, "", "join", "-c", b.Conf, host, token)
	refuseJoin(t, c, "already used", host, token)
	b.Start().AwaitLog("msg=serving")
	mustRun(t, "", "join", "-c", b.Conf, host, token)
	awaitStatusText(t, a, healthy)
	mustRun(t, "", "sql", "-c", b.Conf, "-s", "CREATE DATABASE d; CREATE TABLE d.t (ts TIMESTAMP, v INT); INSERT INTO d.t VALUES (NOW, 4711)")
	awaitStatusText(t, b, healthy)

	_, port, _ := strings.Cut(a.Peer, ":")
	c.Configure("serverPort " + port)
	host, token = invitation(t, b)
	refuseJoin(t, c, "is running", host, token, "--replace")
	a.StopWith(syscall.SIGKILL)
	host, token = invitation(t, b)
	refuseJoin(t, c, "add --replace", host, token)
	mustRun(t, "", "join", "-c", c.Conf, host, token, "--replace")
	c.Start()
	awaitStatusText(t, c, healthy)
	refuseJoin(t, a, "already used", host, token)
	host, token = invitation(t, b)
	refuseJoin(t, a, "dropped, replaced", host, token, "--replace")
	b.Stop()
	if out := mustRun(t, "", "sql", "-c", c.Conf, "-s", "SELECT v FROM d.t"); !strings.Contains(out, "4711") {
		t.Errorf("the replacement lacks the row:\n%s", out)
	}

	config, err := os.ReadFile(c.Conf)
	for _, want := range []string{" 7m", "remoteAdmission      0", filepath.Join(c.Dir, "enrol.key")} {
		if !strings.Contains(string(config), want) {
			t.Errorf("the replacement has not inherited %q: %v\n%s", want, err, config)
		}
	}
	trusted, err := client.TLS(filepath.Join(a.Dir, "ca.crt"), "", "")
	if err != nil {
		t.Fatal(err)
	}
	trusted.ServerName = "hub.example.org"
	conn, err := tls.Dial("tcp", c.HTTP, trusted)
	if err != nil {
		t.Fatalf("a client of the first host rejects the replacement: %v", err)
	}
	conn.Close()
}

// The token also protects the first start, when the host receives its cluster's secret.
func TestInvitedHostRejectsImpostor(t *testing.T) {
	t.Parallel()
	a, b, impostor := testhost.NewHost(t, "", ""), testhost.NewHost(t, "", ""), testhost.NewHost(t, "", "")
	a.Start().AwaitLog("msg=serving")
	impostor.Start().AwaitLog("msg=serving")
	mustRun(t, "", "sql", "-c", impostor.Conf, "-s", "CREATE DNODE '"+b.Peer+"'")
	host, token := invitation(t, a)
	mustRun(t, "", "join", "-c", b.Conf, host, token)
	b.Configure("firstEp " + impostor.Peer)
	b.Start().AwaitLog("another data directory answers")
}

// A client that is set up for one of the hosts could not fail over to the other.
func TestUnverifiableStandbyRaisesAlarm(t *testing.T) {
	t.Parallel()
	_, a, b, _ := testhost.Pair(t)
	for _, h := range []*process{a, b} {
		mustRun(t, "", "init", "--tls", "-c", h.Conf)
		h.Stop()
		h.Start()
		awaitStatusText(t, h, "_DIFFER")
	}
	awaitStatusText(t, a, "its certificate is from another CA")
	host, token := invitation(t, a)
	mustRun(t, "", "join", "-c", b.Conf, host, token)
	b.Stop()
	b.Start()
	programs.AwaitSeen(t, "the end of the alarm", func() (bool, string) {
		_, out := runTnode(t, "status", "-c", b.Conf)
		return strings.Contains(out, "fully available") && !strings.Contains(out, "_DIFFER"), out
	})
	mustRun(t, "", "sql", "-h", b.HTTP, "--ca", filepath.Join(a.Dir, "ca.crt"), "-s", "SHOW DNODES")
}
