package store

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Each condition must be false just before its threshold, and true at it.
func TestThresholds(t *testing.T) {
	merges := func(cold bool, limit int64, sizes ...int64) bool {
		var files []*file
		for _, size := range sizes {
			files = append(files, newFile("", fileInfo{size: size}))
		}
		return len(worthMerging(files, limit, cold)) == len(files)
	}
	const small, large = smallFile, 1 << 30
	for name, holds := range map[string]func(less int64) bool{
		"rows of a large block":  func(less int64) bool { return (&Block{Rows: int(512 - less)}).Large() },
		"bytes of a large block": func(less int64) bool { return (&Block{Size: int(4096 - less)}).Large() },
		"garbage":                func(less int64) bool { return worthRewriting(400, 100-less, false) },
		"garbage on a low disk":  func(less int64) bool { return worthRewriting(400, 4-less, true) },
		"files in a merge":       func(less int64) bool { return merges(false, large, make([]int64, minMergeFiles-less)...) },
		"growth by a merge":      func(less int64) bool { return merges(false, large, 2*small, 2*small-less, 1, 1, 1, 1) },
		"growth by a last merge": func(less int64) bool { return merges(true, large, 6*small, 2*small-less) },
		"size of a merge":        func(less int64) bool { return merges(true, 10-less, 5, 5) },
		"cold window": func(less int64) bool {
			return chooseMerge([]*file{newFile("", fileInfo{number: 1}), newFile("", fileInfo{number: 2})}, large, uint64(2+coldAfter-less)) != nil
		},
		"overlapping files": func(less int64) bool {
			files := []*file{newFile("", fileInfo{size: 5}), newFile("", fileInfo{size: 5})}
			files[0].overlapBytes.Store(1)
			files[1].overlapBytes.Store(9 - less)
			return worthMerging(files, large, false) != nil
		},
		"overlap in the head": func(less int64) bool {
			var x memSeries
			x.add(blockAt(5, 5))
			return x.add(blockAt(9+less, 1)) > 0 && x.add(blockAt(5-less, 1)) > 0
		},
		"full head": func(less int64) bool {
			return (&Store{contents: contents{pending: pending{decodedBytes: maxHeadDecoded - less}}}).HeadFull()
		},
		"free space": func(less int64) bool {
			_, err := NewDisk(func() (uint64, uint64) { return uint64(10 - less), 100 }).reserve(7, 3)
			return !IsShortage(err)
		},
		"file newer than a base": func(less int64) bool {
			return selection{after: 5}.hasFile(newFile("", fileInfo{asOf: id.Index(6 - less)}))
		},
		"block newer than a base": func(less int64) bool { return selection{oldest: 5}.hasBlock(&Block{HLCTime: hlc.Timestamp(5 - less)}) },
		"backdated after a base":  func(less int64) bool { return backdatings{{id.Index(6 - less), 1}}.oldestAfter(5, 9) == 1 },
		"written after a base":    func(less int64) bool { return rowTimes{{id.Index(6 - less), Spans{AllTime}}}.after(5) != nil },
	} {
		if holds(1) || !holds(0) {
			t.Errorf("%s: %t before the threshold and %t at it", name, holds(1), holds(0))
		}
	}
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE} {
		if !IsShortage(errno) || provesDamage(errno) {
			t.Errorf("%v is not treated as a shortage", errno)
		}
	}
}

func TestWhenAFlushIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		for name, c := range map[string]struct {
			prepare func(s *Store)
			after   time.Duration
		}{
			"rows":              {func(*Store) {}, flushInterval},
			"FlushSoon":         {(*Store).FlushSoon, 0},
			"low disk":          {func(s *Store) { s.cfg.Disk.SetLowSpace(true) }, 0},
			"busy host":         {func(s *Store) { s.cfg.Disk.appliedWeight.Store(s.cfg.Disk.flushWeight()) }, 0},
			"DELETE":            {func(s *Store) { s.MarkGarbage(AllTime); s.Commit(2, 1, 0) }, garbageFlushDelay},
			"log at its limit":  {func(s *Store) { s.cfg.Disk.LogBytes = 10 }, garbageFlushDelay},
			"log within it":     {func(s *Store) { s.cfg.Disk.LogBytes = 11 }, flushInterval},
			"expired file":      {func(s *Store) { s.files = []*file{newFile("", fileInfo{last: 4})} }, garbageFlushDelay},
			"file with one row": {func(s *Store) { s.files = []*file{newFile("", fileInfo{last: 5})} }, flushInterval},
		} {
			s := &recordStore{t: t}
			s.open(t.TempDir())
			s.FlushSoon() // has no effect without changes
			s.Commit(1, 10, 5)
			c.prepare(s.Store)
			time.Sleep(c.after - 1)
			early := c.after > 0 && s.flushIsDue()
			if time.Sleep(time.Nanosecond); early || !s.flushIsDue() {
				t.Errorf("%s: the flush does not become due after %s", name, c.after)
			}
		}
	})
}

func TestWhenAGarbageScanIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, never = time.Second / scanPauseFactor, 1000 * time.Hour
		idle, flushed, deleted := &generation{index: 5, lastDeletion: 5}, &generation{index: 6, lastDeletion: 5}, &generation{index: 6, lastDeletion: 6}
		for i, c := range []struct {
			saved       *generation
			took        time.Duration
			wasLow, low bool
			after       time.Duration
		}{
			{saved: idle, after: never},
			{saved: idle, wasLow: true, low: true, after: never},
			{saved: idle, low: true},
			{saved: flushed, after: scanInterval},
			{saved: flushed, wasLow: true, low: true, after: lowSpaceScanInterval},
			{saved: deleted, took: slow - 1},
			{saved: deleted, took: slow, after: time.Second},
			{saved: deleted, took: slow, wasLow: true, low: true},
		} {
			dueAfter := func(pause time.Duration) bool {
				last := garbageScan{garbage: map[*file]int64{}, index: 5, lowSpace: c.wasLow, took: c.took, ended: time.Now().Add(-pause)}
				return last.isDue(c.saved, c.low)
			}
			if early := c.after > 0 && dueAfter(c.after-1); early || dueAfter(c.after) == (c.after == never) {
				t.Errorf("case %d: the scan does not become due after %s", i, c.after)
			}
		}
	})
}

func TestIndexEntryLimits(t *testing.T) {
	for _, c := range []struct {
		block Block
		valid bool
	}{
		{Block{Series: 1, Rows: 1, Size: maxBlockBytes}, true},
		{Block{Series: 1, Rows: 1, Size: maxBlockBytes + 1}, false},
		{Block{Series: 1, Rows: 1}, false},
		{Block{Series: 1, Size: 1}, false},
		{Block{Rows: 1, Size: 1}, false},
		{Block{Series: 1, Rows: 1, Size: 1, First: 1}, false},
	} {
		if _, err := parsePage(nil, append(c.block.appendEntry(nil, base{}), 0, 0, 0, 0), 0); (err == nil) != c.valid {
			t.Errorf("%+v: got %v", c.block, err)
		}
	}
	const largest = pageBlocks * entryBytes
	for p, valid := range map[page]bool{{size: largest}: true, {size: largest + 1}: false, {}: false, {size: 1, offset: -1}: false} {
		if _, err := parsePages(p.append(nil)); (err == nil) != valid {
			t.Errorf("%+v: got %v", p, err)
		}
	}
}

func TestBytesIn(t *testing.T) {
	b := Block{First: 10, Last: 13, Size: 400}
	for span, want := range map[Span]int{{0, 10}: 0, {0, 11}: 100, {11, 13}: 200, {13, 20}: 100, {14, 20}: 0, AllTime: 400} {
		if got := b.BytesIn(span); got != want {
			t.Errorf("%v: got %d, want %d", span, got, want)
		}
	}
}
