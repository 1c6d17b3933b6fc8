package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestFleetAndForget(t *testing.T) {
	p := programs.NewArbitrator(t).Start()
	requestVote(t, p.Peer, 1, 2)
	p.Stop() // the new process certainly has no connection
	p.Start()
	lookupUUID(t, p.Peer)
	dir, forged := filepath.Join(p.Dir, "data"), t.TempDir()
	if err := os.WriteFile(filepath.Join(forged, tokenFile), []byte("guess"), 0o600); err != nil {
		t.Fatal(err)
	}
	expect := func(code int, want, command string, args ...string) {
		t.Helper()
		got, out := runCommand(t, append([]string{command, "-p", port(p)}, args...)...)
		if got != code || !strings.Contains(out, want) {
			t.Errorf("%s %q: exit code %d, want %d with %q:\n%s", command, args, got, code, want, out)
		}
	}
	expect(0, "5        offline  1       0/1        -         -              a:6030  -\n", "fleet")
	expect(1, "wrong token", "forget", "--data-dir", forged, "--force", "5")
	expect(1, "repeat with --force", "forget", "--data-dir", dir, "5")
	expect(0, `"state": "offline"`, "fleet", "--json")
	expect(0, "Forgot cluster 5.", "forget", "--data-dir", dir, "--force", "5")
	expect(0, "[]", "fleet", "--json")
}
