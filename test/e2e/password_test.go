package e2e

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// acceptsRootPassword reports whether a host accepts password for root.
func acceptsRootPassword(t *testing.T, h *process, password string) bool {
	t.Helper()
	_, err := dialAs(t, h, "root", password).Query(context.Background(), "SELECT 1")
	return err == nil
}

// TestLostPassword checks that a user who can read the data directory of a running host can reset
// the password of root. Without a master, the tool must name the host that the cluster is waiting
// for. The test is not parallel, because its statements time out after three seconds.
func TestLostPassword(t *testing.T) {
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer).Start()
	b := newHost(t, a.Peer, arb.Peer, "maxRetryWaitTime 3000").Start()
	c := joinHosts(t, a, b)
	query(t, c, "ALTER USER root PASS 'forgotten'")
	if acceptsRootPassword(t, a, "taosdata") {
		t.Fatal("the default password is still accepted")
	}

	if code, out := programs.Run(t, "a better one\n", "tnode", "password", "-c", b.Conf); code != 0 {
		t.Fatalf("code %d, %s", code, out)
	}
	for _, h := range []*process{a, b} {
		await(t, "every host accepts the new password", func() bool { return acceptsRootPassword(t, h, "a better one") })
		if acceptsRootPassword(t, h, "forgotten") {
			t.Errorf("%s accepts the old password", h.HTTP)
		}
	}
	b.AwaitLog("ALTER USER root PASS")
	if b.CountLog("a better one") > 0 {
		t.Error("the log must record the password change, but not the password")
	}
	for _, wrong := range []struct{ input, user, want string }{
		{"7 bytes\n", "root", "password of 7 bytes"},
		{"", "root", "Password can not be empty"},
		{"a good one\n", "nobody", "Invalid user: nobody"},
	} {
		if code, out := programs.Run(t, wrong.input, "tnode", "password", "-c", b.Conf, "-u", wrong.user); code != 1 || !strings.Contains(out, wrong.want) {
			t.Errorf("%q for %s: code %d, %s", wrong.input, wrong.user, code, out)
		}
	}
	if code, out := runTnode(t, "password", "-c", b.Conf, "secret"); code != 2 || strings.Contains(out, "secret") {
		t.Errorf("as an argument: code %d, %s", code, out)
	}

	arb.StopWith(syscall.SIGKILL)
	a.StopWith(syscall.SIGKILL)
	if code, out := programs.Run(t, "the third one\n", "tnode", "password", "-c", b.Conf); code != 1 || !strings.Contains(out, "is waiting for") || !strings.Contains(out, a.Peer) {
		t.Errorf("without a master: code %d, %s", code, out)
	}
	b.StopWith(syscall.SIGKILL)
	if code, out := programs.Run(t, "the third one\n", "tnode", "password", "-c", b.Conf); code != 3 || !strings.Contains(out, "start it") {
		t.Errorf("while the host does not run: code %d, %s", code, out)
	}
}

// dialAs returns a client of one host that logs in as user.
func dialAs(t *testing.T, h *process, user, password string) *client.Client {
	t.Helper()
	config := client.DefaultConfig()
	config.User, config.Password = user, password
	return programs.DialWith(t, config, h)
}
