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

// Disk is what the stores of one host share: room, the memory of their heads, and the turn to
// merge. Any goroutine may use it.
type Disk struct {
	space   func() (free, size uint64)
	merging chan struct{} // holds a token while a store merges or sweeps
	// LogBytes, unless zero, is how much of its log a store should hold at most: with more it flushes
	// within seconds. It is set before the first one opens.
	LogBytes uint64

	size      atomic.Uint64 // at the last look
	tight     atomic.Bool
	reserved  atomic.Int64 // by flushes and merges under way
	heads     atomic.Int64 // weight of what is not flushed
	records   atomic.Int64 // bytes
	memory    atomic.Int64 // see RecordMemory
	written   atomic.Int64 // to files, ever
	lingering atomic.Int64 // files that only views still need
	repaired  atomic.Int64 // files
	// clock is the weight of all that was ever applied. Stores flush by it, and not each by its
	// own: that bounds the memory of a host, its replay, and the log that an idle group holds.
	clock atomic.Int64
}

// NewDisk describes a disk. space says how many bytes it has free and in all; nil, or a size of
// zero, is a disk without an end.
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

// fileBytes bounds a file. To free room in it takes as much room, and some seconds.
func (d *Disk) fileBytes() int64 { return int64(min(d.size.Load()/64, 512<<20)) }

// flushBytes is how far the clock goes until a head is flushed: about a second of replay.
func (d *Disk) flushBytes() int64 { return min(d.fileBytes(), 64<<20) }

// Needed is how many bytes must stay free so that all stores can flush, and one file can be
// written again without its garbage.
func (d *Disk) Needed() uint64 {
	return uint64(max(d.heads.Load(), 2*d.flushBytes()) + d.records.Load() + d.fileBytes())
}

// RecordMemory returns the sum of Store.RecordMemory over all open stores.
func (d *Disk) RecordMemory() int64 { return d.memory.Load() }

// Written is how many bytes flushes and merges have written.
func (d *Disk) Written() uint64 { return uint64(d.written.Load()) }

// Repaired is how many damaged files were written again.
func (d *Disk) Repaired() uint64 { return uint64(d.repaired.Load()) }

// SetTight says whether room is short. While it is, stores flush every second, so that the log
// can go; they sweep even little garbage, and do not rest.
func (d *Disk) SetTight(tight bool) { d.tight.Store(tight) }

// Tight reports whether room is short.
func (d *Disk) Tight() bool { return d.tight.Load() }

// reserve sets room aside until release is called, if spare bytes stay free beside it. The
// error is an ENOSPC.
func (d *Disk) reserve(bytes, spare int64) (release func(), err error) {
	release = func() { d.reserved.Add(-bytes) }
	if want, free := d.reserved.Add(bytes)+spare, d.free(); want > free {
		release()
		return nil, fmt.Errorf("%d bytes are needed, %d are free: %w", want, free, syscall.ENOSPC)
	}
	return release, nil
}

// IsShortage reports whether an error is for want of room or of descriptors: nothing is lost,
// and a later try may succeed.
func IsShortage(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// pacer makes work in the background rest for as long as it has worked: it has time, and those
// who write to this host have none.
type pacer struct {
	ctx   context.Context //nolint:containedctx // as long as the work that it paces
	hurry func() bool
	since time.Time
}

// turn is how long work goes on at a stretch.
const turn = time.Millisecond

func newPacer(ctx context.Context, hurry func() bool) *pacer { return &pacer{ctx, hurry, time.Now()} }

func always() bool { return true }

// step is called between small steps of the work. It fails once that is to end.
func (p *pacer) step() error {
	worked := time.Since(p.since)
	if worked < turn {
		return nil
	}
	if p.hurry() {
		worked = 0
	}
	err := loop.Pause(p.ctx, min(worked, 10*turn)) // what took longer was waiting
	p.since = time.Now()
	return err
}

// input is a file that is read.
type input interface {
	io.ReaderAt
	io.Closer
}

// uncached is a file as the disk has it, not as it is in the page cache.
type uncached struct {
	*os.File
	memory []byte // aligned
}

// alignment is that of memory, offset and length of such a read: no less than any disk wants.
const alignment = 4096

func openInput(path string, pastCache bool) (input, error) {
	if pastCache {
		if fd, err := os.OpenFile(path, os.O_RDONLY|directFlag, 0); err == nil {
			return &uncached{File: fd}, nil
		} // some file systems have no other way than through the cache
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
	case got%alignment != 0 && errors.Is(err, syscall.EINVAL): // package os has asked for more, behind the end
		return n, io.EOF
	default:
		return n, err
	}
}

// readUncached reads a whole file in pieces, after each of which rest is called.
func readUncached(path string, rest func(bytes int) error) (content []byte, err error) {
	in, err := openInput(path, true)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	for err == nil {
		var n int
		at := len(content)
		content = slices.Grow(content, scrubPiece)
		n, err = in.ReadAt(content[at:at+scrubPiece], int64(at))
		if content = content[:at+n]; errors.Is(err, io.EOF) {
			return content, rest(n)
		} else if err == nil {
			err = rest(n)
		}
	}
	return nil, err
}
