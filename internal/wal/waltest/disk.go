package waltest

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// sectorBytes is the unit that a disk writes atomically.
const sectorBytes = 512

// ErrDead is returned by every operation between a crash caused by DieAfter and the next Kill or
// PowerOff. A handle opened before a crash returns it permanently.
var ErrDead = errors.New("the simulated process has crashed")

// A Disk is an in-memory directory that implements wal.FS. It simulates two kinds of crash. After a
// process crash, all written data remains. After a power failure, any subset of the unsynced
// sectors, file lengths and directory changes is lost.
//
// A Disk is deterministic for a given seed and sequence of calls. It is safe for concurrent use,
// but the results then depend on the order of the calls.
type Disk struct {
	mu         sync.Mutex
	random     *rand.Rand
	files      map[string]*inode // the directory as processes see it
	durable    map[string]*inode // the durable directory
	names      []nameChange      // unsynced changes from durable to files
	generation int               // number of crashes; invalidates older handles
	dead       bool              // DieAfter has crashed the process; see ErrDead
	locked     bool              // the directory lock is held

	opsUntilCrash int   // if positive, operations left until the process crashes
	capacity      int64 // in bytes; zero means no limit
	failSyncs     int   // number of upcoming syncs that fail
	ops           int   // modifying operations so far

	lastWritten *inode // the file of the last write
	lastEnd     int64  // the offset after that write
}

// inode is one file. Its visible content equals its durable content with writes applied, unless a
// sync has failed.
type inode struct {
	visible []byte
	durable []byte
	writes  []write // since the last sync, in order
	data    []byte  // concatenated data of writes
	bad     []int64 // offsets of the unreadable pages
}

// pageBytes is the unit in which the kernel reads a file.
const pageBytes = 4 << 10

// overwriteBad repairs the unreadable pages that a write of [from, to) covers entirely. As in a real kernel, the write
// fails if it covers only a part of one, because the rest would have to be read.
func (f *inode) overwriteBad(from, to int64) (ok bool) {
	f.bad = slices.DeleteFunc(f.bad, func(page int64) bool { return from <= page && page+pageBytes <= to })
	return !f.hasBad(from, to)
}

func (f *inode) hasBad(from, to int64) bool {
	return slices.ContainsFunc(f.bad, func(page int64) bool { return page < to && from < page+pageBytes })
}

// write is the file range of one unsynced write. Its content is in inode.data.
type write struct {
	off   int64
	bytes int
}

// drainWrites calls do with the offset and data of every write since the last sync, then clears the list.
func (f *inode) drainWrites(do func(off int64, data []byte)) {
	rest := f.data
	for _, w := range f.writes {
		do(w.off, rest[:w.bytes])
		rest = rest[w.bytes:]
	}
	f.clearWrites()
}

func (f *inode) clearWrites() { f.writes, f.data = f.writes[:0], f.data[:0] }

// nameChange is a change of the directory that is not durable yet.
type nameChange struct {
	from, to string // from == "": created; to == "": removed
	file     *inode
}

// NewDisk returns an empty disk.
func NewDisk(seed uint64) *Disk {
	return &Disk{
		random: rand.New(rand.NewPCG(seed, 0x77616c)),
		files:  make(map[string]*inode), durable: make(map[string]*inode),
	}
}

// Kill simulates a process crash. Handles and the lock become invalid, and written data remains.
func (d *Disk) Kill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.killLocked()
	d.reviveLocked()
}

// PowerOff simulates a power failure. It is like Kill, but also loses a random subset of the
// unsynced changes.
func (d *Disk) PowerOff() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.killLocked()
	d.loseLocked()
	d.reviveLocked()
}

// DieAfter crashes the process during the n-th mutating operation from now; 0 cancels this. Dead
// reports whether the crash has happened. All operations then fail until Kill or PowerOff selects
// the kind of crash.
func (d *Disk) DieAfter(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opsUntilCrash = n
}

// Dead reports whether the crash scheduled by DieAfter has happened.
func (d *Disk) Dead() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dead
}

// Operations returns the number of mutating operations so far.
func (d *Disk) Operations() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ops
}

// SetCapacity limits the total size of all files; 0 means no limit. Existing data is kept.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = bytes
}

// Used returns the total size of all files.
func (d *Disk) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.usedLocked()
}

// FailSyncs makes the next n file syncs fail. As in a real kernel, the affected data is then
// treated as clean, although it never reaches the disk.
func (d *Disk) FailSyncs(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failSyncs = n
}

// Corrupt permanently XORs the byte at off in a file with flip.
func (d *Disk) Corrupt(name string, off int64, flip byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.files[name]
	if f == nil || off >= int64(len(f.visible)) {
		return fmt.Errorf("no byte %d in %s", off, name)
	}
	f.visible[off] ^= flip
	if off < int64(len(f.durable)) {
		f.durable[off] ^= flip
	}
	return nil
}

// MakeUnreadable makes reads of the page of a file that holds off fail with EIO, until that page is overwritten.
func (d *Disk) MakeUnreadable(name string, off int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[name].bad = append(d.files[name].bad, off-off%pageBytes)
}

// Content returns a copy of the visible content of a file, or nil if it does not exist.
func (d *Disk) Content(name string) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f := d.files[name]; f != nil {
		return slices.Clone(f.visible)
	}
	return nil
}

// LastWrite returns the file that was last written to, and the offset after that write. The name is
// empty if that file no longer exists.
func (d *Disk) LastWrite() (name string, end int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, f := range d.files {
		if f == d.lastWritten {
			return name, d.lastEnd
		}
	}
	return "", 0
}

// Clone returns a copy of the disk that uses seed for its random decisions.
func (d *Disk) Clone(seed uint64) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()

	c := NewDisk(seed)
	copies := make(map[*inode]*inode)
	clone := func(f *inode) *inode {
		if f != nil && copies[f] == nil {
			copies[f] = &inode{
				visible: slices.Clone(f.visible),
				durable: slices.Clone(f.durable),
				writes:  slices.Clone(f.writes),
				data:    slices.Clone(f.data),
				bad:     slices.Clone(f.bad),
			}
		}
		return copies[f]
	}

	for name, f := range d.files {
		c.files[name] = clone(f)
	}
	for name, f := range d.durable {
		c.durable[name] = clone(f)
	}
	for _, n := range d.names {
		c.names = append(c.names, nameChange{from: n.from, to: n.to, file: clone(n.file)})
	}
	c.capacity = d.capacity
	return c
}

func (d *Disk) killLocked() {
	d.generation++
	d.locked = false
}

func (d *Disk) reviveLocked() { d.dead, d.opsUntilCrash = false, 0 }

// loseLocked randomly selects the unsynced changes that survive a power failure.
func (d *Disk) loseLocked() {
	mode := d.random.IntN(4) // 0: keep nothing, 1: keep everything, otherwise: keep a random subset
	keep := func() bool { return mode == 1 || mode > 1 && d.random.IntN(2) == 0 }
	inOrder := d.random.IntN(2) == 0 // a journal loses only the latest directory changes

	for _, n := range d.names {
		if keep() {
			n.apply(d.durable)
		} else if inOrder {
			break
		}
	}
	d.names = nil
	d.files = maps.Clone(d.durable)

	// The order is fixed, so that a seed always loses the same sectors.
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		d.files[name].lose(keep)
	}
}

// lose discards the unsynced writes, except for the sectors for which keep returns true.
func (f *inode) lose(keep func() bool) {
	f.drainWrites(func(off int64, data []byte) {
		end := off + int64(len(data))
		if end > int64(len(f.durable)) && keep() {
			f.durable = extend(f.durable, end) // the length can be durable before the data
		}
		for at := off; at < end; {
			next := min(end, (at/sectorBytes+1)*sectorBytes)
			if keep() {
				f.durable = extend(f.durable, next)
				copy(f.durable[at:next], data[at-off:])
			}
			at = next
		}
	})
	f.visible = append(f.visible[:0], f.durable...)
}

func extend(b []byte, n int64) []byte {
	if n > int64(len(b)) {
		b = append(b, make([]byte, n-int64(len(b)))...)
	}
	return b
}

func (n nameChange) apply(names map[string]*inode) {
	if n.from != "" {
		if names[n.from] != n.file {
			return // an earlier change to this file was lost
		}
		delete(names, n.from)
	}
	if n.to != "" {
		names[n.to] = n.file
	}
}

// survivesOpLocked counts a mutating operation. It returns false if the process crashes during it.
func (d *Disk) survivesOpLocked() bool {
	d.ops++
	if d.opsUntilCrash == 0 {
		return true
	}
	d.opsUntilCrash--
	if d.opsUntilCrash == 0 {
		d.dead = true
	}
	return d.opsUntilCrash > 0
}

func (d *Disk) usedLocked() int64 {
	var n int64
	for _, f := range d.files {
		n += int64(len(f.visible))
	}
	return n
}

// hasSpaceLocked reports whether files may grow by n bytes.
func (d *Disk) hasSpaceLocked(n int64) bool {
	return n <= 0 || d.capacity == 0 || d.usedLocked()+n <= d.capacity
}

// Lock implements wal.FS.
func (d *Disk) Lock() (io.Closer, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.dead:
		return nil, ErrDead
	case d.locked:
		return nil, errors.New("the disk is in use by another process")
	}
	d.locked = true
	return &lock{disk: d, generation: d.generation}, nil
}

type lock struct {
	disk       *Disk
	generation int
}

func (l *lock) Close() error {
	l.disk.mu.Lock()
	defer l.disk.mu.Unlock()
	if l.generation == l.disk.generation {
		l.disk.locked = false
	}
	return nil
}

// List implements wal.FS.
func (d *Disk) List() ([]wal.FileInfo, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dead {
		return nil, ErrDead
	}
	var list []wal.FileInfo
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		list = append(list, wal.FileInfo{Name: name, Size: int64(len(d.files[name].visible))})
	}
	return list, nil
}

// Create implements wal.FS.
func (d *Disk) Create(name string) (wal.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.dead || !d.survivesOpLocked():
		return nil, ErrDead
	case d.files[name] != nil:
		return nil, fmt.Errorf("create %s: %w", name, syscall.EEXIST)
	case !d.hasSpaceLocked(1):
		return nil, fmt.Errorf("create %s: %w", name, syscall.ENOSPC)
	}
	f := &inode{}
	d.changeNameLocked(nameChange{to: name, file: f})
	return &handle{disk: d, generation: d.generation, file: f, name: name}, nil
}

func (d *Disk) changeNameLocked(n nameChange) {
	n.apply(d.files)
	d.names = append(d.names, n)
}

// Open implements wal.FS.
func (d *Disk) Open(name string) (wal.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.dead:
		return nil, ErrDead
	case d.files[name] == nil:
		return nil, fmt.Errorf("open %s: %w", name, syscall.ENOENT)
	}
	return &handle{disk: d, generation: d.generation, file: d.files[name], name: name}, nil
}

// Rename implements wal.FS.
func (d *Disk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.dead || !d.survivesOpLocked():
		return ErrDead
	case d.files[from] == nil:
		return fmt.Errorf("rename or remove %s: %w", from, syscall.ENOENT)
	}
	d.changeNameLocked(nameChange{from: from, to: to, file: d.files[from]})
	return nil
}

// Remove implements wal.FS.
func (d *Disk) Remove(name string) error { return d.Rename(name, "") }

// SyncDir implements wal.FS.
func (d *Disk) SyncDir() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dead || !d.survivesOpLocked() {
		return ErrDead
	}
	for _, n := range d.names {
		n.apply(d.durable)
	}
	d.names = nil
	return nil
}

// Path implements wal.FS.
func (d *Disk) Path(name string) string { return "disk/" + name }

// handle is an open file. It is valid until the next crash.
type handle struct {
	disk       *Disk
	generation int
	file       *inode
	name       string
}

func (h *handle) aliveLocked() bool { return !h.disk.dead && h.generation == h.disk.generation }

// ReadAt implements wal.File.
func (h *handle) ReadAt(b []byte, off int64) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if !h.aliveLocked() {
		return 0, ErrDead
	}
	if off >= int64(len(h.file.visible)) {
		return 0, io.EOF
	}
	if h.file.hasBad(off, off+int64(len(b))) {
		return 0, fmt.Errorf("read %s: %w", h.name, syscall.EIO)
	}

	n := copy(b, h.file.visible[off:])
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt implements wal.File.
func (h *handle) WriteAt(b []byte, off int64) (int, error) {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if !h.aliveLocked() {
		return 0, ErrDead
	}
	if len(b) == 0 {
		return 0, nil
	}
	if !h.file.overwriteBad(off, off+int64(len(b))) {
		return 0, fmt.Errorf("write %s: %w", h.name, syscall.EIO)
	}

	var err error
	if !d.survivesOpLocked() {
		b, err = d.tornLocked(b, off), ErrDead
	} else if !d.hasSpaceLocked(off + int64(len(b)) - int64(len(h.file.visible))) {
		err = fmt.Errorf("write %s: %w", h.name, syscall.ENOSPC)
		b = b[:max(0, min(int64(len(b)), int64(len(h.file.visible))-off))]
	}

	h.file.write(b, off)
	d.lastWritten, d.lastEnd = h.file, off+int64(len(b))
	return len(b), err
}

// tornLocked returns the prefix of a write that completes before a crash. The prefix ends at a
// random sector boundary.
func (d *Disk) tornLocked(b []byte, off int64) []byte {
	end := (off + int64(d.random.IntN(len(b)+1))) / sectorBytes * sectorBytes
	return b[:max(0, end-off)]
}

func (f *inode) write(b []byte, off int64) {
	if len(b) == 0 {
		return
	}
	f.visible = extend(f.visible, off+int64(len(b)))
	copy(f.visible[off:], b)
	f.writes = append(f.writes, write{off: off, bytes: len(b)})
	f.data = append(f.data, b...)
}

// Sync implements wal.File.
func (h *handle) Sync() error {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if !h.aliveLocked() || !d.survivesOpLocked() {
		return ErrDead
	}
	if d.failSyncs > 0 {
		d.failSyncs--
		h.file.clearWrites() // the writes stay visible until a power failure, but never become durable
		return fmt.Errorf("sync %s: %w", h.name, syscall.EIO)
	}

	f := h.file
	f.drainWrites(func(off int64, data []byte) {
		f.durable = extend(f.durable, off+int64(len(data)))
		copy(f.durable[off:], data)
	})
	return nil
}

// Close implements wal.File.
func (h *handle) Close() error { return nil }
