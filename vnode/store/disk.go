package store

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file keeps the stores of a host from filling its disk or its memory. A flush or compaction
// reserves disk space here before it writes, and each store reports the weight of its head, that is,
// of its unflushed data. The counters are atomic, so there is no lock.
//
// Weight is one figure, in bytes, for what unflushed data costs in log space, replay time and
// memory. Store.Commit computes it for each batch of log entries:
//
//	size of the entries + a fixed cost per entry and per block
//	+ memory to decode overlapping blocks and the texts of small blocks

// A Disk holds the resources shared by the stores of one host: disk space, the memory budget of
// the heads, the cache of page lists, and the compaction token. It is safe for concurrent use.
type Disk struct {
	space           func() (free, size uint64)
	compactionToken chan struct{} // holds a token while a store compacts
	packingTokens   chan struct{} // holds one for each flush that is packing its rows
	pageLists       pageListCache
	// LogBytes, if not zero, limits the log that a store retains: above it, the store flushes
	// within seconds. It must be set before the first store is opened.
	LogBytes uint64
	// Lull, if not nil, interrupts the work that is not urgent. It must be set before the first store is opened.
	Lull *loop.Lull

	size          atomic.Uint64 // capacity in bytes, as of the last call of free
	lowSpace      atomic.Bool   // set by SetLowSpace
	reserved      atomic.Int64  // bytes reserved by running flushes and compactions
	written       atomic.Int64  // bytes written by finished flushes and compactions
	obsoleteInUse atomic.Int64  // files that compaction has replaced but a reader still holds
	repaired      atomic.Int64  // damaged files that compactions and scrubs have replaced

	// Besides rows, each store has key-value records, such as table definitions. They stay in
	// memory, and a flush may write all of them. These are the totals of the open stores.
	recordDiskBytes atomic.Int64 // size on disk; updated by Store.Commit
	recordHeapBytes atomic.Int64 // estimated heap size; updated by Store.Set and Store.Delete

	// Store.Commit adds the weight of each batch to both of these.
	unflushedWeight atomic.Int64 // a flush subtracts the weight that it has written
	appliedWeight   atomic.Int64 // never decreases; its growth schedules the flushes of all stores
}

// maxPackingStores bounds the memory of flushes. Those of all stores become due together, and merging
// wide rows takes about 60 MB in each.
const maxPackingStores = 4

// NewDisk returns a Disk. space returns the free and total bytes. If space is nil or returns a
// size of zero, the disk is unlimited.
func NewDisk(space func() (free, size uint64)) *Disk {
	d := &Disk{space: space, compactionToken: make(chan struct{}, 1), packingTokens: make(chan struct{}, maxPackingStores)}
	d.pageLists = pageListCache{maxBytes: defaultPageListBytes, lists: map[*file]*fileIndex{}}
	d.free()
	return d
}

// LimitIndexCache sets the memory for cached page lists and index pages. It must be called before the first store is opened.
func (d *Disk) LimitIndexCache(bytes int64) { d.pageLists.maxBytes = bytes }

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

// maxFileBytes returns the size limit of a row file: 1/64 of the disk, and at most 512 MiB. Deleted
// rows are removed by copying their file, so this bounds the free space and the time that it takes.
func (d *Disk) maxFileBytes() int64 { return int64(min(d.size.Load()/64, 512<<20)) }

// flushWeight returns the weight that the whole host may apply after the first write to a head,
// before that head is due for a flush. Writes to other stores count too, so that an idle store does
// not keep the shared WAL from being truncated. Replaying 64 MiB takes about a second.
func (d *Disk) flushWeight() int64 { return min(d.maxFileBytes(), 64<<20) }

// Needed returns the number of bytes that must stay free. It allows all stores to flush their heads
// and records, and one file to be copied without its deleted rows. The heads count as at least two
// flushes, because new rows arrive while one flush runs.
func (d *Disk) Needed() uint64 {
	return uint64(max(d.unflushedWeight.Load(), 2*d.flushWeight()) + d.recordDiskBytes.Load() + d.maxFileBytes())
}

// RecordMemory returns the estimated heap bytes of the key-value records of all open stores.
func (d *Disk) RecordMemory() int64 { return d.recordHeapBytes.Load() }

// Written returns the number of bytes written by flushes and compactions.
func (d *Disk) Written() uint64 { return uint64(d.written.Load()) }

// Repaired returns the number of damaged files that were rewritten.
func (d *Disk) Repaired() uint64 { return uint64(d.repaired.Load()) }

// SetLowSpace sets whether disk space is low. While it is, stores flush every second so that the log
// can be compacted, reclaim even small amounts of garbage, and are not throttled.
func (d *Disk) SetLowSpace(low bool) { d.lowSpace.Store(low) }

// LowSpace reports whether disk space is low.
func (d *Disk) LowSpace() bool { return d.lowSpace.Load() }

// PauseCompaction keeps all stores from compacting until resume is called. It first waits for the
// running compaction step, if there is one.
func (d *Disk) PauseCompaction() (resume func()) {
	d.compactionToken <- struct{}{}
	return func() { <-d.compactionToken }
}

// reserve sets aside bytes of disk space until release is called. The free space must cover all
// reservations, including this one, plus a margin of spare bytes. Otherwise reserve returns an error
// that wraps ENOSPC.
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
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) ||
		errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
