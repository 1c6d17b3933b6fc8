package faults

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var rounds = flag.Int("rounds", 1, "how many times TestCauses injects each fault")

// fault is a failure that costs a host its leadership, together with the way to heal it and the
// cause that SHOW FAILOVERS must eventually report.
type fault struct {
	name, cause  string
	inject, heal func(cl *cluster, master, other string) error
}

var faults = []fault{
	{"process killed", "killed", killed, started},
	{"arbitrator down and back, then process killed", "killed", killedAfterArbitrator, started},
	{"machine without power, and back", "killed", // a machine without power does not refuse connections
		func(cl *cluster, m, _ string) error { return errors.Join(cl.Cut(m), cl.Kill(m)) },
		func(cl *cluster, m, _ string) error { return errors.Join(cl.Plug(m), cl.Start(m)) }},
	{"process frozen", "frozen", onMaster((*rig.Rig).Freeze), onMaster((*rig.Rig).Thaw)},
	{"cable pulled", "cut off", onMaster((*rig.Rig).Cut), onMaster((*rig.Rig).Plug)},
	{"outgoing packets dropped", "cut off",
		func(cl *cluster, m, o string) error {
			return errors.Join(cl.CutLink(m, o), cl.CutLink(m, rig.Arbitrator))
		},
		func(cl *cluster, _, _ string) error { return cl.Heal() }},
	{"disk hangs", "disk hung", onMaster((*rig.Rig).HangDisk), onMaster((*rig.Rig).UnhangDisk)},
	{"disk full", "disk full", func(cl *cluster, m, _ string) error { return cl.FillDisk(m, 32<<20) }, onMaster((*rig.Rig).UnfillDisk)},
	{"disk reports errors", "killed", // the process exits by itself
		func(cl *cluster, m, _ string) error { return cl.BreakDisk(m, powercut.Default) }, repairDisk},
	{"shut down", "stopped", onMaster(func(r *rig.Rig, m string) error {
		_, err := r.Terminate(m)
		return err
	}), started},
	{"everything restarted", "start", allRestarted, func(*cluster, string, string) error { return nil }},
}

// onMaster returns a function that applies act to the master only.
func onMaster(act func(r *rig.Rig, name string) error) func(*cluster, string, string) error {
	return func(cl *cluster, master, _ string) error { return act(cl.Rig, master) }
}

var killed, started = onMaster((*rig.Rig).Kill), onMaster((*rig.Rig).Start)

func killedAfterArbitrator(cl *cluster, m, _ string) error {
	return errors.Join(cl.Kill(rig.Arbitrator), cl.Start(rig.Arbitrator), cl.Kill(m))
}

func repairDisk(cl *cluster, m, _ string) error {
	_, err := cl.WaitExit(m, waitTimeout)
	return errors.Join(err, cl.RemountDisk(m), cl.Start(m))
}

func allRestarted(cl *cluster, m, o string) error {
	return errors.Join(cl.Kill(m), cl.Kill(o), cl.Kill(rig.Arbitrator), cl.Start(rig.Arbitrator), cl.Start(o), cl.Start(m))
}

// TestCauses injects every kind of fault at the master and requires SHOW FAILOVERS to name the right
// cause for 95% of the failovers. It does not run in parallel, because other tests would cause
// failovers too. It does not measure outages; test/bench/faults does.
func TestCauses(t *testing.T) {
	cl := startCluster(t, rig.Options{Disks: true})
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "fault\twant\tgot\tdetection\tvote\tfirst write")
	wrong, all := 0, 0
	for range *rounds {
		for _, f := range faults {
			got := cl.causeOf(f)
			all++
			mark := ""
			if got.cause != f.cause {
				wrong++
				mark = "  <- wrong"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s%s\n", f.name, f.cause, got.cause, got.detection, got.vote, got.write, mark)
		}
	}
	w.Flush()
	t.Logf("%d changes of master, %d causes wrong\n%s", all, wrong, &table)
	if wrong*20 > all {
		t.Errorf("%d of %d causes are wrong, at most one in twenty may be", wrong, all)
	}
}

// failover is one row of SHOW FAILOVERS.
type failover struct{ cause, detection, vote, write string }

// causeOf injects and heals one fault, and returns the failover that the cluster reports for it.
func (cl *cluster) causeOf(f fault) failover {
	cl.t.Helper()
	cl.awaitHealthy()
	master, other := cl.roles()
	c := cl.clientFor(other, master) // the master may be cut off and have stale information
	known := func() *client.Rows { return cl.query(c, "SHOW FAILOVERS") }
	before := len(known().Data)
	cl.must(f.inject(cl, master, other))
	cl.write(other, master)
	cl.await(f.name+": another master", func() bool { return len(known().Data) > before })
	cl.write(other, master)
	cl.must(f.heal(cl, master, other))
	cl.awaitHealthy()
	var got failover
	cl.await(f.name+": a cause", func() bool {
		got = newestFailover(known(), before)
		return got.cause != "silent"
	})
	return got
}

// newestFailover returns the failover that was added since the list had before rows. When both
// hosts start, each may lead some groups until one leads them all, which adds several rows.
func newestFailover(rows *client.Rows, before int) failover {
	causes := cells(rows, "cause")
	if len(causes) <= before {
		return failover{cause: "silent"} // this host has just started and does not have the list yet
	}
	causes = causes[:len(causes)-before]
	at := slices.Index(causes, "start")
	if others := slices.DeleteFunc(slices.Clone(causes), func(c string) bool { return c == "start" || c == "moved back" }); at < 0 || len(others) > 0 {
		if at = 0; len(causes) > 1 {
			return failover{cause: strings.Join(causes, ", ")}
		}
	}
	cell := func(name string) string { return cells(rows, name)[at] }
	return failover{cell("cause"), cell("detection_ms"), cell("vote_ms"), cell("first_write_ms")}
}
