package e2e

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestRestartWithoutCachedView restarts a host that has no mnode replica without its cached view.
// This happens if the host is killed just after joining.
func TestRestartWithoutCachedView(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "")
	b := newHost(t, a.Peer, "")
	for _, h := range []*process{a, b} {
		h.Configure("numOfMnodes 1")
		h.Start()
	}
	awaitServing(t, a)
	query(t, dial(t, a), "CREATE DNODE '"+b.Peer+"'")
	awaitServing(t, b)
	view := filepath.Join(b.Dir, "data", "view")
	await(t, "the view is cached", func() bool { _, err := os.Stat(view); return err == nil })
	b.StopWith(syscall.SIGKILL)
	if err := os.Remove(view); err != nil {
		t.Fatal(err)
	}
	b.Start()
	awaitServing(t, b)
	await(t, "both hosts are ready", func() bool { return columnHasOnly(t, dial(t, b), "SHOW DNODES", "status", "ready") })
	if a.CountLog("key mismatch")+b.CountLog("key mismatch") > 0 {
		t.Error("the hosts gossiped with different keys")
	}
}
