package wal_test

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// TestIdleGroups checks that the log stays small when one group writes 100 segments while 1,000
// others keep a few entries each.
func TestIdleGroups(t *testing.T) {
	const segmentBytes = 2 << 20
	disk := waltest.NewDisk(1)
	l := open(t, disk, wal.Options{SegmentBytes: segmentBytes})
	const busy, idle = 1, 1000
	written, peak := 0, 0
	next := make(map[id.Group]id.Index)
	for at := id.Index(1); written < 100*segmentBytes; at += 100 {
		op := wal.Op{Group: busy, Entries: run(at, 100, 1, 4000)}
		if at > 500 {
			op.Compact = at - 500
		}
		ops := []wal.Op{op}
		for i := range id.Group(3) { // the idle groups take turns to append an entry
			g := 2 + (3*id.Group(at/100)+i)%idle
			next[g]++
			ops = append(ops, wal.Op{Group: g, Hard: &wal.HardState{Term: 1, Vote: 1}, Entries: run(next[g], 1, 1, 10)})
		}
		put(t, l, ops...)
		maintain(t, l)
		written += 100 * 4000
		live, _ := l.Segments()
		peak = max(peak, live)
	}
	if peak >= 4 {
		t.Errorf("%d segments were kept, want fewer than 4", peak)
	}
	if used := disk.Used(); used > 8*segmentBytes {
		t.Errorf("the log takes %d bytes, want at most 8 segments of %d", used, segmentBytes)
	}
	disk.PowerOff()
	l = open(t, disk, wal.Options{SegmentBytes: segmentBytes})
	if len(next) != idle {
		t.Fatalf("only %d groups had a turn", len(next))
	}
	for g, n := range next {
		entries(t, l, g, 1, n+1)
	}
}

// TestShrink checks that the segments retained for a lagging replica are freed after compaction,
// even if little more is written.
func TestShrink(t *testing.T) {
	const segmentBytes = 64 << 10
	disk := waltest.NewDisk(1)
	l := open(t, disk, wal.Options{SegmentBytes: segmentBytes})
	put(t, l, wal.Op{Group: 2, Entries: run(1, 3, 1, 10)})
	for at := id.Index(1); at < 2000; at += 10 {
		put(t, l, wal.Op{Group: 1, Entries: run(at, 10, 1, 400)})
		maintain(t, l)
	}
	if live, _ := l.Segments(); live < 10 {
		t.Fatalf("%d segments are too few for this test", live)
	}
	put(t, l, wal.Op{Group: 1, Compact: 2000})
	for range 5 {
		maintain(t, l)
		put(t, l)
	}
	if live, _ := l.Segments(); live > 3 {
		t.Errorf("%d segments are kept of a log with 3 entries", live)
	}
	if used := disk.Used(); used > 7*segmentBytes {
		t.Errorf("the log takes %d bytes, want at most 7 segments of %d", used, segmentBytes)
	}
	entries(t, l, 2, 1, 4)
}

// TestFullDisk checks that on a full disk entries are rejected without changing the log, all other
// ops keep working, and compaction frees space.
func TestFullDisk(t *testing.T) {
	const segmentBytes = 16 << 10
	disk := waltest.NewDisk(1)
	disk.SetCapacity(6*segmentBytes + segmentBytes/2)
	opt := wal.Options{SegmentBytes: segmentBytes}
	l := open(t, disk, opt)
	next, warned := id.Index(1), false
	for {
		maintain(t, l)
		before := read(t, l).digest()
		err := l.Append([]wal.Op{{Group: 1, Hard: &wal.HardState{Term: 9}, Entries: run(next, 10, 1, 50)}})
		if errors.Is(err, wal.ErrFull) {
			if read(t, l).digest() != before {
				t.Fatal("a refused append has changed the log")
			}
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		warned = l.Full()
		flushSync(t, l)
		next += 10
	}
	if !warned {
		t.Error("Full was false after the last accepted append")
	}
	if _, spares := l.Segments(); spares != 2 {
		t.Errorf("%d segments in reserve, want 2", spares)
	}
	used := disk.Used()
	for i := range 3000 { // a few hundred bytes each, many segments in total
		put(t, l, wal.Op{Group: 1, Hard: &wal.HardState{Term: id.Term(10 + i)}, Checkpoint: id.Index(i)},
			wal.Op{Group: 2, Meta: make([]byte, 100), Checkpoint: 1})
		maintain(t, l)
	}
	if now := disk.Used(); now > used {
		t.Errorf("files grew from %d to %d bytes on a full disk", used, now)
	}
	if !l.Full() {
		t.Error("not full, though nothing was compacted")
	}
	disk.PowerOff()
	l = open(t, disk, opt)
	if got := state(t, l, 1); got.Hard.Term != 3009 || got.Last.Index != next-1 {
		t.Errorf("after a power cut: %+v", got)
	}
	put(t, l, wal.Op{Group: 1, Compact: next - 1})
	for range 3 {
		maintain(t, l)
		put(t, l)
	}
	if l.Full() {
		t.Error("full, though everything was compacted")
	}
	for range 30 {
		put(t, l, wal.Op{Group: 1, Entries: run(next, 10, 10, 50), Compact: next - 1})
		maintain(t, l)
		next += 10
	}
}

// freeSpaceDisk reports a settable amount of free space, but does not enforce it.
type freeSpaceDisk struct {
	*waltest.Disk
	free uint64
}

func (d *freeSpaceDisk) FreeBytes() (uint64, error) { return d.free, nil }

// TestNoPreallocationWithoutSpace checks that the log detects a full disk from the reported free
// space, without filling the disk.
func TestNoPreallocationWithoutSpace(t *testing.T) {
	disk := &freeSpaceDisk{Disk: waltest.NewDisk(1)}
	l, err := wal.Open(disk, wal.Options{SegmentBytes: 64 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	used := disk.Used()
	maintain(t, l)
	if now := disk.Used(); now != used || !l.Full() {
		t.Errorf("without free space: %d bytes were written, full: %v, want none and true", now-used, l.Full())
	}
	disk.free = 1 << 30
	maintain(t, l)
	if now := disk.Used(); now == used || l.Full() {
		t.Errorf("with free space: %d bytes were written, full: %v, want some and false", now-used, l.Full())
	}
}

// TestFullAtWrite checks that running out of space while the active segment grows does not poison
// the log. The appended data is written once there is space.
func TestFullAtWrite(t *testing.T) {
	disk := waltest.NewDisk(1)
	opt := wal.Options{SegmentBytes: 4 << 10}
	l := open(t, disk, opt)
	disk.SetCapacity(disk.Used()) // the segment cannot grow, and there is no spare
	large := run(1, 1, 1, 20<<10)
	if err := l.Append([]wal.Op{{Group: 1, Entries: large}}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := l.Flush(); !errors.Is(err, wal.ErrFull) {
			t.Fatalf("flush: got %v, want %v", err, wal.ErrFull)
		}
	}
	entries(t, l, 1, 1, 2)
	disk.SetCapacity(0)
	flushSync(t, l)
	disk.PowerOff()
	entries(t, open(t, disk, opt), 1, 1, 2)
}

// TestCreateOnFullDisk checks that creating a log on a full disk returns ErrFull and leaves no
// data behind.
func TestCreateOnFullDisk(t *testing.T) {
	disk := waltest.NewDisk(1)
	disk.SetCapacity(10 << 10)
	if _, err := wal.Open(disk, wal.Options{SegmentBytes: 64 << 10}); !errors.Is(err, wal.ErrFull) {
		t.Errorf("got %v, want %v", err, wal.ErrFull)
	}
	if used := disk.Used(); used > 0 {
		t.Errorf("%d bytes are left behind", used)
	}
}

// TestOpenOnFullDisk repeatedly kills the process on a full disk, soon after Open. That must not
// exhaust the reserve.
func TestOpenOnFullDisk(t *testing.T) {
	const segmentBytes = 16 << 10
	disk := waltest.NewDisk(1)
	opt := wal.Options{SegmentBytes: segmentBytes}
	l := open(t, disk, opt)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 200, 1, 50)})
	maintain(t, l)
	disk.SetCapacity(disk.Used())
	for range 20 {
		disk.Kill()
		l = open(t, disk, opt)
		put(t, l, wal.Op{Group: 1, Checkpoint: 1})
	}
	entries(t, l, 1, 1, 201)
}

// TestShorterSegmentsOnFullDisk opens a log on a disk that an older version has filled, and whose
// spares are too large to be reused.
func TestShorterSegmentsOnFullDisk(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, wal.Options{SegmentBytes: 64 << 10})
	put(t, l, wal.Op{Group: 1, Entries: run(1, 200, 1, 50)})
	maintain(t, l)
	disk.SetCapacity(disk.Used())
	disk.Kill()
	entries(t, open(t, disk, wal.Options{SegmentBytes: 16 << 10}), 1, 1, 201)
}

// TestPinnedCountsSegments compares Pinned with the disk usage. A group with a fifth of the traffic
// pins all segments. One with a hundredth pins none, because its entries are copied forward.
func TestPinnedCountsSegments(t *testing.T) {
	const segmentBytes, last = 64 << 10, 1000
	for _, size := range []int{500, 20} {
		l := open(t, waltest.NewDisk(1), wal.Options{SegmentBytes: segmentBytes})
		for at := id.Index(1); at <= last; at++ {
			put(t, l, wal.Op{Group: 1, Entries: run(at, 1, 1, 2000), Compact: at - 1}, wal.Op{Group: 2, Entries: run(at, 1, 1, size)})
			maintain(t, l)
		}
		live, _ := l.Segments()
		if got := int(l.Pinned(2, 0)); got > live*segmentBytes || got < max((live-3)*segmentBytes*9/10, last*size) {
			t.Errorf("entries of %d bytes pin %d, and the log has %d segments of %d", size, got, live, segmentBytes)
		}
		for at := range id.Index(last) {
			if before, after := l.Pinned(2, at), l.Pinned(2, at+1); after > before || (after == 0) != (at+1 == last) {
				t.Fatalf("%d bytes are pinned after entry %d, and %d after the next", before, at, after)
			}
		}
	}
}

// createCountingDisk counts the segments that are filled with zeros.
type createCountingDisk struct {
	freeSpaceDisk
	created int
}

func (d *createCountingDisk) Create(name string) (wal.File, error) {
	d.created++
	return d.Disk.Create(name)
}

// TestSurplusSpares compacts a little more than two segments at a time, as the hourly flush of a plant does. The log
// must recycle them while the disk has space, and give them back when it has not.
func TestSurplusSpares(t *testing.T) {
	const segmentBytes = 64 << 10
	disk := &createCountingDisk{freeSpaceDisk: freeSpaceDisk{Disk: waltest.NewDisk(1), free: 1 << 30}}
	opt := wal.Options{SegmentBytes: segmentBytes}
	l := open(t, disk, opt)
	next := id.Index(1)
	runHours := func(hours int) {
		for range hours {
			for range 35 {
				put(t, l, wal.Op{Group: 1, Entries: run(next, 10, 1, 400)})
				maintain(t, l)
				next += 10
			}
			put(t, l, wal.Op{Group: 1, Compact: next - 2})
			for range 3 {
				maintain(t, l)
				put(t, l)
			}
		}
	}

	runHours(10)
	disk.created = 0
	runHours(30)
	if disk.created > 0 {
		t.Errorf("a steady load has created %d more segments", disk.created)
	}

	used := disk.Used()
	disk.free = 8 * segmentBytes
	maintain(t, l)
	if _, spares := l.Segments(); spares != 3 || disk.Used() > used-segmentBytes || l.Full() {
		t.Errorf("on a nearly full disk: %d spares, %d bytes freed, full: %v; want 3, a segment or more, and false",
			spares, used-disk.Used(), l.Full())
	}

	// The numbers of the deleted spares are missing from the sequence.
	runHours(3)
	disk.PowerOff()
	entries(t, open(t, disk, opt), 1, next-1, next)
}

// handleCountingDisk counts the open files, and fails SyncDir on request.
type handleCountingDisk struct {
	*waltest.Disk
	handles    int
	syncDirErr error
}

type countedFile struct {
	wal.File
	disk *handleCountingDisk
}

func (d *handleCountingDisk) Create(name string) (wal.File, error) {
	f, err := d.Disk.Create(name)
	if err != nil {
		return nil, err
	}
	d.handles++
	return countedFile{f, d}, nil
}

func (d *handleCountingDisk) SyncDir() error { return errors.Join(d.syncDirErr, d.Disk.SyncDir()) }

func (f countedFile) Close() error {
	f.disk.handles--
	return f.File.Close()
}

func TestFailedSpareIsClosed(t *testing.T) {
	disk := &handleCountingDisk{Disk: waltest.NewDisk(1)}
	l := open(t, disk, wal.Options{SegmentBytes: 64 << 10})
	if _, err := l.Maintain(); err != nil {
		t.Fatal(err)
	}

	disk.syncDirErr = errors.New("injected")
	if _, err := l.Maintain(); !errors.Is(err, disk.syncDirErr) {
		t.Fatalf("got %v, want the error of SyncDir", err)
	}
	if err := l.Abandon(); err != nil || disk.handles != 0 {
		t.Errorf("%d files stay open; error: %v", disk.handles, err)
	}
}
