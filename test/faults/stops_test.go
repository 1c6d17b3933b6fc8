package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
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

// terminate stops processes gracefully, one after another, and checks their exit codes.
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

// checkWaitsFor checks that a host without a master names the dnode that it waits for, in its errors
// and in SHOW VGROUPS.
func (cl *cluster) checkWaitsFor(name, dnode string) {
	cl.t.Helper()
	cl.awaitRefusesAll(name, "no master", dnode)
	cl.await("SHOW VGROUPS at "+name+" names "+dnode, func() bool {
		cells := cl.column(cl.clientFor(name), "SHOW VGROUPS", "waits_for")
		return len(cells) == 2 && !slices.ContainsFunc(cells, func(cell string) bool { return !strings.Contains(cell, dnode) })
	})
}

// TestStaleHostRefuses lets A write with the arbitrator while B is down, and then kills A. B must
// report that it waits for A. When A returns, nothing is missing.
func TestStaleHostRefuses(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	cl.write(rig.A)
	cl.kill(rig.B)
	cl.write(rig.A)
	cl.kill(rig.A)
	cl.start(rig.B)
	cl.checkWaitsFor(rig.B, "dnode 1")
	cl.start(rig.A)
	cl.write(rig.B)
	cl.checkIntact()
}

// TestStaleHostRefusesAfterArbitratorWasWiped is like TestStaleHostRefuses, but also wipes the
// arbitrator. An empty arbitrator grants no votes: if one member loses its log, all others must
// return.
func TestStaleHostRefusesAfterArbitratorWasWiped(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	cl.write(rig.A)
	cl.kill(rig.B)
	cl.write(rig.A)
	cl.kill(rig.A, rig.Arbitrator)
	cl.must(cl.Wipe(rig.Arbitrator))
	cl.start(rig.Arbitrator, rig.B)
	cl.checkWaitsFor(rig.B, "dnode 1")
	cl.start(rig.A)
	cl.write(rig.A)
	cl.trustArbitrator()
	cl.checkIntact() // the arbitrator becomes idle only after it is enrolled again
}

// trustArbitrator accepts an arbitrator that was wiped.
func (cl *cluster) trustArbitrator() {
	cl.await("the arbitrator is accepted", func() bool {
		var st struct{ UUID string }
		page, err := cl.Get(rig.Arbitrator, "http://127.0.0.1:6043/status")
		if err != nil || json.Unmarshal([]byte(page), &st) != nil {
			return false
		}
		return cl.SQL(cl.t.Context(), rig.A, "ALTER CLUSTER TRUST ARBITRATOR '"+st.UUID+"'") == nil
	})
}

// TestAllStoppedAtOnceInSync kills all three processes while the pair is in sync. Any two that
// restart must serve.
func TestAllStoppedAtOnceInSync(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for _, offline := range rig.AllMachines {
		cl.write(rig.A)
		cl.awaitHealthy()
		cl.kill(rig.AllMachines...)
		first := rig.A
		for _, name := range rig.AllMachines {
			if name != offline {
				cl.start(name)
			}
		}
		if offline == rig.A {
			first = rig.B
		}
		cl.write(first)
		cl.start(offline)
		cl.checkIntact()
	}
}

// TestAllStoppedAsync stops everything while one host lacks the newest rows. That host and the
// arbitrator must not serve. Service resumes when the other host returns.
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
			cl.checkWaitsFor(rig.A, "dnode 2")
			cl.start(rig.B)
			cl.write(rig.A)
			cl.checkIntact()

			cl.terminate(rig.A, rig.B, rig.Arbitrator)
			cl.start(rig.Arbitrator, rig.B) // the host with the newest log is enough
			cl.write(rig.B)
			cl.start(rig.A)
			cl.checkIntact()
		})
	}
}

// TestArbitratorDownThenMaster checks that the second failure stops service, and that service
// resumes when the arbitrator returns.
func TestArbitratorDownThenMaster(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	master, other := cl.roles()
	cl.kill(rig.Arbitrator)
	cl.write(master)
	cl.kill(master)
	cl.awaitRefusesAll(other, `"code":11,`)
	cl.start(rig.Arbitrator)
	cl.write(other)
	cl.start(master)
	cl.checkIntact()
}

// TestLongAbsence keeps a host offline for longer than the WAL is retained for it. The host receives
// a snapshot while writes continue, and must end up with all rows. In the first round it is also
// killed as soon as the snapshot is installed.
func TestLongAbsence(t *testing.T) {
	cl := newCluster(t, rig.Options{Config: []string{"walKeepForReplica 64KiB"}})
	for round := range 2 {
		cl.await("B receives a snapshot", func() bool {
			before := cl.countInLog(rig.B, snapshotInstalled)
			cl.kill(rig.B)
			for range 40 {
				cl.writeMany(rig.A, 1000)
			}
			holdFault() // the WAL is truncated up to a checkpoint only periodically
			holdFault()
			cl.start(rig.B)
			for range 100 {
				cl.writeMany(rig.A, 100)
				if cl.countInLog(rig.B, snapshotInstalled) > before {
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
		cl.checkIntact()
	}
}

// snapshotInstalled is the message that a host logs after it installs a snapshot of a group.
const snapshotInstalled = "snapshot installed"

// countInLog returns the number of times that text occurs in a machine's log.
func (cl *cluster) countInLog(name, text string) int {
	log, err := os.ReadFile(cl.Log(name))
	cl.must(err)
	return strings.Count(string(log), text)
}

// TestFrozen freezes and resumes each process in turn. A query that was sent to a frozen host must
// not return a stale result.
func TestFrozen(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	for _, name := range rig.AllMachines {
		master, other := cl.roles()
		cl.write(master)
		cl.must(cl.Freeze(name))
		cl.write(master, other)
		late := make(chan string, 1)
		if name != rig.Arbitrator {
			go func() { late <- cl.rawResponse(name, "SELECT COUNT(*) FROM d.t0") }()
		} else {
			late <- cl.rawResponse(master, "SELECT COUNT(*) FROM d.t0")
		}
		holdFault()
		cl.must(cl.Thaw(name))
		if response, want := <-late, fmt.Sprintf("[[%d]]", cl.rows); strings.HasPrefix(response, `{"code":0,`) && !strings.Contains(response, want) {
			t.Errorf("%s was queried while frozen and returned %s, want %s", name, response, want)
		}
		cl.checkIntact()
	}
}

// TestPowerCycledFiveTimes kills A and cuts the power of B five times, using every power cut mode.
// B must serve each time, with only the arbitrator.
func TestPowerCycledFiveTimes(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	cl.write(rig.B)
	cl.kill(rig.A)
	for cycle := range 5 {
		cl.write(rig.B)
		cl.must(cl.BreakDisk(rig.B, powercut.All[cycle%len(powercut.All)]), cl.Kill(rig.B), cl.RemountDisk(rig.B))
		cl.start(rig.B)
	}
	cl.write(rig.B)
	cl.start(rig.A)
	cl.checkIntact()
}

// startFirst is the message that a host logs if it must be started first.
const startFirst = "start this host first"

// TestTermInEveryOrder stops the three processes in every order, and writes while two are left. A
// host must log startFirst when it stops if and only if it is the only one that holds some rows.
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
					t.Errorf("the log of %s contains %q: %v, want %v", host, startFirst, got, want)
				}
			}
			cl.start(order...)
			cl.write(rig.A, rig.B)
			cl.checkIntact()
		})
	}
}
