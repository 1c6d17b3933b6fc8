package store

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"syscall"
)

// This file accounts for disk space and memory across the stores of a host. A head is the unflushed
// data of one store, and its weight is its cost in log space, replay and memory, in bytes. The
// counters are atomic, so there is no lock. Flushes and compactions reserve their disk space here
// before they write.

// A Disk holds the resources shared by the stores of one host: disk space, the memory budget of
// the heads, and the compaction token. It is safe for concurrent use.
type Disk struct {
	space      func() (free, size uint64)
	compacting chan struct{} // holds a token while a store compacts
	// LogBytes, if not zero, limits the log that a store retains: above it, the store flushes
	// within seconds. It must be set before the first store is opened.
	LogBytes uint64

	size          atomic.Uint64 // disk size at the last check
	lowSpace      atomic.Bool
	reserved      atomic.Int64 // bytes reserved by running flushes and merges
	heads         atomic.Int64 // total weight of unflushed data
	records       atomic.Int64 // total size of the records, in bytes
	memory        atomic.Int64 // see RecordMemory
	written       atomic.Int64 // total bytes written to files
	obsoleteInUse atomic.Int64 // replaced files that views still reference
	repaired      atomic.Int64 // number of repaired files
	// applied is the total weight applied by all stores. Stores schedule flushes by this shared
	// counter, which bounds the host's memory, its replay time, and the log that an idle group
	// retains.
	applied atomic.Int64
}

// NewDisk returns a Disk. space returns the free and total bytes. If space is nil or returns a
// size of zero, the disk is unlimited.
func NewDisk(space func() (free, size uint64)) *Disk {
	d := &Disk{space: space, compacting: make(chan struct{}, 1)}
	d.free()
	return d
}

// free returns the free bytes on the disk and updates d.size.
func (d *Disk) free() int64 {
	var free, size uint64
	if d.space != nil {
		free, size = d.space()
	}
	if size == 0 {
		free, size = math.MaxInt64, math.MaxInt64
	}
	d.size.Store(size)
	return int64(min(free, math.MaxInt64))
}

// fileBytes returns the size limit of a file. Reclaiming space in a file needs as much free space
// and takes a few seconds.
func (d *Disk) fileBytes() int64 { return int64(min(d.size.Load()/64, 512<<20)) }

// flushBytes returns how far applied advances before a head is flushed: about a second of replay.
func (d *Disk) flushBytes() int64 { return min(d.fileBytes(), 64<<20) }

// Needed returns the number of bytes that must stay free so that all stores can flush and one
// file can be rewritten without its garbage.
func (d *Disk) Needed() uint64 {
	return uint64(max(d.heads.Load(), 2*d.flushBytes()) + d.records.Load() + d.fileBytes())
}

// RecordMemory returns the sum of Store.RecordMemory over all open stores.
func (d *Disk) RecordMemory() int64 { return d.memory.Load() }

// Written returns the number of bytes written by flushes and merges.
func (d *Disk) Written() uint64 { return uint64(d.written.Load()) }

// Repaired returns the number of damaged files that were rewritten.
func (d *Disk) Repaired() uint64 { return uint64(d.repaired.Load()) }

// SetLowSpace sets whether disk space is low. While it is, stores flush every second so that the log
// can be compacted, reclaim even small amounts of garbage, and are not throttled.
func (d *Disk) SetLowSpace(low bool) { d.lowSpace.Store(low) }

// LowSpace reports whether disk space is low.
func (d *Disk) LowSpace() bool { return d.lowSpace.Load() }

// reserve reserves disk space until release is called. It returns an error wrapping ENOSPC unless
// spare further bytes remain free.
func (d *Disk) reserve(bytes, spare int64) (release func(), err error) {
	release = func() { d.reserved.Add(-bytes) }
	if want, free := d.reserved.Add(bytes)+spare, d.free(); want > free {
		release()
		return nil, fmt.Errorf("%d bytes are needed, %d are free: %w", want, free, syscall.ENOSPC)
	}
	return release, nil
}

// IsShortage reports whether err is caused by a lack of disk space or file descriptors. No data
// is lost in that case, and a retry may succeed.
func IsShortage(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
