package wal_test

import (
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// TestCompactableIndex checks that compacting up to CompactableIndex keeps about the requested
// number of bytes, also after entries were replaced, compacted, copied forward and recovered.
func TestCompactableIndex(t *testing.T) {
	const entryBytes, near = 500, 32 << 10
	disk := waltest.NewDisk(1)
	opt := wal.Options{SegmentBytes: 64 << 10}
	l := open(t, disk, opt)
	check := func(when string, start, last id.Index) {
		t.Helper()
		for keep := 0; keep < int(last-start)*entryBytes; keep += 7000 {
			compactable := l.CompactableAlone(1, int64(keep))
			left := (int(last) - int(max(compactable, start))) * entryBytes
			if compactable != 0 && (compactable <= start || compactable > last) {
				t.Fatalf("%s: CompactableIndex = %d, outside the entries %d to %d", when, compactable, start+1, last)
			}
			if left < keep-keep/5 || left > keep+near {
				t.Errorf("%s: %d bytes are left, want %d", when, left, keep)
			}
		}
		if got := l.CompactableIndex(1, uint64(2*last*entryBytes)); got != 0 {
			t.Errorf("%s: CompactableIndex = %d, want 0 to keep all entries", when, got)
		}
	}
	for at := id.Index(1); at <= 2000; at += 10 {
		put(t, l, wal.Op{Group: 1, Entries: run(at, 10, 1, entryBytes)}, wal.Op{Group: 2, Entries: run(at, 10, 1, 100)})
		maintain(t, l)
	}
	check("written", 0, 2000)
	put(t, l, wal.Op{Group: 1, Entries: run(1501, 10, 2, entryBytes)})
	check("replaced", 0, 1510)
	put(t, l, wal.Op{Group: 1, Compact: 333})
	check("compact", 333, 1510)
	for at := id.Index(2001); at <= 4000; at += 10 { // copies entries forward from nearly empty segments
		put(t, l, wal.Op{Group: 2, Entries: run(at, 10, 1, 400), Compact: at - 5})
		maintain(t, l)
	}
	check("carried", 333, 1510)
	disk.PowerOff()
	l = open(t, disk, opt)
	check("opened again", 333, 1510)
	put(t, l, wal.Op{Group: 1, Compact: l.CompactableIndex(1, 0)})
	if s := state(t, l, 1); s.Start != s.Last {
		t.Errorf("the log still holds %d to %d", s.Start.Index+1, s.Last.Index)
	}
	put(t, l, wal.Op{Group: 1, Start: &wal.Position{Index: 9000, Term: 3}})
	for at := id.Index(9001); at <= 9100; at += 10 {
		put(t, l, wal.Op{Group: 1, Entries: run(at, 10, 3, entryBytes)})
	}
	check("restarted", 9000, 9100)
	if l.CompactableIndex(1, math.MaxUint64) != 0 || l.CompactableIndex(7, 0) != 0 {
		t.Error("CompactableIndex is not 0 when keeping all entries, or for an unknown group")
	}
}

// All groups together retain one or two segments, although each alone is within its limit.
func TestGroupsShareRetention(t *testing.T) {
	const segment, groups = 64 << 10, 8
	l := open(t, waltest.NewDisk(1), wal.Options{SegmentBytes: segment})
	for at := id.Index(1); at <= 400; at += 2 {
		var retained id.Index
		for g := id.Group(1); g <= groups; g++ {
			put(t, l, wal.Op{Group: g, Entries: run(at, 2, 1, 500), Compact: l.CompactableIndex(g, segment)})
			retained += 500 * (at + 1 - state(t, l, g).Start.Index)
		}
		maintain(t, l)
		if at > 100 && (retained < segment*3/4 || retained > 2*segment) {
			t.Fatalf("at entry %d, %d bytes are retained in segments of %d", at, retained, segment)
		}
	}
}
