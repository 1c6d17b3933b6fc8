package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

const adminPassword = "a long password"

// A pipe that an administrator starts gets an account of its own, and does not store that person's password.
func TestAdministratorStartsPipe(t *testing.T) {
	t.Parallel()
	source, atSource := testhost.Single(t)
	sink, atSink := testhost.Single(t)
	query(t, atSource, "CREATE DATABASE plant VGROUPS 1")
	query(t, atSink, "CREATE USER anna PASS '"+adminPassword+"' SUPER 1")
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(adminPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	asAnna := func(command string, args ...string) {
		login := []string{"pipe", command, "-c", source.Conf, "--sink-user", "anna", "--sink-password-file", file}
		mustRun(t, "", append(login, args...)...)
	}
	for _, args := range [][]string{{"-i", "ab", "-t", sink.HTTP, "plant"}, {"-i", "ab"}} { // the second replaces the account
		asAnna("start", args...)
		if users := programs.Column(t, query(t, atSource, "SHOW PIPES"), "sink_user"); len(users) != 1 || slices.Contains(users, "anna") {
			t.Errorf("after start %v, the pipe logs in as %v, want a generated account", args, users)
		}
	}
	_, out := runTnode(t, "pipe", "check", "-c", source.Conf, "-t", sink.HTTP, "--sink-user", "anna", "--sink-password-file", file)
	if !strings.Contains(out, "the same accounts") {
		t.Errorf("the check expects a pipe to copy an administrator:\n%s", out)
	}
	asAnna("remove", "--both", "--force", "ab")
	if users := programs.Column(t, query(t, atSink, "SHOW USERS"), "name"); len(users) != 2 {
		t.Errorf("the sink has the accounts %v, want anna and root", users)
	}
}
