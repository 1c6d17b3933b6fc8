package wal_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// segments lists the segment files of disk.
func segments(t testing.TB, disk *waltest.Disk) []wal.FileInfo {
	t.Helper()
	files, err := disk.List()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(files, func(f wal.FileInfo) bool { return !strings.HasSuffix(f.Name, wal.SegmentSuffix) })
}

// withoutMarker returns the directory of a log from before markers existed.
func withoutMarker(t *testing.T, disk *waltest.Disk) *waltest.Disk {
	old := waltest.NewDisk(1)
	for _, f := range segments(t, disk) {
		load(t, old, f.Name, disk.Content(f.Name))
	}
	return old
}

// truncated returns a copy of disk in which the named files have size bytes.
func truncated(t *testing.T, disk *waltest.Disk, size int64, names ...string) *waltest.Disk {
	d := disk.Clone(1)
	for _, name := range names {
		if err := d.Remove(name); err != nil {
			t.Fatal(err)
		}
		load(t, d, name, disk.Content(name)[:size])
	}
	return d
}

func wantDamage(t *testing.T, what any, disk *waltest.Disk, opt wal.Options, name string) {
	t.Helper()
	_, err := wal.Open(disk, opt)
	if damage, ok := errors.AsType[*wal.DamageError](err); !ok || damage.Path != disk.Path(name) {
		t.Fatalf("%v: got %v, want damage of %s", what, err, name)
	}
}

func TestTruncatedNewestSegment(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	name, end := l.ActiveName(), l.End()
	disk.Kill()
	const recordHeader = 16
	for _, disk := range []*waltest.Disk{disk, withoutMarker(t, disk)} {
		for size := range end + recordHeader {
			wantDamage(t, size, truncated(t, disk, size, name), retainedOptions, name)
		}
		for _, size := range []int64{end + recordHeader, retainedOptions.SegmentBytes - 1} { // only unused space is missing
			l := open(t, truncated(t, disk, size, name), retainedOptions)
			wantEssentials(t, l)
			if l.TakeDamage() == nil {
				t.Errorf("the truncation to %d bytes is not reported", size)
			}
		}
		if err := open(t, disk.Clone(1), retainedOptions).TakeDamage(); err != nil {
			t.Errorf("intact files: %v", err)
		}
	}
}

func TestAllSegmentsTruncated(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, retainedOptions)
	maintain(t, l)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 5, 2, 200)})
	disk.Kill()
	var names []string
	for _, f := range segments(t, disk) {
		names = append(names, f.Name)
	}
	wantDamage(t, names, truncated(t, disk, 1024, names...), retainedOptions, l.ActiveName())
}

func TestMissingNewestSegment(t *testing.T) {
	disk := waltest.NewDisk(1)
	check := func(when string, l *wal.Log) {
		d := disk.Clone(1)
		if err := d.Remove(l.ActiveName()); err != nil {
			t.Fatal(err)
		}
		wantDamage(t, when, d, retainedOptions, l.ActiveName())
	}
	l := open(t, disk, retainedOptions)
	check("after Open", l)
	for i := range id.Index(40) {
		put(t, l, wal.Op{Group: 1, Entries: run(i+1, 1, 2, 200)})
		maintain(t, l)
	}
	put(t, l)
	maintain(t, l)
	check("after rollovers", l)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	check("after Close", l)
	if files, _ := disk.List(); len(files) != len(segments(t, disk))+1 {
		t.Errorf("got %v, want one marker", files)
	}
}

// A larger disk gets larger segments. The old ones are not truncated, even if their records reach the end of the file.
func TestSegmentSizeChanges(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, retainedOptions)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 30, 2, 200)}) // there is no spare, so the segment grows
	disk.Kill()
	for _, disk := range []*waltest.Disk{withoutMarker(t, disk), disk} {
		l := open(t, disk, wal.Options{SegmentBytes: 64 << 10})
		if last, err := state(t, l, 1).Last.Index, l.TakeDamage(); last != 30 || err != nil {
			t.Errorf("the log ends at entry %d, with damage %v", last, err)
		}
	}
}

func TestSkipBatches(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, wal.Options{SegmentBytes: 4 << 10, SkipBatches: 1000})
	last := l.Sequence()
	if l.StartSequence() != 1000 || last <= 1000 {
		t.Errorf("a new log starts after batch %d, and has reached %d", l.StartSequence(), last)
	}
	disk.Kill()
	if got := open(t, disk, wal.Options{SegmentBytes: 4 << 10, SkipBatches: 5000}).StartSequence(); got != last {
		t.Errorf("an existing log starts after batch %d, want %d", got, last)
	}
}
