package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A running arbitrator takes the key of its own file at once, and no other.
func TestKeyCommand(t *testing.T) {
	t.Parallel()
	p := programs.NewArbitrator(t)
	file := p.RequireKey("")
	w := p.Start().Fingerprint()
	key := func(file, want string) {
		t.Helper()
		code, out := runCommand(t, "key", "-p", port(p), "--data-dir", filepath.Join(p.Dir, "data"), file)
		text, err := os.ReadFile(file)
		command := "echo '" + strings.TrimSpace(string(text)) + "' | tnode settings arbitratorKey -\n"
		if err != nil || code != 0 || !strings.Contains(out, want) || !strings.Contains(out, command) {
			t.Fatalf("%v, exit code %d, want %q and %q in:\n%s", err, code, want, command, out)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	key(file, "now requires it")
	created, err := keyfile.Read(file)
	if err != nil {
		t.Fatal(err)
	}
	key(file, "now requires it") // it keeps an existing file
	other := filepath.Join(t.TempDir(), "new", "other.key")
	key(other, "Start the arbitrator with --enrol-key "+other)
	connectHost(t, p.Peer, w, 1, created)
}

func TestOnlyDefaultKeyFileMayBeMissing(t *testing.T) {
	if _, err := readKey(filepath.Join(t.TempDir(), "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file of --enrol-key: %v", err)
	}
	_, absent := os.Stat(defaultKeyFile)
	if k, err := readKey(""); absent != nil && (err != nil || k.Key != peer.Secret{} || k.File != defaultKeyFile) {
		t.Errorf("without a key file: %v, %v", k, err)
	}
}
