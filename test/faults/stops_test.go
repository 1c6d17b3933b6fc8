package faults

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/powercut"
	"github.com/tarbitrator/tarbitrator/test/rig"
)

func (cl *cluster) kill(names ...string) {
	cl.t.Helper()
	for _, name := range names {
		cl.must(cl.Kill(name))
	}
}

func (cl *cluster) start(names ...string) {
	cl.t.Helper()
	for _, name := range names {
		cl.must(cl.Start(name))
	}
}

// terminate asks processes to stop, one after the other.
func (cl *cluster) terminate(names ...string) {
	cl.t.Helper()
	for _, name := range names {
		code, err := cl.Terminate(name)
		cl.must(err)
		if code != 0 {
			cl.t.Errorf("%s stopped with exit code %d, want 0", name, code)
		}
	}
}

// waitsFor checks that a host without a master names whom it waits for, in its
// answers and in SHOW VGROUPS.
func (cl *cluster) waitsFor(name, who string) {
	cl.t.Helper()
	cl.refuses(name, "no master", who)
	cl.await("SHOW VGROUPS at "+name+" names "+who, func() bool {
		cells := cl.column(cl.on(name), "SHOW VGROUPS", "waits_for")
		return len(cells) == 2 && !slices.ContainsFunc(cells, func(cell string) bool { return !strings.Contains(cell, who) })
	})
}

// TestStaleHostRefuses: B was away while A wrote on with the arbitrator, then A
// died. B says whom it waits for; A comes back and nothing is missing (A29).
func TestStaleHostRefuses(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	cl.write(rig.A)
	cl.kill(rig.B)
	cl.write(rig.A)
	cl.kill(rig.A)
	cl.start(rig.B)
	cl.waitsFor(rig.B, "dnode 1")
	cl.start(rig.A)
	cl.write(rig.B)
	cl.intact()
}

// TestStaleHostRefusesAfterArbitratorWasWiped: the same, but the arbitrator has
// forgotten everything meanwhile. An empty one votes for nobody: where a log
// is lost, the others must all be back (A30).
func TestStaleHostRefusesAfterArbitratorWasWiped(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	cl.write(rig.A)
	cl.kill(rig.B)
	cl.write(rig.A)
	cl.kill(rig.A, rig.Arbitrator)
	cl.must(cl.Wipe(rig.Arbitrator))
	cl.start(rig.Arbitrator, rig.B)
	cl.waitsFor(rig.B, "dnode 1")
	cl.start(rig.A)
	cl.write(rig.A)
	cl.intact() // the arbitrator is enrolled anew, or the feed would not shut
}

// TestAllStoppedAtOnceInSync: everything loses its power at one instant. Any two
// that come back serve (A30).
func TestAllStoppedAtOnceInSync(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for _, away := range rig.Everybody {
		cl.write(rig.A)
		cl.whole()
		cl.kill(rig.Everybody...)
		first := rig.A
		for _, name := range rig.Everybody {
			if name != away {
				cl.start(name)
			}
		}
		if away == rig.A {
			first = rig.B
		}
		cl.write(first)
		cl.start(away)
		cl.intact()
	}
}

// TestAllStoppedAsync: when everything stops, one host lacks the newest rows.
// With the arbitrator it does not serve; service is back with the other.
func TestAllStoppedAsync(t *testing.T) {
	for name, stop := range map[string]func(cl *cluster, names ...string){
		"killed":     (*cluster).kill,
		"terminated": (*cluster).terminate,
	} {
		t.Run(name, func(t *testing.T) {
			cl := newCluster(t, rig.Options{})
			cl.write(rig.A)
			stop(cl, rig.A)
			cl.write(rig.B)
			stop(cl, rig.B, rig.Arbitrator)
			cl.start(rig.A, rig.Arbitrator)
			cl.waitsFor(rig.A, "dnode 2")
			cl.start(rig.B)
			cl.write(rig.A)
			cl.intact()

			cl.terminate(rig.A, rig.B, rig.Arbitrator)
			cl.start(rig.Arbitrator, rig.B) // the one with the newest log is enough
			cl.write(rig.B)
			cl.start(rig.A)
			cl.intact()
		})
	}
}

// TestArbitratorDownThenMaster: the second failure stops service; the
// arbitrator's return ends that.
func TestArbitratorDownThenMaster(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	master, other := cl.roles()
	cl.kill(rig.Arbitrator)
	cl.write(master)
	cl.kill(master)
	cl.refuses(other, `"code":11,`)
	cl.start(rig.Arbitrator)
	cl.write(other)
	cl.start(master)
	cl.intact()
}

// TestLongAbsence: a host was away for longer than the log is kept for it. It is
// given a copy of the data while writing goes on, dies as soon as it has one,
// and comes back with everything.
func TestLongAbsence(t *testing.T) {
	cl := newCluster(t, rig.Options{Config: []string{"walKeepForReplica 64KiB"}})
	for round := range 2 {
		cl.await("B is given a copy", func() bool {
			before := cl.count(rig.B, copyInstalled)
			cl.kill(rig.B)
			for range 40 {
				cl.writeMany(rig.A, 1000)
			}
			hold() // the log is compacted below a checkpoint of the state, now and then
			hold()
			cl.start(rig.B)
			for range 100 {
				cl.writeMany(rig.A, 100)
				if cl.count(rig.B, copyInstalled) > before {
					return true
				}
			}
			return false
		})
		if round == 0 {
			cl.kill(rig.B)
			cl.write(rig.A)
			cl.start(rig.B)
		}
		cl.intact()
	}
}

// copyInstalled is what a log says once a copy of a group has become its state.
const copyInstalled = "snapshot installed"

// count is how often a machine's processes have printed a text.
func (cl *cluster) count(name, text string) int {
	log, err := os.ReadFile(cl.Log(name))
	cl.must(err)
	return strings.Count(string(log), text)
}

// TestFrozen: each process in turn stands still, and goes on as if nothing had
// happened. A client that waited for it meanwhile is not told the past.
func TestFrozen(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for _, name := range rig.Everybody {
		master, other := cl.roles()
		cl.write(master)
		cl.must(cl.Freeze(name))
		cl.write(master, other)
		late := make(chan string, 1)
		if name != rig.Arbitrator {
			go func() { late <- cl.answer(name, "SELECT COUNT(*) FROM d.t0") }()
		} else {
			late <- cl.answer(master, "SELECT COUNT(*) FROM d.t0")
		}
		hold()
		cl.must(cl.Thaw(name))
		if said, want := <-late, fmt.Sprintf("[[%d]]", cl.rows); strings.HasPrefix(said, `{"code":0,`) && !strings.Contains(said, want) {
			t.Errorf("%s was asked while it stood still and answers %s, want %s", name, said, want)
		}
		cl.intact()
	}
}

// TestPowerCycledFiveTimes: A is dead, and B loses its power again and again,
// once in every way. It serves each time, alone with the arbitrator.
func TestPowerCycledFiveTimes(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	cl.write(rig.B)
	cl.kill(rig.A)
	for cycle := range 5 {
		cl.write(rig.B)
		cl.must(cl.BreakDisk(rig.B, powercut.All[cycle%len(powercut.All)]), cl.Kill(rig.B), cl.MendDisk(rig.B))
		cl.start(rig.B)
	}
	cl.write(rig.B)
	cl.start(rig.A)
	cl.intact()
}

// startFirst is what the log of a host says that must start first.
const startFirst = "start this host first"

// TestTermInEveryOrder stops everything in each order, writing as long as two
// are left. A host that is the last to hold some rows says so when it stops, and
// no other does.
func TestTermInEveryOrder(t *testing.T) {
	for _, order := range [][]string{
		{rig.A, rig.B, rig.Arbitrator}, {rig.B, rig.A, rig.Arbitrator},
		{rig.A, rig.Arbitrator, rig.B}, {rig.B, rig.Arbitrator, rig.A},
		{rig.Arbitrator, rig.A, rig.B}, {rig.Arbitrator, rig.B, rig.A},
	} {
		t.Run(strings.Join(order, ""), func(t *testing.T) {
			cl := newCluster(t, rig.Options{})
			cl.terminate(order[0])
			left := order[1]
			if left == rig.Arbitrator {
				left = order[2]
			}
			cl.write(left)
			cl.terminate(order[1])
			cl.terminate(order[2])
			alone := order[0] != rig.Arbitrator // left has written without the other host
			for _, host := range []string{rig.A, rig.B} {
				if got, want := cl.Logged(host, startFirst), alone && host == left; got != want {
					t.Errorf("the log of %s says %q: %v, want %v", host, startFirst, got, want)
				}
			}
			cl.start(order...)
			cl.write(rig.A, rig.B)
			cl.intact()
		})
	}
}
