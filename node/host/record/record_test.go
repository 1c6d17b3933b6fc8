package record

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// Readers of the Record do not block while a write hangs on the disk. Otherwise the watchdog would
// treat the host itself as hung.
func TestRecordIsReadWhileItIsWritten(t *testing.T) {
	r, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	err = r.update(func(*recordData) {
		read := make(chan struct{})
		go func() {
			defer close(read)
			r.Identity()
		}()
		select {
		case <-read:
		case <-time.After(wait.Limit):
			t.Error("a read blocked during a write")
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// FuzzDecodeRecord checks that every accepted record has a UUID.
func FuzzDecodeRecord(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Identity":{"UUID":"0a000000000000000000000000000000"},"Starts":{"Boot":1,"Nonce":7,"Sequence":0}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := decodeRecord(b); err == nil && c.Identity.UUID.IsZero() {
			t.Fatal("accepted a record without a UUID")
		}
	})
}

func TestOneProcessPerDirectory(t *testing.T) {
	dir := t.TempDir()
	r, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("second process: got %v, want an in-use error", err)
	}
	was := r.Identity()
	if err := r.Begin(7); err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Begin(6); err == nil || !strings.Contains(err.Error(), "part of the data directory is stale") {
		t.Errorf("WAL older than the record: %v", err)
	}
	if err := again.Begin(8); err != nil {
		t.Fatal(err)
	}
	o := again.Lineage()
	if got := again.Identity(); got.UUID != was.UUID || o.Boot != 2 || o.Sequence != 8 || len(o.History) != 1 || o.History[0].Nonce != r.Nonce() {
		t.Errorf("got %+v, %+v after a restart, want the same directory at start 2", got, o)
	}
	if err := again.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(dir + "/host"); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadIdentity(dir); err != nil || got.UUID != was.UUID {
		t.Errorf("got %+v, %v from the mirror", got, err)
	}
	if err := os.Remove(dir + "/host.mirror"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir+"/wal", 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), "restore that file") {
		t.Errorf("data without a record: got %v, want a refusal", err)
	}
}

// A binary refuses to open a directory with a feature level that it does not support.
func TestRecordRefusesOlderPrograms(t *testing.T) {
	dir := t.TempDir()
	raise := func(l level.Level) {
		r, err := Open(dir)
		if err != nil {
			t.Fatalf("before level %d: %v", l, err)
		}
		defer r.Close()
		if err := r.update(func(c *recordData) { c.Level = l }); err != nil {
			t.Fatal(err)
		}
	}
	raise(level.Newest)
	if _, err := ReadIdentity(dir); err != nil {
		t.Error(err)
	}
	path := filepath.Join(dir, recordName)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-1]++
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	mirrored, err := Open(dir)
	if err != nil {
		t.Fatalf("a damaged record with a mirror: %v", err)
	}
	if err := errors.Join(mirrored.Close(), os.Remove(path+checkfile.MirrorSuffix)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadIdentity(dir); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("a damaged record: got %v, want it to name the checksum", err)
	}
	b[len(b)-1]--
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	raise(level.Newest + 1)
	if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), "install the version that the other hosts run") {
		t.Errorf("a program that is too old: got %v", err)
	}
}

// Any of three files may show that an unsupported release has written the directory.
func TestRecordRefusesOlderDirectories(t *testing.T) {
	old := &meta.View{Level: level.OldestData - 1}
	for name, write := range map[string]func(dir string, r *Record) error{
		"record": func(_ string, r *Record) error { return r.RaiseLevel(old.Level) },
		"view":   func(dir string, _ *Record) error { return SaveView(dir, old) },
		"checkpoint": func(dir string, _ *Record) error {
			b, err := meta.EncodeView(old)
			return errors.Join(err, os.Mkdir(filepath.Join(dir, "mnode"), 0o700),
				checkfile.Write(filepath.Join(dir, "mnode", "state"), checkfile.Magic([]byte("TARMNOD1")), b))
		},
	} {
		dir := t.TempDir()
		r, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(write(dir, r), r.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(dir); !errors.Is(err, meta.ErrOlder) {
			t.Errorf("%s: got %v, want %v", name, err, meta.ErrOlder)
		}
	}
}
