package clients

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file tests a host that loses power. Unlike a killed process, it resets no connection, so a
// client notices only through its own timeouts.
//
// Each client runs twice, with a database for each run, so that one cut covers two cases:
//
//	               host freezes              host is cut off and killed
//	                    |<-- requestWindow -->|
//	"request"  writes   |  sends a request    |  waits; TCP has nothing to retransmit
//	"idle"     paused   |  paused             |  sends a request on the dead connection

// requestWindow is the time in which every running client sends a request. Collectors flush once a second.
const requestWindow = time.Second

// A mode is a way for clients to find a host.
type mode struct {
	name           string
	serviceAddress bool
	watch          time.Duration // the least time for which outages are recorded after the cut
}

// A writer is one run of a client.
type writer struct {
	process *programs.Process
	table   string // receives its rows
	check   func() // ends its input, and checks that all its rows are stored

	database string
	progress func() int
	rows     int           // the last result of progress
	storedAt time.Time     // when rows last increased, but not before the power cut
	outage   time.Duration // the longest time without an increase
}

// TestPowerCut checks that every client resumes and loses no row. With -v it prints the outages.
func TestPowerCut(t *testing.T) {
	if _, inside := rig.Inside(); !inside {
		prereq.Missing(t, "network namespaces need root")
	}
	// The modes run alone and in turn, because each starts about twenty clients.
	for _, m := range []mode{{"service address", true, 5 * time.Second}, {"list of hosts", false, 15 * time.Second}} {
		t.Run(m.name, func(t *testing.T) { testPowerCut(t, m) })
	}
}

func testPowerCut(t testing.TB, m mode) {
	r, p := startRig(t, m)
	programs.Query(t, p.Client, "CREATE USER prometheus PASS 'change-me'")
	requesting, idle := startWriters(p, "request"), startWriters(p, "idle")
	all := slices.Concat(requesting, idle)
	programs.AwaitAfter(t, maxClientDelay, "every client has written", storedAfter(all, time.Now()))
	p.AwaitHealthy()

	cutAt := cutPower(r, p, idle)
	for _, w := range all {
		w.rows = w.progress() // rows from before the freeze must not end the outage
		w.storedAt, w.outage = cutAt, 0
	}
	// Some clients return to the dead host, so the first row after the cut does not end the measurement.
	programs.AwaitAfter(t, maxClientDelay, "every client writes without the host", storedAfter(all, cutAt.Add(m.watch)))
	t.Log(outageTable(m, requesting, idle))
	for _, w := range all {
		w.check()
	}
}

// startRig starts a pair in network namespaces. The Hosts of the result hold only the addresses that
// clients are given.
func startRig(t testing.TB, m mode) (*rig.Rig, pair) {
	r, err := rig.New(t.TempDir(), rig.Options{Bin: programs.Path(""), ServiceAddress: m.serviceAddress})
	must(t, err)
	t.Cleanup(func() {
		for _, name := range rig.AllMachines {
			if log, _ := os.ReadFile(r.Log(name)); t.Failed() {
				t.Logf("messages of %s:\n%s", name, log)
			}
		}
		must(t, r.Close())
	})
	ctx, cancel := context.WithTimeout(t.Context(), maxClientDelay)
	defer cancel()
	must(t, r.Up(ctx))

	hosts := []*programs.Process{{HTTP: r.EndPoint(rig.A)}, {HTTP: r.EndPoint(rig.B)}}
	if m.serviceAddress {
		service := &programs.Process{HTTP: r.ServiceAddress() + ":6041"}
		hosts = []*programs.Process{service, service}
	}
	p := pair{Cluster: &programs.Cluster{T: t, Hosts: hosts, Arbitrator: &programs.Process{}}, password: rig.Password}
	p.Client, err = r.Client(rig.A, rig.B)
	must(t, err)
	t.Cleanup(p.Client.Close)
	p.AwaitHealthy()
	return r, p
}

// cutPower fails the host that the clients use, as the diagram above shows, and returns the time at
// which it froze. That host has the service address, or is the first in the list.
func cutPower(r *rig.Rig, p pair, idle []*writer) time.Time {
	t := p.T
	signalIdle := func(s syscall.Signal) {
		for _, w := range idle {
			must(t, w.process.Cmd.Process.Signal(s))
		}
	}
	signalIdle(syscall.SIGSTOP)
	time.Sleep(requestWindow / 4) // the host answers their last requests

	victim, survivor := rig.A, rig.B
	if r.HasServiceAddress(rig.B) {
		victim, survivor = rig.B, rig.A
	}
	var err error
	p.Client, err = r.Client(survivor)
	must(t, err)
	t.Cleanup(p.Client.Close)

	frozenAt := time.Now()
	must(t, r.Freeze(victim))
	time.Sleep(requestWindow)
	must(t, r.Cut(victim))
	must(t, r.Kill(victim))
	signalIdle(syscall.SIGCONT)
	return frozenAt
}

// storedAfter returns a condition that updates the measurements of the writers. It holds when each
// has stored a row after the given time.
func storedAfter(writers []*writer, after time.Time) func() (bool, string) {
	return func() (bool, string) {
		var waiting []string
		for _, w := range writers {
			if rows := w.progress(); rows > w.rows {
				w.outage = max(w.outage, time.Since(w.storedAt))
				w.rows, w.storedAt = rows, time.Now()
			}
			if !w.storedAt.After(after) {
				waiting = append(waiting, w.database)
			}
		}
		return len(waiting) == 0, fmt.Sprint("no new rows in ", waiting)
	}
}

// outageTable returns the outages as a table in Markdown.
func outageTable(m mode, requesting, idle []*writer) string {
	var table strings.Builder
	fmt.Fprintf(&table, "outages with the %s:\n| client | during a request | while idle |\n| --- | --- | --- |\n", m.name)
	for i, c := range powerCutClients {
		fmt.Fprintf(&table, "| %s | %.1f s | %.1f s |\n", c.name, requesting[i].outage.Seconds(), idle[i].outage.Seconds())
	}
	return table.String()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
