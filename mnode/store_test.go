package mnode

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
)

// On a full disk, a checkpoint keeps the old file and returns consensus.ErrDiskFull, which does not
// stop the group. It succeeds once space is available.
func TestCheckpointOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	m := openTest(t, dir)
	applyAll(t, m, 2, commandtest.All()[:2]...)
	if _, err := m.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	full := filepath.Join(dir, fileName+".new") // writes to this temporary file fail with ENOSPC
	if err := os.Symlink("/dev/full", full); err != nil {
		t.Fatal(err)
	}
	applyAll(t, m, 4, commandtest.All()[2:3]...)
	if _, err := m.Checkpoint(t.Context()); !errors.Is(err, consensus.ErrDiskFull) {
		t.Fatalf("got %v, want %v", err, consensus.ErrDiskFull)
	}
	if at := openTest(t, dir).Applied(); at != 3 {
		t.Errorf("the file has entry %d, want 3", at)
	}
	if err := os.Remove(full); err != nil {
		t.Fatal(err)
	}
	if at, err := m.Checkpoint(t.Context()); err != nil || at != 4 {
		t.Errorf("with free space: got %d, %v", at, err)
	}
}

// A recorded checkpoint file, of a cluster with a database, must remain readable.
func TestRecordedCheckpoint(t *testing.T) {
	if v, err := ReadCheckpoint("testdata/checkpoint"); err != nil || len(v.Databases) == 0 {
		t.Errorf("got %+v, %v", v, err)
	}
}
