package e2e

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// letsIn reports whether a host takes a password of root.
func letsIn(t *testing.T, h *process, password string) bool {
	t.Helper()
	_, err := as(t, h, "root", password).Query(context.Background(), "SELECT 1")
	return err == nil
}

// TestLostPassword: nobody knows the password of root any more. Whoever may read the
// data directory of a host that runs gives the cluster a new one; without a master
// the tool says whom the cluster waits for. It runs alone: its statements have three seconds.
func TestLostPassword(t *testing.T) {
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer).Start()
	b := newHost(t, a.Peer, arb.Peer, "maxRetryWaitTime 3000").Start()
	c := joined(t, a, b)
	query(t, c, "ALTER USER root PASS 'forgotten'")
	if letsIn(t, a, "taosdata") {
		t.Fatal("the first password is still good")
	}

	if code, out := programs.Run(t, "a better one\n", "tnode", "password", "-c", b.Conf); code != 0 {
		t.Fatalf("code %d, %s", code, out)
	}
	for _, h := range []*process{a, b} {
		await(t, "the new password is good everywhere", func() bool { return letsIn(t, h, "a better one") })
		if letsIn(t, h, "forgotten") {
			t.Errorf("%s takes the old password", h.HTTP)
		}
	}
	if b.Says("ALTER USER root PASS") == 0 || b.Says("a better one") > 0 {
		t.Error("the log is to say that a password was set, and not which")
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
	if code, out := tool(t, "password", "-c", b.Conf, "secret"); code != 2 || strings.Contains(out, "secret") {
		t.Errorf("as an argument: code %d, %s", code, out)
	}

	arb.End(syscall.SIGKILL)
	a.End(syscall.SIGKILL)
	if code, out := programs.Run(t, "the third one\n", "tnode", "password", "-c", b.Conf); code != 1 || !strings.Contains(out, "is waiting for") || !strings.Contains(out, a.Peer) {
		t.Errorf("without a master: code %d, %s", code, out)
	}
	b.End(syscall.SIGKILL)
	if code, out := programs.Run(t, "the third one\n", "tnode", "password", "-c", b.Conf); code != 3 || !strings.Contains(out, "start it") {
		t.Errorf("while the host does not run: code %d, %s", code, out)
	}
}
