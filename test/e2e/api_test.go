package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestSingleHost checks that a single host recovers from kill -9.
func TestSingleHost(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	query(t, c, "INSERT INTO d.t VALUES (1700000000000, 1)")
	h.StopWith(syscall.SIGKILL)
	h.Start()
	awaitServing(t, h)
	if n, _ := query(t, c, "SELECT COUNT(*) FROM d.t").Int(0, 0); n != 1 {
		t.Errorf("%d rows after kill -9, want 1", n)
	}
}

// TestCommandLine checks exit codes and messages that scripts and people rely
// on.
func TestCommandLine(t *testing.T) {
	t.Parallel()
	h, _ := startSingle(t)
	host, port, _ := strings.Cut(h.HTTP, ":")
	write := func(name, text string) string {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	bad := write("bad.cfg", "firstEp a:6030\nelectionTimeot 500ms\n")
	mars := write("mars.cfg", "firstEp a:6030\ntimezone Mars/Olympus\n")
	noCert := write("cert.cfg", "firstEp a:6030\ntlsCert /missing.crt\ntlsKey /missing.key\n")
	noKey := write("key.cfg", "firstEp a:6030\nenrolKey /missing.key\n")
	removed := write("removed.cfg", "firstEp a:6030\nfailoverTimeout 300ms\n")
	password := write("password", "taosdata\n")
	_, closed, _ := strings.Cut(programs.LocalAddr(programs.FreePort(t)), ":")
	for _, c := range []struct {
		name string
		args []string
		code int
		want string
	}{
		{"version", []string{"-V"}, 0, "3.3.6.0"},
		{"help", []string{"help"}, 0, "Get started:"},
		{"help for a command", []string{"help", "restore"}, 0, "--merge"},
		{"no such command", []string{"begin"}, 2, "unknown command"},
		{"no such flag", []string{"sql", "--nosuch"}, 2, "nosuch"},
		{"a statement", []string{"sql", "-h", host, "-P", port, "-s", "show databases; select 1"}, 0, "1 row ("},
		{"a password file", []string{"sql", "-h", host, "-P", port, "--password-file", password, "-s", "select 1"}, 0, "1 row ("},
		{"a password in the command", []string{"sql", "-p", "taosdata", "-s", "select 1"}, 2, "--password-file"},
		{"a password attached to its flag", []string{"sql", "-ptaosdata"}, 2, "--password-file"},
		{"a refused statement", []string{"sql", "-h", host, "-P", port, "-s", "selec"}, 1, "0x2600"},
		{"no host there", []string{"sql", "-h", host, "-P", closed, "-s", "select 1"}, 3, "is tnode running there?"},
		{"status", []string{"status", "-h", host, "-P", port}, 0, "fully available"},
		{"status of an unreachable host", []string{"status", "-h", host, "-P", closed}, 3, "refused"},
		{"effective configuration", append([]string{"start", "-C"}, h.Args[1:]...), 0, "numOfMnodes"},
		{"a removed key", []string{"start", "-C", "-c", removed}, 0, "failoverTimeout was removed"},
		{"a missing certificate", []string{"start", "-C", "-c", noCert}, 2, "read tlsCert"},
		{"a missing key file", []string{"start", "-C", "-c", noKey}, 2, "no such file"},
		{"a misspelt key", []string{"start", "-c", bad}, 2, "electionTimeout"},
		{"an unknown time zone", []string{"start", "-C", "-c", mars}, 2, "unknown timezone Mars/Olympus"},
		{"no configuration", []string{"start", "-c", filepath.Join(t.TempDir(), "none")}, 2, "no such file or directory: run tnode init to create it"},
		{"a port that is taken", h.Args, 1, "address already in use"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if code, out := runTnode(t, c.args...); code != c.code || !strings.Contains(out, c.want) {
				t.Errorf("tnode %s: exit code %d, want %d with %q:\n%s", strings.Join(c.args, " "), code, c.code, c.want, out)
			}
		})
	}
}

// Each run of the shell starts at the first host. A statement that cannot be retried must not be
// sent there if that host is frozen, or a cron job would fail for the whole outage.
func TestShellSkipsFrozenHost(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	whileFrozen(t, b, func() {
		insertRows(t, dial(t, a), 0, 1) // waits until a serves alone
		mustRunTnode(t, "sql", "-h", b.HTTP+","+a.HTTP, "-s", "CREATE TABLE d.cron (ts TIMESTAMP, v INT)")
	})
}
