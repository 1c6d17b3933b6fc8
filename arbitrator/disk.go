package arbitrator

import (
	"fmt"
	"slices"
	"strings"
	"time"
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
