package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file has three subjects: the accounting of disk space and memory across the stores of a host
// (Disk), the throttle of background work, and direct I/O for scrubs. The weight of unflushed data
// is its cost in log space, replay and memory, in bytes; see head.go.

// A Disk holds the resources shared by the stores of one host: disk space, the memory budget of
// the heads, and the compaction token. It is safe for concurrent use.
type Disk struct {
	space   func() (free, size uint64)
	merging chan struct{} // holds a token while a store compacts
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
	// clock is the total weight applied by all stores. Stores schedule flushes by this shared
	// counter, which bounds the host's memory, its replay time, and the log that an idle group
	// retains.
	clock atomic.Int64
}

// NewDisk returns a Disk. space returns the free and total bytes. If space is nil or returns a
// size of zero, the disk is unlimited.
func NewDisk(space func() (free, size uint64)) *Disk {
	d := &Disk{space: space, merging: make(chan struct{}, 1)}
	d.free()
	return d
}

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

// flushBytes returns how far clock advances before a head is flushed: about a second of replay.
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

// throttle slows background work in favour of client writes. It sleeps for as long as the work has
// run, unless urgent returns true.
type throttle struct {
	ctx    context.Context //nolint:containedctx // lives only as long as the throttled work
	urgent func() bool
	since  time.Time
}

// workSlice is how long work runs between pauses.
const workSlice = time.Millisecond

func newThrottle(ctx context.Context, urgent func() bool) *throttle {
	return &throttle{ctx, urgent, time.Now()}
}

func always() bool { return true }

// step is called between small units of work and may sleep. It returns an error if the work is
// cancelled.
func (p *throttle) step() error {
	worked := time.Since(p.since)
	if worked < workSlice {
		return nil
	}
	if p.urgent() {
		worked = 0
	}
	err := loop.Pause(p.ctx, min(worked, 10*workSlice)) // any longer time was spent waiting, not working
	p.since = time.Now()
	return err
}

// input is a file opened for reading.
type input interface {
	io.ReaderAt
	io.Closer
}

// uncached is a file opened for direct I/O, which bypasses the page cache.
type uncached struct {
	*os.File
	memory []byte // aligned buffer
}

// alignment applies to the buffer, offset and length of a direct read. It suffices for any disk.
const alignment = 4096

func openInput(path string, direct bool) (input, error) {
	if direct {
		if fd, err := os.OpenFile(path, os.O_RDONLY|directFlag, 0); err == nil {
			return &uncached{File: fd}, nil
		} // some file systems do not support direct I/O
	}
	fd, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return fd, nil
}

// ReadAt implements io.ReaderAt.
func (u *uncached) ReadAt(dst []byte, offset int64) (int, error) {
	before := int(offset % alignment)
	size := (before + len(dst) + alignment - 1) / alignment * alignment
	if len(u.memory) < size {
		u.memory = make([]byte, size+alignment)
		u.memory = u.memory[-uintptr(unsafe.Pointer(&u.memory[0]))%alignment:]
	}
	got, err := u.File.ReadAt(u.memory[:size], offset-int64(before))
	switch n := copy(dst, u.memory[min(before, got):got]); {
	case n == len(dst):
		return n, nil
	case got%alignment != 0 && errors.Is(err, syscall.EINVAL): // package os retried the short read at an unaligned offset
		return n, io.EOF
	default:
		return n, err
	}
}

// readUncached reads a whole file with direct I/O. It calls pause after each chunk.
func readUncached(path string, pause func(bytes int) error) (content []byte, err error) {
	in, err := openInput(path, true)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	for err == nil {
		var n int
		at := len(content)
		content = slices.Grow(content, scrubChunkBytes)
		n, err = in.ReadAt(content[at:at+scrubChunkBytes], int64(at))
		if content = content[:at+n]; errors.Is(err, io.EOF) {
			return content, pause(n)
		} else if err == nil {
			err = pause(n)
		}
	}
	return nil, err
}
