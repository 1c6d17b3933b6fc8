package vnode

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A fully received snapshot cannot be finished because the process has no free file descriptor. A
// later attempt finishes it from the data that was already received.
func TestSnapshotSurvivesDescriptorShortage(t *testing.T) {
	const index = 60
	from, to := openTest(t, testConfig(t.TempDir()), nil), openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	n := mustSnapshot(t, from)
	digest, err := n.Digest(t.Context())
	must(t, err)
	c := mustReceive(t, to, 1, index)
	sendChunks(t, n, c, -1)
	must(t, c.(*snapshotReceiver).sync())
	err = withDescriptors(t, 0, func() error { return c.Finish(t.Context(), digest) })
	if err == nil {
		t.Fatal("the snapshot was finished without file descriptors")
	}
	must(t, c.Close())
	c = mustReceive(t, to, 1, index)
	if c.After() == nil {
		t.Errorf("the transfer restarted after: %v", err)
	}
	finishTransfer(t, n, c)
	must(t, to.Install(index))
	if got, want := mustDigest(t, to), mustDigest(t, from); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A received snapshot that cannot be opened is discarded, and the transfer restarts.
func TestUnreadableSnapshotRestarts(t *testing.T) {
	const index = 60
	from, to := openTest(t, testConfig(t.TempDir()), nil), openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	n := mustSnapshot(t, from)
	digest, err := n.Digest(t.Context())
	must(t, err)
	c := mustReceive(t, to, 1, index)
	sendChunks(t, n, c, -1)
	must(t, c.Close())
	name := filepath.Join(to.dirs.PartialPath(), "00000001.rows")
	content, err := os.ReadFile(name)
	must(t, err)
	content[len(content)/2] ^= 1
	must(t, os.WriteFile(name, content, 0o600))
	for try := 1; ; try++ {
		c := mustReceive(t, to, 1, index)
		if c.After() == nil {
			if try != 2 {
				t.Errorf("the transfer restarted at attempt %d, want %d", try, 2)
			}
			finishTransfer(t, n, c)
			break
		}
		sendChunks(t, n, c, -1)
		if err := c.Finish(t.Context(), digest); err == nil {
			t.Fatal("a snapshot with a damaged file was accepted")
		}
		must(t, c.Close())
	}
	must(t, to.Install(index))
}

// withDescriptors calls do while the process may open only the given number of additional files.
func withDescriptors(t *testing.T, more uint64, do func() error) error {
	t.Helper()
	var was syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &was))
	next, err := os.Open(os.DevNull) // gets the lowest free descriptor
	must(t, err)
	free := uint64(next.Fd())
	must(t, next.Close())
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: free + more, Max: was.Max}))
	defer func() { must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &was)) }()
	return do()
}
