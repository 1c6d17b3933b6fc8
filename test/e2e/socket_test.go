package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// TestLocalSocketNeedsNoPassword checks that a user with access to the data directory can connect
// to the local host as root without a password, also after the host was killed and restarted.
// Naming a user, host or port requires a password.
func TestLocalSocketNeedsNoPassword(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "ALTER USER root PASS 'something better'")
	for _, when := range []string{"at first", "after a kill -9"} {
		if code, out := runTnode(t, "status", "-c", h.Conf); code != 0 || !strings.Contains(out, "fully available") {
			t.Errorf("%s: status: code %d, %s", when, code, out)
		}
		if code, out := runTnode(t, "sql", "-c", h.Conf, "-s", "SELECT CURRENT_USER()"); code != 0 || !strings.Contains(out, "root") {
			t.Errorf("%s: sql: code %d, %s", when, code, out)
		}
		h.StopWith(syscall.SIGKILL)
		if code, out := runTnode(t, "status", "-c", h.Conf); code != 3 || !strings.Contains(out, h.HTTP) {
			t.Errorf("%s and stopped: code %d, %s", when, code, out)
		}
		h.Start()
		awaitServing(t, h)
	}
	for what, args := range map[string][]string{
		"another host":   {"-P", strings.TrimPrefix(h.HTTP, "127.0.0.1:")},
		"as a user":      {"-c", h.Conf, "-u", "root"},
		"both are named": {"-c", h.Conf, "-h", "127.0.0.1"},
	} {
		if code, out := runTnode(t, append([]string{"sql", "-s", "SELECT 1"}, args...)...); code == 0 {
			t.Errorf("%s: accepted without a password: %s", what, out)
		}
	}
}
