package vnode

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// A transfer is interrupted many times. Each loader resumes after the files of the previous one.
func TestSnapshotResumesRepeatedly(t *testing.T) {
	index, breaks := sample.Size[id.Index](120, 66), sample.Size(18, 6)
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	v, n := openTest(t, testConfig(t.TempDir()), nil), mustSnapshot(t, from)
	for i := range breaks {
		c := mustReceive(t, v, 1, index)
		if i > 0 && c.After() == nil {
			t.Fatalf("the transfer restarted after interruption %d", i)
		}
		if sendChunks(t, n, c, 1) {
			t.Fatalf("the snapshot is complete after only %d chunks", i)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	finishTransfer(t, n, mustReceive(t, v, 1, index))
	if err := v.Install(index); err != nil {
		t.Fatal(err)
	}
	applyCuts(t, from, index+1, index+4)
	applyCuts(t, v, index+1, index+4)
	if got, want := mustDigest(t, v), mustDigest(t, from); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Files that were synced, but not recorded in the progress file before a crash, are fetched again.
func TestSnapshotRefetchesUnrecordedFiles(t *testing.T) {
	index := sample.Size[id.Index](120, 62)
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	v, n := openTest(t, testConfig(t.TempDir()), nil), mustSnapshot(t, from)
	c := mustReceive(t, v, 1, index)
	in := c.(*snapshotReceiver)
	sendChunks(t, n, c, 3)
	must(t, in.sync())
	sendChunks(t, n, c, 1)
	kept := fmt.Sprintf("%x", in.syncedKey)
	// Sync the files without updating the progress file.
	if _, err := in.loader.Sync(); err != nil {
		t.Fatal(err)
	}
	withCrashCopy(t, v, 0, func(recovered *Vnode) {
		c := mustReceive(t, recovered, 1, index)
		if got := fmt.Sprintf("%x", c.After()); got != kept {
			t.Errorf("the transfer resumes after %s, want %s", got, kept)
		}
		finishTransfer(t, n, c)
		if err := recovered.Install(index); err != nil {
			t.Fatal(err)
		}
		if got, want := mustDigest(t, recovered), mustDigest(t, from); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
}
