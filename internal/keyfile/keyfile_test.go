package keyfile

import (
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestCreateAndRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	if err := Create(path); err != nil {
		t.Fatal(err)
	}
	key, err := Read(path)
	if err != nil || key == [Bytes]byte{} {
		t.Fatalf("read %v, %v", key, err)
	}
	if err := Create(path); err == nil || !strings.Contains(err.Error(), "already exists and was not changed") {
		t.Errorf("second creation: got %v, want an error that the file exists", err)
	}
	if again, err := Read(path); err != nil || again != key {
		t.Errorf("the second attempt has changed the file: %v", err)
	}
}

func TestReadRejectsInvalidFiles(t *testing.T) {
	hex := strings.Repeat("0f", Bytes)
	for name, c := range map[string]struct {
		text    string
		mode    os.FileMode
		wantErr string // empty if Read must succeed
	}{
		"hexadecimal":       {hex + "\n", 0o600, ""},
		"saved on Windows":  {"\ufeff" + hex + "\r\n", 0o600, ""},
		"UTF-16":            {"\xff\xfe" + strings.Repeat("0\x00f\x00", Bytes), 0o600, ""},
		"readable by all":   {hex, 0o644, "chmod 600"},
		"readable by group": {hex, 0o640, "chmod 600"},
		"too short":         {hex[2:], 0o600, "32-byte key"},
		"empty":             {"", 0o600, "32-byte key"},
	} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(c.text), c.mode); err != nil {
			t.Fatal(err)
		}
		_, err := Read(path)
		if c.wantErr == "" && err != nil || c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr)) {
			t.Errorf("%s: %v, want %q", name, err, c.wantErr)
		}
	}
	if _, err := Read(filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("Read of a missing file succeeded")
	}
}

// FuzzRead checks that Read either returns the key that the file encodes in hexadecimal or base64,
// or fails without revealing the content.
func FuzzRead(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=\n"))
	f.Add([]byte("0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f20"))
	f.Add([]byte("AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyB")) // non-zero padding bits
	f.Add([]byte("hunter2 hunter2 hunter2"))
	path := filepath.Join(f.TempDir(), "key")
	f.Fuzz(func(t *testing.T, content []byte) {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		key, err := Read(path)
		if err != nil {
			if secret := strings.TrimSpace(string(content)); len(secret) > 8 && strings.Contains(err.Error(), secret) {
				t.Errorf("error reveals the content: %v", err)
			}
			return
		}
		plain := strings.NewReplacer("-", "+", "_", "/", "=", "", "\n", "", "\r", "").Replace(strings.TrimSpace(string(content)))
		if plain != base64.RawStdEncoding.EncodeToString(key[:]) && !strings.EqualFold(plain, hex.EncodeToString(key[:])) {
			t.Errorf("%q was read as %x", content, key)
		}
	})
}
