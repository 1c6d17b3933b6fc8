package statedir

import (
	"errors"
	"io/fs"
	"os"
	"sync"
	"testing"
)

// discard must rename a directory even while Run deletes other discarded ones. A finished snapshot
// that kept its name would be mistaken for the current state once the checkpoint has passed it.
func TestDiscardWhileOthersAreRemoved(t *testing.T) {
	d, _, err := Open(t.TempDir(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var clearing sync.WaitGroup
	defer clearing.Wait()
	done := make(chan struct{})
	defer close(done)
	clearing.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				if err := d.RemoveDiscarded(t.Context()); err != nil {
					t.Error(err)
					return
				}
			}
		}
	})
	for range 5000 {
		if err := os.Mkdir(d.StatePath(7), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := d.Discard(d.StatePath(7)); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(d.StatePath(7)); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("the discarded directory still exists: %v", err)
		}
	}
}
