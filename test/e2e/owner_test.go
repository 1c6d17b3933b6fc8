package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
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

	mustRunTnode(t, "start", "-C", "-c", host.Conf)
	if err := os.Chown(filepath.Join(host.Dir, "log"), 0, 0); err != nil {
		t.Fatal(err)
	}
	if code, out := runTnode(t, "start", "-C", "-c", host.Conf); code != 2 || !strings.Contains(out, "chown") {
		t.Errorf("start -C with a directory of logs that belongs to root: code %d, %s", code, out)
	}
	host.ExpectStartFailure("a directory of logs that belongs to root", "permission denied", "now running as user 54321")
}

// TestServiceReadsKeysThatRootCreates starts both programs without root, as their images do, after root has
// created their keys.
func TestServiceReadsKeysThatRootCreates(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		prereq.Missing(t, "requires root")
	}
	const service = "54321" // no account has this UID
	sh := func(script string, args ...string) {
		t.Helper()
		if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	// The service user may not be able to reach the built program, so it runs a copy.
	runAsService := func(p *process) {
		t.Helper()
		sh(`cd "$1"; chmod 755 .. .; install -d -o $3 -g $3 data log; mkdir bin; install "$2" copy
			printf '#!/bin/sh\nexec setpriv --reuid %s --regid %s --clear-groups "%s" "$@"\n' $3 $3 "$1/copy" >bin/$4; chmod 755 bin/$4`,
			p.Dir, programs.Path(p.Name), service, p.Name)
		p.BinDir = filepath.Join(p.Dir, "bin")
	}

	arb := newArbitrator(t)
	runAsService(arb)
	key := filepath.Join(arb.Dir, "enrol.key")
	if code, out := programs.Run(t, "", "tarbitrator", "key", "--data-dir", filepath.Join(arb.Dir, "data"), key); code != 0 {
		t.Fatalf("tarbitrator key: code %d, %s", code, out)
	}
	arb.Args = append(arb.Args, "--enrol-key", key)
	arb.Start()

	host := newHost(t, "", arb.Peer)
	runAsService(host)
	sh(`chmod 644 "$1"`, host.Conf)
	text, err := os.ReadFile(key)
	if err != nil {
		t.Fatal(err)
	}
	mustRun(t, string(text), "init", "-c", host.Conf, "--tls", "--enrol-key", "-")
	host.Start()
	host.AwaitLog("serving certificates")
}

// TestRootFollowsNoLinkOfTheService lets the service user own the configuration directory, as in the image. Its links
// must not make root read or overwrite a file for it.
func TestRootFollowsNoLinkOfTheService(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		prereq.Missing(t, "requires root")
	}
	const service = 54321
	secret, dir := t.TempDir(), t.TempDir()
	initIn := func(dir string) (code int, out string) {
		return runTnode(t, "init", "-c", dir, "--tls", "--set", "dataDir="+filepath.Join(dir, "data"), "localhost")
	}
	if code, out := initIn(secret); code != 0 {
		t.Fatal(out)
	}
	key := filepath.Join(secret, "ca.key")
	text, err := os.ReadFile(key)
	vtest.Must(t, errors.Join(err, os.Chmod(filepath.Dir(dir), 0o755), os.Chown(dir, service, service))) //nolint:gosec // for the service

	notes := filepath.Join(secret, "notes")
	vtest.Must(t, os.WriteFile(notes, []byte("# a secret that is also a valid configuration\n"), 0o600))

	for name, target := range map[string]string{"ca.key": key, "ca.key.new": key, "tnode.cfg": notes} {
		link := filepath.Join(dir, name)
		vtest.Must(t, os.Symlink(target, link))
		if code, out := initIn(dir); code == 0 || !strings.Contains(out, "permission denied") {
			t.Errorf("with the link %s: code %d, %s", name, code, out)
		}
		vtest.Must(t, os.RemoveAll(link))
	}
	if after, err := os.ReadFile(key); !bytes.Equal(after, text) {
		t.Errorf("root's key has changed: %v", err)
	}
}
