package wal_test

import (
	"bytes"
	"errors"
	"reflect"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

const sector = 4 << 10

var sectorOptions = wal.Options{SegmentBytes: 8 * sector, CacheBytes: 1}

// forEachSector calls do with a copy of disk for each sector of each segment.
func forEachSector(t *testing.T, disk *waltest.Disk, do func(d *waltest.Disk, name string, off int64)) {
	for _, f := range segments(t, disk) {
		for off := int64(0); off < f.Size; off += sector {
			do(disk.Clone(1), f.Name, off)
		}
	}
}

// appendMany writes enough to group 9 to use every spare, and to recycle each segment that is free.
func appendMany(t *testing.T, l *wal.Log) {
	for i := id.Index(1); i <= 300; i++ {
		put(t, l, wal.Op{Group: 9, Entries: run(i, 1, 1, 700), Checkpoint: i - 1, Compact: i - 1})
		maintain(t, l)
	}
}

// A bad sector loses no synced entry in silence, and one that holds no header and no record stops nothing.
func TestOpenWithUnreadableSector(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, sectorOptions)
	maintain(t, l)
	want := run(1, 40, 1, 200)
	for _, e := range want {
		put(t, l, wal.Op{Group: 1, Entries: []wal.Entry{e}})
	}
	disk.PowerOff()

	forEachSector(t, disk, func(d *waltest.Disk, name string, off int64) {
		d.MakeUnreadable(name, off)
		hasRecords := name == l.ActiveName() && off <= l.End()
		l, err := wal.Open(d, sectorOptions)
		if off == 0 || hasRecords {
			if !errors.As(err, new(*wal.DamageError)) {
				t.Errorf("%s at %d: got %v, want damage", name, off, err)
			}
			return
		}
		if err != nil {
			t.Fatalf("%s at %d: %v", name, off, err)
		}

		appendMany(t, l)
		if l.TakeDamage() == nil {
			t.Errorf("%s at %d: the damage was not reported", name, off)
		}
		d.PowerOff()
		if got, err := open(t, d, sectorOptions).Entries(1, 1, 41, 1<<20); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s at %d: got %d entries, %v", name, off, len(got), err)
		}
	})
}

// A sector of a spare or of unused space goes bad while the log is open.
func TestWriteToUnreadableSector(t *testing.T) {
	disk := waltest.NewDisk(1)
	if err := open(t, disk, sectorOptions).Close(); err != nil {
		t.Fatal(err)
	}
	for file := range 3 {
		for off := int64(sector); off < sectorOptions.SegmentBytes; off += sector {
			d := disk.Clone(1)
			l := open(t, d, sectorOptions)
			maintain(t, l)
			files := segments(t, d)
			d.MakeUnreadable(files[file].Name, off)
			appendMany(t, l)
			d.PowerOff()
			if last := state(t, open(t, d, sectorOptions), 9).Last.Index; last != 300 {
				t.Errorf("%s at %d: the log ends at %d", files[file].Name, off, last)
			}
		}
	}
}

func TestRecycleWithUnreadableHeader(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, sectorOptions)
	maintain(t, l)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 1, 1, sector), Checkpoint: 1, Compact: 1})
	disk.MakeUnreadable(l.ActiveName(), 0)
	appendMany(t, l)
	disk.PowerOff()
	open(t, disk, sectorOptions)
}

// A bad sector costs only its own entries: in a read, at the next start, and in a salvage.
func TestUnreadableSectorIsConfined(t *testing.T) {
	disk := waltest.NewDisk(1)
	opt := sectorOptions
	opt.TermOf = retainedOptions.TermOf
	l := open(t, disk, opt)
	maintain(t, l)
	name, lost := l.ActiveName(), run(2, 1, 1, 3*sector)[0]
	put(t, l, wal.Op{Group: 2, Entries: run(1, 1, 1, 9)})
	put(t, l, wal.Op{Group: 1, Entries: run(1, 1, 1, 9)})
	put(t, l, wal.Op{Group: 1, Entries: []wal.Entry{lost}, Checkpoint: 2})
	put(t, l, wal.Op{Group: 2, Entries: run(2, 1, 1, 9)})
	put(t, l, wal.Op{Group: 1, Entries: run(3, 1, 1, 9)})
	put(t, l, wal.Op{Group: 3, Entries: run(1, 1, 1, 6*sector)}) // begins another segment
	put(t, l, wal.Op{Group: 3, Entries: run(2, 1, 1, 6*sector)})
	disk.MakeUnreadable(name, int64(bytes.Index(disk.Content(name), lost.Data)+sector))

	if got, err := wal.Salvage(disk.Clone(1), 1, 0); err != nil || len(got) != 2 || got[1].Index != 3 {
		t.Errorf("salvaged %d entries, %v, want 1 and 3", len(got), err)
	}
	for _, l := range []*wal.Log{open(t, disk.Clone(1), opt), l} {
		if got, err := l.Entries(2, 1, 3, 1<<20); err != nil || !reflect.DeepEqual(got, run(1, 2, 1, 9)) {
			t.Errorf("group 2 has %v, %v", got, err)
		}
		if _, err := l.Entries(1, 2, 3, 1<<20); !errors.Is(err, wal.ErrCompacted) {
			t.Errorf("got %v, want ErrCompacted", err)
		}
	}
}

// With StrictReads, a bad sector that Open reads is an error, and no reason to change a file.
func TestStrictReadsGiveUpNothing(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, sectorOptions)
	maintain(t, l)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 40, 1, 200)})
	disk.PowerOff()
	strict := sectorOptions
	strict.StrictReads = true

	forEachSector(t, disk, func(d *waltest.Disk, name string, off int64) {
		d.MakeUnreadable(name, off)
		_, err := wal.Open(d, strict)
		isNeeded := off == 0 || name == l.ActiveName() && off <= l.End()
		if err == nil && !isNeeded {
			return
		}
		if !errors.Is(err, syscall.EIO) || errors.As(err, new(*wal.DamageError)) {
			t.Errorf("%s at %d: got %v, want the error of the read", name, off, err)
		}
		for _, f := range segments(t, disk) {
			if !bytes.Equal(d.Content(f.Name), disk.Content(f.Name)) {
				t.Errorf("%s at %d: %s has changed", name, off, f.Name)
			}
		}
	})
}
