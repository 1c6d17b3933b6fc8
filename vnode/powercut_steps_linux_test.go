package vnode

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// storeTasks lists the kinds of work that change the files of a store. Each function prepares a
// replica that has one row file, and returns the number of row files after the work.
var storeTasks = map[string]func(*testing.T, *Vnode) (files int){
	"flush": func(t *testing.T, v *Vnode) int { fillBlocks(t, v, 10); return 2 },
	"merge": func(t *testing.T, v *Vnode) int {
		for range 5 {
			fillBlocks(t, v, 1)
			flushNow(t, v)
		}
		return 1
	},
	"sweep": func(t *testing.T, v *Vnode) int {
		write(t, v, op.Delete{Table: "d", Range: block.Range{From: 1, To: testNow.UnixMilli() + 5500}})
		flushNow(t, v)
		return 1
	},
	"expiry": func(t *testing.T, v *Vnode) int {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: testrows.Noisy(1000)}}}) // rows that are years old
		flushNow(t, v)
		write(t, v, op.SetKeep{Keep: 24 * time.Hour})
		flushNow(t, v)
		return 1
	},
	"record delta": func(t *testing.T, v *Vnode) int {
		flushLargeCatalog(t, v)
		write(t, v, op.Trash{Name: "wide0"})
		write(t, v, op.Delete{Table: "d", Range: block.Range{From: 1, To: testNow.UnixMilli() + 5500}}) // makes a file obsolete
		return 1
	},
	"record merge": func(t *testing.T, v *Vnode) int {
		flushLargeCatalog(t, v)
		write(t, v, op.Trash{Name: "s", Stable: true})
		return 1
	},
	"repair": func(*testing.T, *Vnode) int { return 2 }, // run corrupts the file
}

// flushLargeCatalog leaves the records in a base file and a delta file, with room for another delta.
func flushLargeCatalog(t *testing.T, v *Vnode) {
	write(t, v, stableWithTags(1))
	for i := range 50 {
		write(t, v, op.CreateChild{Name: fmt.Sprint("wide", i), Using: op.Using{Stable: "s", Tags: textTags(1, 15000)}})
	}
	flushNow(t, v)
}

// storeTask runs one of storeTasks on a volume.
type storeTask struct {
	*testing.T
	volume    *powercut.Volume
	cfg       Config
	healthy   *testLog // the log of a replica without faults
	corrupted bool
	files     int
}

// atEachStep calls try with n = 0, 1, ... for each task, until n is past the task's last step.
func atEachStep(t *testing.T, try func(c *storeTask, n int) (step string)) {
	powercut.Trace()
	for name, prepare := range storeTasks {
		t.Run(name, func(t *testing.T) {
			c := &storeTask{T: t, volume: powercut.NewVolume(t, 16), corrupted: name == "repair"}
			v, log := leader(t, testConfig(t.TempDir()))
			write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
			fillBlocks(t, v, 10)
			flushNow(t, v)
			c.healthy, c.files, c.cfg = log, prepare(t, v), testConfig(filepath.Join(c.volume.Dir(), "v"))
			if c.corrupted { // in the other tasks, a peer could hide a loss of rows
				c.cfg.Peers = func() []Peer { return []Peer{peerOf(v)} }
			}
			var steps []string
			defer func() { t.Logf("got past %v", steps) }()
			for step := try(c, 0); step != ""; step = try(c, len(steps)) {
				steps = append(steps, step)
			}
			if !slices.Contains(steps, "rename") || !slices.Contains(steps, "remove") {
				t.Error("no manifest was replaced, or no file removed")
			}
		})
	}
}

// run runs the task on a fresh copy of the files, injects a fault at step n, and kills the replica.
func (c *storeTask) run(n int, strike powercut.Strike) (step string, durable id.Index, err error) {
	must(c, os.RemoveAll(c.cfg.Dir))
	must(c, os.CopyFS(c.cfg.Dir, os.DirFS(c.healthy.Replica.(*Vnode).cfg.Dir)))
	v := c.start(0)
	if c.corrupted {
		modifyFile(c, rowFiles(c, v)[0], flipAt(100))
		mustDigest(c, v)
	}
	c.volume.Sync()
	s := v.current.Load().store
	step = c.volume.AtStep(n, strike, func() { err = cmp.Or(s.Flush(c.Context()), s.Compact(c.Context())) })
	durable, _ = s.Durable()
	v.Abandon()
	must(c, v.Close())
	return step, durable, err
}

// start opens the replica, checks that it has the entries up to durable, replays the rest of the
// log, and checks that it has all rows.
func (c *storeTask) start(durable id.Index) *Vnode {
	v := openTest(c, c.cfg, nil)
	if v.Applied() < durable {
		c.Fatalf("entry %d was durable, but the applied index is %d", durable, v.Applied())
	}
	catchUp(c, v, c.healthy)
	wantSame(c, v, c.healthy.Replica.(*Vnode))
	return v
}

// finish completes the task, and checks that no extra row files are left.
func (c *storeTask) finish(v *Vnode) {
	wantHealthy(c, v, c.healthy.Replica.(*Vnode))
	if got := rowFiles(c, v); len(got) != c.files {
		c.Fatalf("files %v, want %d", got, c.files)
	}
	must(c, v.Close())
}

// The replica starts and has every row, whichever system call is the last before the power cut, and
// whether or not the file system's journal is ahead of the data.
func TestPowerCutAtEachStep(t *testing.T) {
	for _, how := range []powercut.Mode{powercut.NoLogFlush, powercut.LogFlush} {
		t.Run(how.String(), func(t *testing.T) {
			atEachStep(t, func(c *storeTask, n int) string {
				step, durable, _ := c.run(n, powercut.Strike{How: how})
				c.volume.Restore()
				c.finish(c.start(durable))
				return step
			})
		})
	}
}

// Another program fills the disk at each step, regardless of reservations. The replica starts on
// the full disk, has every row, and resumes its work once space is freed.
func TestPowerCutVolumeFullAtEachStep(t *testing.T) {
	atEachStep(t, func(c *storeTask, n int) string {
		step, durable, err := c.run(n, powercut.Strike{Fill: true})
		mustFail := n == 0 && step != "remove" // removing a mirror frees the space for the manifest
		if (err != nil || mustFail) && !store.IsShortage(err) {
			c.Fatalf("full before step %d, %s: got %v, want a shortage", n, step, err)
		}
		c.volume.Fill() // take the space that the failed work has freed
		v := c.start(durable)
		if _, err := checkpoint(v); err != nil && !store.IsShortage(err) {
			c.Fatal(err)
		}
		c.volume.Free()
		c.finish(v)
		return step
	})
}

// A scrub finds corruption that the page cache hides. The file is rewritten from the page cache,
// without another replica.
func TestPowerCutVolumeChangesAByte(t *testing.T) {
	volume := powercut.NewVolume(t, 16)
	v, _ := leader(t, testConfig(filepath.Join(volume.Dir(), "v")))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	fillBlocks(t, v, 1)
	flushNow(t, v)
	want := mustDigest(t, v)
	f, err := os.Open(rowFiles(t, v)[0])
	must(t, err)
	cached, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED|unix.MAP_LOCKED) // keeps the page in the cache
	must(t, errors.Join(err, f.Close()))
	volume.Corrupt(cached[2048:2100])
	if must(t, v.Scrub(t.Context(), 0, noThrottle)); v.Damage().Problem == "" {
		t.Error("the scrub has found nothing")
	}
	flushAndCompact(t, v)
	must(t, errors.Join(v.Close(), unix.Munmap(cached)))
	volume.Restore()
	if got := mustDigest(t, openTest(t, v.cfg, nil)); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// After a power cut, every open fails with EIO. A read must return the retryable fault.ErrDiskFailure.
func TestPowerCutUnderAReader(t *testing.T) {
	volume := powercut.NewVolume(t, 16)
	v, _ := leader(t, testConfig(filepath.Join(volume.Dir(), "v")))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	fillBlocks(t, v, 1)
	flushNow(t, v)
	volume.Cut(powercut.NoLogFlush)
	v.Abandon()
	if _, err := v.CountRowsToDelete(t.Context(), op.Delete{Table: "d", Range: block.Range{}.OrAllTime()}); !errors.Is(err, fault.ErrDiskFailure) {
		t.Errorf("got %v, want ErrDiskFailure", err)
	}
}

// Whichever system call of an incremental snapshot is the last before the power cut, the replica has its old
// rows and can complete the transfer.
func TestPowerCutAtEachSnapshotStep(t *testing.T) {
	powercut.Trace()
	sender, _ := leader(t, testConfig(t.TempDir()))
	write(t, sender, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	fillBlocks(t, sender, 2)
	flushNow(t, sender)
	old, oldDigest := t.TempDir(), mustDigest(t, sender)
	must(t, os.CopyFS(old, os.DirFS(sender.cfg.Dir)))
	fillBlocks(t, sender, 2)
	flushNow(t, sender)
	index := sender.Applied()
	for _, how := range []powercut.Mode{powercut.NoLogFlush, powercut.LogFlush} {
		volume := powercut.NewVolume(t, 16)
		cfg := testConfig(filepath.Join(volume.Dir(), "v"))
		var steps []string
		for len(steps) == 0 || steps[len(steps)-1] != "" {
			must(t, os.RemoveAll(cfg.Dir))
			must(t, os.CopyFS(cfg.Dir, os.DirFS(old)))
			v := openAt(t, cfg, oldDigest.Applied)
			from := snapshotFor(t, sender, v)
			volume.Sync()
			var err error
			steps = append(steps, volume.AtStep(len(steps), powercut.Strike{How: how}, func() { _, err = tryTransfer(t, from, v, index) }))
			v.Abandon()
			must(t, v.Close())
			volume.Restore()

			v = openAt(t, cfg, oldDigest.Applied)
			if got := mustDigest(t, v); got != oldDigest {
				t.Fatalf("%s after %v: got %+v, want %+v", how, steps, got, oldDigest)
			}
			if _, finished := v.Finished(); !finished && err == nil {
				t.Fatalf("%s after %v: the finished snapshot is lost", how, steps)
			} else if !finished {
				finishTransfer(t, from, mustReceive(t, v, 1, index))
			}
			must(t, v.Install(index))
			must(t, v.removeState(v.nextEnded()))
			must(t, v.dirs.RemoveDiscarded(t.Context()))
			wantHealthy(t, v, sender)
			must(t, v.Close())
		}
		if !slices.Contains(steps, "link") {
			t.Errorf("no file was linked in %v", steps)
		}
	}
}
