package e2e

import (
	"net/http"
	"strings"
	"testing"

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
