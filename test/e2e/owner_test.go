package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// TestRootPreservesFileOwner runs a host, an arbitrator and a tool as root in directories of the
// service user. All files must still belong to that user, or the service could no longer start.
func TestRootPreservesFileOwner(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		prereq.Missing(t, "requires root")
	}
	const service = 54321 // no account has this UID
	chownToService := func(p *process) {
		t.Helper()
		if err := os.Chmod(filepath.Dir(p.Dir), 0o755); err != nil { //nolint:gosec // the service user must be able to traverse it
			t.Fatal(err)
		}
		for _, name := range []string{"data", "log"} {
			if err := os.Mkdir(filepath.Join(p.Dir, name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.Chown(filepath.Join(p.Dir, name), service, service); err != nil {
				t.Fatal(err)
			}
		}
	}
	check := func(p *process, after string) {
		t.Helper()
		files := 0
		for _, name := range []string{"data", "log"} {
			err := filepath.WalkDir(filepath.Join(p.Dir, name), func(path string, d fs.DirEntry, err error) error {
				if err != nil {
					return err
				}
				info, err := d.Info()
				if err != nil {
					return err
				}
				files++
				if uid := info.Sys().(*syscall.Stat_t).Uid; uid != service {
					t.Errorf("after %s %s belongs to user %d", after, path, uid)
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		if files < 4 {
			t.Errorf("after %s there are only %d files, too few to check", after, files)
		}
	}

	key := filepath.Join(t.TempDir(), "key") // readable only by root, like a systemd credential
	if err := keyfile.Create(key); err != nil {
		t.Fatal(err)
	}
	arb := newArbitrator(t)
	arb.Args = append(arb.Args, "--enrol-key", key)
	chownToService(arb)
	arb.Start()
	host := newHost(t, "", arb.Peer, "enrolKey "+key)
	chownToService(host)
	host.Start()
	awaitServing(t, host)
	query(t, dial(t, host), "CREATE DATABASE d")
	for _, p := range []*process{host, arb} {
		p.StopWith(syscall.SIGTERM)
		check(p, "a start of "+p.Name)
	}
	if code, out := runTnode(t, "recover", "-c", host.Conf); code != 1 || !strings.Contains(out, "only data host") {
		t.Fatalf("recover: code %d, %s", code, out)
	}
	check(host, "tnode recover")

	if err := os.Chown(filepath.Join(host.Dir, "data", "host"), 0, 0); err != nil {
		t.Fatal(err)
	}
	host.ExpectStartFailure("a file that belongs to root", "permission denied", "chown -R")
	if err := os.Chown(filepath.Join(host.Dir, "log"), 0, 0); err != nil {
		t.Fatal(err)
	}
	host.ExpectStartFailure("a directory of logs that belongs to root", "permission denied", "now running as user 54321")
}
