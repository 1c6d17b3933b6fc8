package meta

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
)

func TestHungDiskTimesCountFromLastResponse(t *testing.T) {
	f := Failover{From: 1, Cause: consensus.CauseDiskHung, LastContact: t0, Detection: time.Millisecond, FirstWrite: 5 * time.Millisecond, StalledFor: 500 * time.Millisecond}
	lastHealthy, detection, write := f.Times()
	if !lastHealthy.Equal(t0.Add(-f.StalledFor)) || detection != 501*time.Millisecond || write != 505*time.Millisecond {
		t.Errorf("got %v, %v, %v", lastHealthy, detection, write)
	}
	f.Cause = consensus.CauseFrozen
	if _, detection, write = f.Times(); detection != f.Detection || write != f.FirstWrite {
		t.Errorf("frozen: got %v, %v; want the times unchanged", detection, write)
	}
}
