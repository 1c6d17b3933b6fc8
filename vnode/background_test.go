package vnode

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file tests the background work of the store, mostly with a fake clock.

// runningLeader returns a leader on disk that has a table d and runs the store's background work.
func runningLeader(t *testing.T, disk *store.Disk) *Vnode {
	cfg := testConfig(t.TempDir())
	cfg.Disk = disk
	v, _ := leader(t, cfg)
	var work sync.WaitGroup
	work.Go(func() { v.runStore(t.Context()) })
	t.Cleanup(work.Wait)
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	return v
}

// fillBlocks writes the given number of 1,000-row blocks to d, in ascending time order.
func fillBlocks(t *testing.T, v *Vnode, blocks int) {
	for range blocks {
		rows := testrows.Noisy(1000)
		for i := range rows.Timestamps {
			rows.Timestamps[i] = testNow.UnixMilli() + int64(v.Applied())*1000 + int64(i)
			rows.Columns[0].Floats[i] += float64(v.Applied()) / 1000 // repeated values would compress
		}
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows}}})
	}
}

// flushedAfter waits for d, and reports whether the replica has flushed all applied entries.
func flushedAfter(t *testing.T, v *Vnode, d time.Duration) bool {
	time.Sleep(d)
	synctest.Wait()
	index, err := v.Checkpoint(t.Context())
	must(t, err)
	return index == v.Applied()
}

// rowBytesAfter waits for d, and returns the total size of the replica's row files.
func rowBytesAfter(t *testing.T, v *Vnode, d time.Duration) (bytes int64) {
	flushedAfter(t, v, d)
	paths, err := filepath.Glob(filepath.Join(v.current.Load().dir, "*.rows"))
	must(t, err)
	for _, path := range paths {
		info, err := os.Stat(path)
		must(t, err)
		bytes += info.Size()
	}
	return bytes
}

func TestHeadFlushTriggers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Uint64
		free.Store(1 << 30)
		disk := store.NewDisk(func() (uint64, uint64) { return free.Load(), 64 * 100_000 })
		quiet, busy := runningLeader(t, disk), runningLeader(t, disk)
		if flushedAfter(t, quiet, 9*time.Minute) || !flushedAfter(t, quiet, time.Minute) {
			t.Error("an idle replica was not flushed between minute nine and minute ten")
		}
		fillBlocks(t, quiet, 1)
		if fillBlocks(t, busy, 20); !flushedAfter(t, quiet, time.Second) {
			t.Error("an idle replica pins the WAL of a busy host")
		}
		free.Store(0)
		disk.SetLowSpace(true)
		if fillBlocks(t, quiet, 60); flushedAfter(t, quiet, time.Minute) { // Apply does not wait for disk space
			t.Error("flushed without free disk space")
		}
		if free.Store(1 << 30); !flushedAfter(t, quiet, 2*time.Second) || mustDigest(t, quiet).Rows != 61_000 {
			t.Error("not all rows were flushed after disk space was freed")
		}
	})
}

func TestGarbageIsRemovedWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := store.NewDisk(nil)
		v := runningLeader(t, disk)
		fillBlocks(t, v, 20)
		all := rowBytesAfter(t, v, 10*time.Minute)
		deleteBlocks := func(blocks int64) {
			deleteUpTo(t, v, "d", block.Range{From: 1, To: testNow.UnixMilli() + 1000*(1+blocks)}, block.Version{HLCTime: v.AppliedHLCTime(), Origin: testCluster})
		}
		want := func(when string, blocks int64) {
			t.Helper()
			if got := (20*rowBytesAfter(t, v, 4*time.Second) + all/2) / all; got != blocks {
				t.Errorf("%s the files have the size of %d blocks, want %d", when, got, blocks)
			}
		}
		deleteBlocks(10)
		want("after deleting half of the rows", 10)
		deleteBlocks(11)
		want("after deleting one more block", 10)
		disk.SetLowSpace(true)
		want("with low disk space", 9)
		view := v.current.Load().OpenAll()
		write(t, v, op.Trash{Name: "d"})
		want("while a view is open", 9)
		view.Close()
		want("afterwards", 0)
	})
}

// While a reader such as a backup keeps the files open, compaction uses disk space and frees none.
func TestLongReaderLimitsCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := store.NewDisk(func() (uint64, uint64) { return 1 << 20, 64 * 50_000 })
		v := runningLeader(t, disk)
		fillBlocks(t, v, 100)
		all := rowBytesAfter(t, v, 10*time.Minute)
		view := v.current.Load().OpenAll()
		for encoded := range int64(102) {
			from := testNow.UnixMilli() + 1000*encoded
			deleteUpTo(t, v, "d", block.Range{From: from + 500, To: from + 1000}, block.Version{HLCTime: v.AppliedHLCTime(), Origin: testCluster})
		}
		if got := rowBytesAfter(t, v, time.Minute); got > all+50_000 {
			t.Errorf("the files have grown from %d to %d bytes", all, got)
		}
		view.Close()
		if got := rowBytesAfter(t, v, 3*time.Second); got > all*6/10 {
			t.Errorf("%d of %d bytes are left, want half", got, all)
		}
	})
}

func TestSmallFilesAreCompactedOnLowDisk(t *testing.T) {
	sample.SkipBulk(t)
	cfg := testConfig(t.TempDir())
	cfg.Disk = store.NewDisk(func() (uint64, uint64) { return 16 << 20, 1 << 40 })
	v, _ := leader(t, cfg)
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	for _, blocks := range slices.Concat(slices.Repeat([]int{300}, 5), slices.Repeat([]int{1}, 20)) {
		fillBlocks(t, v, blocks)
		flushAndCompact(t, v)
	}
	if paths, _ := filepath.Glob(filepath.Join(v.current.Load().dir, "*.rows")); len(paths) > 12 {
		t.Errorf("%d of 25 files are left", len(paths))
	}
}
