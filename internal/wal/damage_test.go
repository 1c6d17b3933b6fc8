package wal_test

import (
	"bytes"
	"errors"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

const (
	retainedLast       = 60
	retainedCheckpoint = 58
)

// retainedOptions suits logs whose entries all have the term of the last one.
var retainedOptions = wal.Options{
	SegmentBytes: 4 << 10, CacheBytes: 1,
	TermOf: func(s wal.GroupState, _ id.Index) id.Term { return s.Last.Term },
}

var retainedVote = wal.HardState{Term: 2, Vote: 7}

// retainedLog returns a log of several segments. Most entries of group 1 are checkpointed. Those of
// group 2 lie between them, and are not.
func retainedLog(t *testing.T, fs wal.FS) *wal.Log {
	l := open(t, fs, retainedOptions)
	for i := id.Index(1); i <= retainedLast; i++ {
		put(t, l, wal.Op{Group: 1, Entries: run(i, 1, 2, 200), Hard: &retainedVote})
		if i%6 == 0 {
			put(t, l, wal.Op{Group: 2, Entries: run(i/6, 1, 2, 9)})
		}
		maintain(t, l)
	}
	put(t, l, wal.Op{Group: 1, Checkpoint: retainedCheckpoint})
	return l
}

// wantEssentials checks all of a retainedLog that no checkpoint covers.
func wantEssentials(t *testing.T, l *wal.Log) {
	t.Helper()
	for g, want := range map[id.Group][]wal.Entry{
		1: run(retainedCheckpoint+1, retainedLast-retainedCheckpoint, 2, 200),
		2: run(1, retainedLast/6, 2, 9),
	} {
		got, err := l.Entries(g, want[0].Index, state(t, l, g).Last.Index+1, 1<<20)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("group %d: got %d entries, %v, want %d", g, len(got), err, len(want))
		}
	}
	if s := state(t, l, 1); s.Hard != retainedVote || (s.Start.Index > 0 && s.Start.Term != 2) {
		t.Fatalf("got %+v", s)
	}
}

// flipEntry flips a bit in the data of e, and returns the name of its file.
func flipEntry(t *testing.T, disk *waltest.Disk, e wal.Entry) string {
	t.Helper()
	files := segments(t, disk)
	for _, f := range files {
		if at := bytes.Index(disk.Content(f.Name), e.Data); at >= 0 && disk.Corrupt(f.Name, int64(at+5), 1) == nil {
			return f.Name
		}
	}
	t.Fatalf("entry %d is in no file", e.Index)
	return ""
}

// heal does what the owner of a damaged log must do, and checks that the damage is reported until it is gone.
func heal(t *testing.T, l *wal.Log) {
	t.Helper()
	for range 3 {
		maintain(t, l)
		put(t, l, wal.Op{Group: 1, Compact: l.DamagedIndex(1)}, wal.Op{Group: 2, Compact: l.DamagedIndex(2)})
	}
	if first, second := l.TakeDamage(), l.TakeDamage(); first == nil || second != nil {
		t.Errorf("TakeDamage returned %v, and then %v", first, second)
	}
}

func TestOpenSurvivesLossUpToCheckpoint(t *testing.T) {
	disk := waltest.NewDisk(1)
	if err := retainedLog(t, disk).Close(); err != nil {
		t.Fatal(err)
	}
	for _, e := range run(1, retainedLast, 2, 200) {
		d := disk.Clone(1)
		name := flipEntry(t, d, e)
		l, err := wal.Open(d, retainedOptions)
		if e.Index > retainedCheckpoint {
			if !errors.As(err, new(*wal.DamageError)) || !strings.Contains(err.Error(), name) {
				t.Errorf("entry %d is after the checkpoint: got %v", e.Index, err)
			}
			continue
		}
		if err != nil {
			t.Fatalf("entry %d: %v", e.Index, err)
		}
		read(t, l)
		wantEssentials(t, l)
		d.PowerOff()
		wantEssentials(t, open(t, d, retainedOptions))
	}
}

func TestOpenSurvivesLostSegment(t *testing.T) {
	for name, lose := range map[string]func(*waltest.Disk, string) error{
		"removed": (*waltest.Disk).Remove,
		"header":  func(d *waltest.Disk, name string) error { return d.Corrupt(name, 20, 1) },
		"emptied": func(d *waltest.Disk, name string) error {
			defer load(t, d, name, nil)
			return d.Remove(name)
		},
	} {
		disk := waltest.NewDisk(1)
		l := open(t, disk, retainedOptions)
		maintain(t, l)
		first := l.ActiveName()
		put(t, l, wal.Op{Group: 1, Entries: run(1, 10, 2, 200), Checkpoint: 10})
		if err := errors.Join(l.Close(), lose(disk, first)); err != nil {
			t.Fatal(err)
		}
		l = open(t, disk, retainedOptions)
		heal(t, l)
		if s := state(t, l, 1); s.Start != (wal.Position{Index: 10, Term: 2}) {
			t.Errorf("%s: got %+v", name, s)
		}
	}
}

// If the record that replaced an entry is lost, the replaced entry must not return.
func TestDamageDoesNotReviveReplacedEntry(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := open(t, disk, retainedOptions)
	maintain(t, l)
	put(t, l, wal.Op{Group: 1, Entries: run(1, 1, 1, 20)})
	put(t, l, wal.Op{Group: 1, Entries: run(1, 1, 2, 600)})
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	flipEntry(t, disk, run(1, 1, 2, 600)[0])
	if _, err := wal.Open(disk, retainedOptions); !errors.As(err, new(*wal.DamageError)) {
		t.Errorf("got %v, want damage", err)
	}
}

func TestReadSurvivesLossUpToCheckpoint(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	name := flipEntry(t, disk, run(8, 1, 2, 200)[0])
	if _, err := l.Entries(1, 1, retainedLast, 1<<20); !errors.Is(err, wal.ErrCompacted) {
		t.Fatalf("got %v, want ErrCompacted", err)
	}
	wantEssentials(t, l)
	heal(t, l)
	if disk.Content(name) != nil {
		t.Errorf("%s was not removed", name)
	}
	read(t, l)
	disk.PowerOff()
	wantEssentials(t, open(t, disk, retainedOptions))
}

func TestLossAfterCheckpointPoisons(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	put(t, l, wal.Op{Group: 1, Checkpoint: 7})
	flipEntry(t, disk, run(8, 1, 2, 200)[0])
	if _, err := l.Entries(1, 8, 9, 1<<20); !errors.As(err, new(*wal.DamageError)) || l.Append(nil) == nil {
		t.Errorf("got %v, want a poisoned log", err)
	}
}

// The files of an open log are rewritten after a clean-up has removed them. Without its directory, it fails.
func TestRemovedFiles(t *testing.T) {
	dir := t.TempDir()
	fs, err := wal.DirFS(dir)
	if err != nil {
		t.Fatal(err)
	}
	l := retainedLog(t, fs)
	put(t, l, wal.Op{Group: 1, Checkpoint: retainedLast})
	want := read(t, l)[2]
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700), l.CheckFiles()); err != nil {
		t.Fatal(err)
	}
	heal(t, l)
	if err := l.Abandon(); err != nil {
		t.Fatal(err)
	}
	l = open(t, fs, retainedOptions)
	defer l.Abandon()
	if got := read(t, l)[2]; !reflect.DeepEqual(got, want) || state(t, l, 1).Hard != retainedVote {
		t.Errorf("got %v, want %v", got, want)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if l.CheckFiles() == nil || l.Append(nil) == nil {
		t.Error("the log accepts writes without a directory")
	}
}

func TestSalvage(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	put(t, l, wal.Op{Group: 1, Entries: run(59, 1, 3, 10)}) // replaces two entries
	disk.Kill()
	flipEntry(t, disk, run(30, 1, 2, 200)[0])
	want := slices.Concat(run(21, 9, 2, 200), run(31, 28, 2, 200), run(59, 1, 3, 10))
	if got, err := wal.Salvage(disk, 1, 20); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %d entries, %v, want %d", len(got), err, len(want))
	}
}

// No checkpoint covers the entry of an election in an idle group. It must not depend on an old segment.
func TestIdleGroupSurvivesLostSegment(t *testing.T) {
	for _, orderly := range []bool{true, false} {
		disk := waltest.NewDisk(1)
		l := open(t, disk, retainedOptions)
		maintain(t, l)
		first := l.ActiveName()
		put(t, l, wal.Op{Group: 1, Entries: run(1, 10, 2, 200), Checkpoint: 10}, wal.Op{Group: 1, Entries: run(11, 1, 3, 0)})
		if !orderly {
			put(t, l, wal.Op{Group: 2, Entries: run(1, 10, 2, 200)})
			maintain(t, l)
			put(t, l)
			disk.PowerOff()
		} else if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if err := disk.Remove(first); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, disk, retainedOptions).Entries(1, 11, 12, 1); err != nil {
			t.Error(err)
		}
	}
}

// A flipped bit in any header is harmless. An emptied file may have been the newest segment.
func TestDamagedHeaders(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	files := segments(t, disk)
	for i, f := range files {
		d := disk.Clone(1)
		if err := d.Corrupt(f.Name, int64(i*13%32), 1); err != nil {
			t.Fatal(err)
		}
		wantEssentials(t, open(t, d, retainedOptions))
	}
	if err := disk.Remove(l.ActiveName()); err != nil {
		t.Fatal(err)
	}
	load(t, disk, l.ActiveName(), make([]byte, 4<<10))
	if _, err := wal.Open(disk, retainedOptions); !errors.As(err, new(*wal.DamageError)) {
		t.Errorf("got %v, want damage", err)
	}
}

// Maintain needs no entry itself, so it leaves the state machine time for a checkpoint.
func TestMaintainWaitsForCheckpoint(t *testing.T) {
	disk := waltest.NewDisk(1)
	l := retainedLog(t, disk)
	put(t, l, wal.Op{Group: 3, Entries: run(77, 1, 2, 300), Start: &wal.Position{Index: 76, Term: 2}})
	put(t, l, wal.Op{Group: 1, Entries: run(100, 30, 2, 200), Start: &wal.Position{Index: 99, Term: 2}})
	flipEntry(t, disk, run(77, 1, 2, 300)[0])
	maintain(t, l)
	put(t, l, wal.Op{Group: 3, Checkpoint: 77})
	if got := l.DamagedIndex(3); got != 77 {
		t.Errorf("DamagedIndex = %d, want 77", got)
	}
}
