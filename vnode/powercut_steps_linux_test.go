package vnode

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/powercut"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// chores is the kinds of work that change the files of a store. Each prepares a replica that has one
// file of rows, and says how many it has when the work is done.
var chores = map[string]func(*testing.T, *Vnode) (files int){
	"flush": func(t *testing.T, v *Vnode) int { fill(t, v, 10); return 2 },
	"merge": func(t *testing.T, v *Vnode) int {
		for range 5 {
			fill(t, v, 1)
			flushNow(t, v)
		}
		return 1
	},
	"sweep": func(t *testing.T, v *Vnode) int {
		write(t, v, Delete{Table: "d", Range: Range{From: 1, To: testNow.UnixMilli() + 5500}})
		flushNow(t, v)
		return 1
	},
	"expiry": func(t *testing.T, v *Vnode) int {
		write(t, v, Insert{Tables: []TableRows{{Table: "d", Rows: noisyRows(1000)}}}) // years ago
		flushNow(t, v)
		write(t, v, SetKeep{Keep: 24 * time.Hour})
		flushNow(t, v)
		return 1
	},
	"repair": func(*testing.T, *Vnode) int { return 2 }, // run spoils it
}

// chore is one of them on a volume.
type chore struct {
	*testing.T
	volume *powercut.Volume
	cfg    Config
	sound  *testLog // with a replica that nothing happens to
	spoilt bool
	files  int
}

// atEachStep calls try with 0, 1, ... for each chore, until it has struck behind the last step.
func atEachStep(t *testing.T, try func(c *chore, n int) (step string)) {
	powercut.Trace()
	for name, prepare := range chores {
		t.Run(name, func(t *testing.T) {
			c := &chore{T: t, volume: powercut.NewVolume(t, 16), spoilt: name == "repair"}
			v, log := leader(t, testConfig(t.TempDir()))
			write(t, v, CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
			fill(t, v, 10)
			flushNow(t, v)
			c.sound, c.files, c.cfg = log, prepare(t, v), testConfig(filepath.Join(c.volume.Dir(), "v"))
			if c.spoilt { // no other replica makes up for what the others lose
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

// run does the chore on a fresh copy of the files, with a strike at a step, and kills the replica.
func (c *chore) run(n int, strike powercut.Strike) (step string, durable id.Index, err error) {
	must(c, os.RemoveAll(c.cfg.Dir))
	must(c, os.CopyFS(c.cfg.Dir, os.DirFS(c.sound.v.cfg.Dir)))
	v := c.start(0)
	if c.spoilt {
		change(c, rowFiles(c, v)[0], flipAt(100))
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

// start opens the replica, whose log has gone up to durable, and wants all rows.
func (c *chore) start(durable id.Index) *Vnode {
	v := openTest(c, c.cfg, nil)
	if v.Applied() < durable {
		c.Fatalf("entry %d was durable, %d is there", durable, v.Applied())
	}
	catchUp(c, v, c.sound)
	wantSame(c, v, c.sound.v)
	return v
}

// finish wants the chore done after all, and nothing left over.
func (c *chore) finish(v *Vnode) {
	wantSound(c, v, c.sound.v)
	if got := rowFiles(c, v); len(got) != c.files {
		c.Fatalf("files %v, want %d", got, c.files)
	}
	must(c, v.Close())
}

// TestPowerCutAtEachStep: whichever system call is the last, and whether or not the journal gets
// ahead of the data, the replica starts and has every row.
func TestPowerCutAtEachStep(t *testing.T) {
	for _, how := range []powercut.How{powercut.NoLogFlush, powercut.LogFlush} {
		t.Run(how.String(), func(t *testing.T) {
			atEachStep(t, func(c *chore, n int) string {
				step, durable, _ := c.run(n, powercut.Strike{How: how})
				c.volume.Restore()
				c.finish(c.start(durable))
				return step
			})
		})
	}
}

// TestPowerCutVolumeFullAtEachStep: another program takes the last block, whatever was reserved. The
// replica starts on the full disk and has every row, and goes on once there is room.
func TestPowerCutVolumeFullAtEachStep(t *testing.T) {
	atEachStep(t, func(c *chore, n int) string {
		step, durable, err := c.run(n, powercut.Strike{Fill: true})
		if (err != nil || n == 0) && !store.IsShortage(err) {
			c.Fatalf("full before step %d, %s: got %v, want a shortage", n, step, err)
		}
		c.volume.Fill() // what the failed work has given back
		v := c.start(durable)
		if _, err := checkpoint(v); err != nil && !store.IsShortage(err) {
			c.Fatal(err)
		}
		c.volume.Free()
		c.finish(v)
		return step
	})
}

// TestPowerCutVolumeChangesAByte: the scrub finds what the page cache hides, and the file is written
// again from there, without another replica.
func TestPowerCutVolumeChangesAByte(t *testing.T) {
	volume := powercut.NewVolume(t, 16)
	v, _ := leader(t, testConfig(filepath.Join(volume.Dir(), "v")))
	write(t, v, CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	fill(t, v, 1)
	flushNow(t, v)
	want := mustDigest(t, v)
	f, err := os.Open(rowFiles(t, v)[0])
	must(t, err)
	cached, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED|unix.MAP_LOCKED) // so it stays there
	must(t, errors.Join(err, f.Close()))
	volume.Spoil(cached[2048:2100])
	if must(t, v.Scrub(t.Context(), noRest)); v.Damage().Problem == "" {
		t.Error("the scrub has found nothing")
	}
	mergeAll(t, v)
	must(t, errors.Join(v.Close(), unix.Munmap(cached)))
	volume.Restore()
	if got := mustDigest(t, openTest(t, v.cfg, nil)); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// TestPowerCutUnderAReader: every open fails with EIO, and the statement can be repeated.
func TestPowerCutUnderAReader(t *testing.T) {
	volume := powercut.NewVolume(t, 16)
	v, _ := leader(t, testConfig(filepath.Join(volume.Dir(), "v")))
	write(t, v, CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	fill(t, v, 1)
	flushNow(t, v)
	volume.Cut(powercut.NoLogFlush)
	v.Abandon()
	if _, err := v.Count(t.Context(), Delete{Table: "d", Range: Range{}.whole()}); !errors.Is(err, ErrDiskFailure) {
		t.Errorf("got %v, want ErrDiskFails", err)
	}
}
