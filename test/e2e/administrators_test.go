package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const adminPassword = "a long password"

func TestAdministrators(t *testing.T) {
	t.Parallel()
	h, root := startSingle(t)
	for _, name := range []string{"anna", "ben"} {
		query(t, root, "CREATE USER "+name+" PASS '"+adminPassword+"' SUPER 1")
	}
	for _, statement := range []string{
		"CREATE DATABASE plant", "CREATE USER joe PASS 'something'", "GRANT READ ON plant.* TO joe",
		"ALTER USER joe PASS 'something else' SYSINFO 0", "ALTER USER anna PASS '" + adminPassword + "'",
	} {
		if _, answer, err := httpRequest(h, http.MethodPost, "/rest/sql", "anna", adminPassword, statement); !strings.HasPrefix(answer, `{"code":0`) {
			t.Errorf("%s: %s, %v", statement, answer, err)
		}
	}
	h.AwaitLog(`user=anna from=127.0.0.1 statement="GRANT READ`)
	for _, statement := range []string{
		"ALTER USER root PASS 'something'", "ALTER USER ROOT PASS 'something'", "DROP USER root",
		"ALTER USER ben PASS 'something'", "ALTER USER ben ENABLE 0", "ALTER USER ben SUPER 0", "DROP USER ben",
		"ALTER USER joe SUPER 1", "CREATE USER eve PASS 'something' SUPER 1", "ALTER USER anna SUPER 0",
	} {
		if !isDenied(t, h, "anna", adminPassword, statement) {
			t.Errorf("an administrator may run %s", statement)
		}
	}

	backup := filepath.Join(t.TempDir(), "backup")
	mustRun(t, "", "backup", "-c", h.Conf, backup)
	query(t, root, "ALTER USER anna SUPER 0")
	query(t, root, "DROP USER ben")
	mustRun(t, "", "restore", "-c", h.Conf, "--users", backup)
	for _, name := range []string{"anna", "ben"} {
		if !isDenied(t, h, name, adminPassword, "DROP DATABASE plant") {
			t.Errorf("%s is still an administrator", name)
		}
	}
}

// A pipe that an administrator starts gets an account of its own, and does not store that person's password.
func TestAdministratorStartsPipe(t *testing.T) {
	t.Parallel()
	source, atSource := startSingle(t)
	sink, atSink := startSingle(t)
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
