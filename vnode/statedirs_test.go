package vnode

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
	d, _, err := openStateDirs(t.TempDir(), 0)
	must(t, err)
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
				if err := d.removeDiscarded(t.Context()); err != nil {
					t.Error(err)
					return
				}
			}
		}
	})
	for range 5000 {
		must(t, os.Mkdir(d.state(7), 0o700))
		must(t, d.discard(d.state(7)))
		if _, err := os.Stat(d.state(7)); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("the discarded directory still exists: %v", err)
		}
	}
}
