package arbitrator

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file reports the condition of the arbitrator's disk for status output and the log. No vote
// depends on it. Server.disk combines the age of the oldest pending batch, which the server's loop
// owns, with the atomic fields of diskMonitor.

// hungSyncThreshold is how long a write may wait before the disk is considered hung. A slow disk must
// still vote, and a write can wait for two syncs of 2 s (R47 in docs/internals/quorum.md).
const hungSyncThreshold = 4500 * time.Millisecond

// DiskState describes whether the arbitrator's disk accepts writes.
type DiskState uint8

// The states of a disk.
const (
	DiskUnknown DiskState = iota // a state from a newer version
	DiskOK
	DiskFull  // full, but voting continues by overwriting old records
	DiskStuck // full, with no old records left to overwrite
	DiskHung  // a sync does not return
)

var diskStates = [...]string{"unknown", "ok", "full", "full and stuck", "hung"}

// String returns the name of the state in /status.
func (s DiskState) String() string { return diskStates[s] }

// Disk is the condition of the arbitrator's disk. In /status it is one string: "ok", "full",
// "full and stuck for 3s" or "hung for 3s".
type Disk struct {
	State DiskState
	For   time.Duration // the age of the oldest write, if the disk is stuck or hung
}

// writable reports whether the disk accepts the writes that responses depend on.
func (d Disk) writable() bool { return d.State == DiskOK || d.State == DiskFull }

// full reports whether the disk is out of space, writable or not.
func (d Disk) full() bool { return d.State == DiskFull || d.State == DiskStuck }

// String returns the state and, if the disk is stuck or hung, for how long.
func (d Disk) String() string {
	if d.For == 0 {
		return d.State.String()
	}
	return fmt.Sprintf("%v for %v", d.State, d.For)
}

// MarshalText implements encoding.TextMarshaler.
func (d Disk) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Disk) UnmarshalText(text []byte) (err error) {
	state, age, waits := strings.Cut(string(text), " for ")
	*d = Disk{State: DiskState(max(slices.Index(diskStates[:], state), 0))}
	if waits && d.State != DiskUnknown {
		d.For, err = time.ParseDuration(age)
	}
	return err
}

// disk returns the condition of the disk. Only the server's loop may call it. An overdue write means
// a stuck disk if the WAL is out of space (diskMon.walFull), and a hung disk otherwise.
func (s *Server) disk() Disk {
	if len(s.pending) > 0 {
		if age := time.Since(s.pending[0].since); age > hungSyncThreshold {
			d := Disk{State: DiskHung, For: age.Round(100 * time.Millisecond)}
			if s.diskMon.walFull.Load() {
				d.State = DiskStuck
			}
			return d
		}
	}

	if s.diskMon.walFull.Load() || s.diskMon.low.Load() {
		return Disk{State: DiskFull}
	}
	return Disk{State: DiskOK}
}

const (
	// minFreeBytes is one segment plus the space that the WAL leaves for other users. With less
	// free space, the WAL overwrites old segments instead of creating new ones.
	minFreeBytes = 20 << 20
	// diskPollInterval is the polling interval for free space. It affects only reporting.
	diskPollInterval = time.Second
)

// diskMonitor monitors free disk space. The arbitrator keeps working on a full disk, so WAL errors would
// come too late to warn an operator.
//
// Querying a hung disk may block, so only run does that, never the server's loop.
type diskMonitor struct {
	disk wal.SpaceReporter // nil if free space is unavailable; it is then assumed sufficient
	log  *slog.Logger
	low  atomic.Bool   // free space has fallen below minFreeBytes; see updateLow
	free atomic.Uint64 // bytes; zero until the first poll
	// walFull is true while the WAL is out of space and uses its reserve. The wal.Writer sets it.
	walFull atomic.Bool
}

// run polls the free space until ctx ends.
func (m *diskMonitor) run(ctx context.Context) {
	if m.disk == nil {
		return
	}
	for range loop.NowAndEvery(ctx, diskPollInterval) {
		if free, err := m.disk.FreeBytes(); err == nil {
			m.free.Store(free)
			m.updateLow(free)
		}
	}
}

// updateLow updates and logs the disk-full state. To avoid flapping, the state clears only when the free
// space exceeds minFreeBytes by a quarter.
func (m *diskMonitor) updateLow(free uint64) {
	was, threshold := m.low.Load(), uint64(minFreeBytes)
	if was {
		threshold += threshold / 4
	}
	low := free < threshold
	if low == was {
		return
	}

	m.low.Store(low)
	if low {
		m.log.Error("disk full, voting continues by overwriting old records: "+
			"free space on the disk, but delete nothing in the data directory",
			"free_mib", free>>20, "needed_mib", minFreeBytes*5/4>>20)
	} else {
		m.log.Info("disk space available again", "free_mib", free>>20)
	}
}
