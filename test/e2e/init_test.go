package e2e

import (
	"crypto/tls"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/certs"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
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
	hosts := programs.NewCluster(t, 2)
	a, b := hosts.Hosts[0], hosts.Hosts[1]
	hosts.Arbitrator.Start()
	for _, h := range hosts.Hosts {
		mustRun(t, "", "init", "-c", h.Conf, "--set", "fqdn=127.0.0.1", a.Peer, b.Peer)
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
	}
}

// The command that tnode init --tls prints reaches the host, and a renewal needs no restart and no new CA.
func TestInitTLS(t *testing.T) {
	t.Parallel()
	h := newHost(t, "", "")
	enable := []string{"init", "--tls", "-c", h.Conf, "--ca-key", filepath.Join(h.Dir, "ca.key")}
	_, command, _ := strings.Cut(mustRun(t, "", enable...), "  tnode ")
	command, _, _ = strings.Cut(command, " -p\n")
	caFile := filepath.Join(filepath.Dir(h.Conf), "ca.crt")
	h.Start().AwaitLog("msg=serving")
	mustRun(t, "", append(strings.Fields(strings.Replace(command, "ca.crt", caFile, 1)), "-s", "SHOW DATABASES")...)

	trusted, err := client.TLS(caFile, "", "")
	if err != nil {
		t.Fatal(err)
	}
	serial := func() string {
		conn, err := tls.Dial("tcp", h.HTTP, trusted)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	first := serial()
	if out := mustRun(t, "", enable...); strings.Contains(out, "restart") {
		t.Errorf("a renewal asks for a restart:\n%s", out)
	}
	await(t, "the host serves the new certificate", func() bool { return serial() != first })
}

// A client that is set up for one of the hosts could not fail over to the other.
func TestTLSOnOneHostRaisesAlarm(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPair(t)
	b.Stop()
	caKey := filepath.Join(b.Dir, "ca.key")
	if err := certs.CreateCA(caKey, "a", time.Now()); err != nil {
		t.Fatal(err)
	}
	mustRun(t, "", "init", "--tls", "-c", b.Conf, "--ca-key", caKey)
	b.Start()
	awaitCell(t, dial(t, a), "SHOW ALARMS", "action", "tlsCert", "(set)")
}
