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

// hungAfter is when a sync that has not returned is called a hung disk (R43).
const hungAfter = 500 * time.Millisecond

// DiskState says whether the disk of the votes takes writes.
type DiskState uint8

// The states of a disk.
const (
	DiskUnknown DiskState = iota // a newer program has named a state that this one lacks
	DiskOK
	DiskFull  // the arbitrator still votes: it writes over its own old records
	DiskStuck // full, and no such record is left
	DiskHung  // a sync does not return
)

var diskStates = [...]string{"unknown", "ok", "full", "full and stuck", "hung"}

func (s DiskState) String() string { return diskStates[s] }

// Disk is the condition of the disk of the votes. In /status it is one string:
// "ok", "full", "full and stuck for 3s" or "hung for 3s".
type Disk struct {
	State DiskState
	For   time.Duration // the age of the oldest write, if the disk is stuck or hung
}

// writable reports whether the disk takes what must be on it before an answer.
func (d Disk) writable() bool { return d.State == DiskOK || d.State == DiskFull }

// full reports whether the disk has no room, writable or not.
func (d Disk) full() bool { return d.State == DiskFull || d.State == DiskStuck }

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

// disk is called by the loop.
func (s *Server) disk() Disk {
	if len(s.pending) > 0 {
		if age := time.Since(s.pending[0].since); age > hungAfter {
			d := Disk{State: DiskHung, For: age.Round(100 * time.Millisecond)}
			if s.room.reserve.Load() {
				d.State = DiskStuck
			}
			return d
		}
	}
	if s.room.reserve.Load() || s.room.none.Load() {
		return Disk{State: DiskFull}
	}
	return Disk{State: DiskOK}
}

const (
	// leastRoom is a segment and what the log leaves for others: with less it makes
	// no new segments and writes over its old ones.
	leastRoom = 20 << 20
	// roomEvery is how soon an operator sees that the disk is full. Nothing else
	// depends on it.
	roomEvery = time.Second
)

// room says whether the disk has any left. An arbitrator goes on without, so its
// log does not tell in time for an operator to help.
//
// A disk that hangs may hold up who asks it. So that is run, never the loop.
type room struct {
	disk wal.Roomy // nil: it can't be asked, and is taken for one with room
	log  *slog.Logger
	none atomic.Bool
	free atomic.Uint64 // bytes; zero until the disk has been asked
	// reserve: the log has met the end of the disk and lives on its reserve.
	reserve atomic.Bool
}

// run looks until ctx ends.
func (r *room) run(ctx context.Context) {
	if r.disk == nil {
		return
	}
	for range loop.NowAndEvery(ctx, roomEvery) {
		if free, err := r.disk.Room(); err == nil {
			r.free.Store(free)
			r.note(free)
		}
	}
}

// note has the room grow by a quarter before it is enough again, so that a disk at
// the edge does not flap.
func (r *room) note(free uint64) {
	was, least := r.none.Load(), uint64(leastRoom)
	if was {
		least += least / 4
	}
	none := free < least
	if none == was {
		return
	}
	r.none.Store(none)
	if none {
		r.log.Error("disk full: votes go on, over old records; free space on its disk, but delete nothing in the data directory", "free_mib", free>>20, "wanted_mib", leastRoom*5/4>>20)
	} else {
		r.log.Info("disk has room again", "free_mib", free>>20)
	}
}
