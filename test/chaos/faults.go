package main

import (
	"errors"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// fault is a named fault. Its do function injects it and returns a function that heals it.
type fault struct {
	kind, name string
	do         func(cl *cluster) (heal func() error, err error)
}

func (f fault) String() string { return strings.TrimSpace(f.kind + " " + f.name) }

// matchingFaults returns the faults whose kind and name contain substring, grouped by kind.
func matchingFaults(faults []fault, substring string) [][]fault {
	var kinds [][]fault
	for _, f := range faults {
		if !strings.Contains(f.String(), substring) {
			continue
		}
		if n := len(kinds); n > 0 && kinds[n-1][0].kind == f.kind {
			kinds[n-1] = append(kinds[n-1], f)
		} else {
			kinds = append(kinds, []fault{f})
		}
	}
	return kinds
}

// pairFaults returns all faults of a pair. Faults of the same kind are adjacent.
func pairFaults() []fault {
	const a, b, w = rig.A, rig.B, rig.Arbitrator
	return []fault{
		{"kill", "a", killing(a)},
		{"kill", "b", killing(b)},
		{"kill", "w", killing(w)},
		{"kill", "a+b", killing(a, b)},
		{"kill", "a, b at once again", killingInTurn},
		{"restart of all", "", killing(a, b, w)},
		{"stop", "a", stopping(a)},
		{"stop", "b", stopping(b)},
		{"stop", "all", stopping(a, b, w)},
		{"freeze", "a", freezing(a)},
		{"freeze", "b", freezing(b)},
		{"freeze", "w", freezing(w)},
		{"sleep", "a", sleeping(a, b)},
		{"sleep", "b", sleeping(b, a)},
		{"unplug", "a", unplugging(a)},
		{"unplug", "b", unplugging(b)},
		{"unplug", "w", unplugging(w)},
		{"cut", "a-b", cutting([2]string{a, b}, [2]string{b, a})},
		{"cut", "a-w", cutting([2]string{a, w}, [2]string{w, a})},
		{"cut", "b-w", cutting([2]string{b, w}, [2]string{w, b})},
		{"cut one way", "a>b", cutting([2]string{a, b})},
		{"cut one way", "b>a", cutting([2]string{b, a})},
		{"cut one way", "a>w", cutting([2]string{a, w})},
		{"cut one way", "w>a", cutting([2]string{w, a})},
		{"cut one way", "b>w", cutting([2]string{b, w})},
		{"cut one way", "w>b", cutting([2]string{w, b})},
		// Clients can still reach an isolated host.
		{"isolate", "a", isolating(a, b)},
		{"isolate", "b", isolating(b, a)},
		{"power cut", "a", powerCut(a)},
		{"power cut", "b", powerCut(b)},
		{"power cut", "both", powerCut(a, b)},
		{"hung disk", "a", hanging(a)},
		{"hung disk", "b", hanging(b)},
		{"full disk", "a", filling(a)},
		{"full disk", "b", filling(b)},
	}
}

// hostFaults returns all faults of the data host x. Faults of the same kind are adjacent. Some also
// involve the host second. others lists all running data hosts except x.
func hostFaults(x, second string, others []string) []fault {
	const w = rig.Arbitrator
	return []fault{
		{"kill", x, killing(x)},
		{"kill", x + "+" + second, killing(x, second)},
		{"kill", x + "+w", killing(x, w)},
		{"power cut", x, powerCut(x)},
		{"power cut", x + "+" + second, powerCut(x, second)},
		{"freeze", x, freezing(x)},
		{"cut", x + "-" + second, cutting([2]string{x, second}, [2]string{second, x})},
		{"cut", x + "-w", cutting([2]string{x, w}, [2]string{w, x})},
		{"sleep", x, sleeping(x, others...)},
		{"stop", x, stopping(x)},
		{"isolate", x, isolating(x, others...)},
		{"hung disk", x, hanging(x)},
		{"unplug", x, unplugging(x)},
		{"cut one way", x + ">" + second, cutting([2]string{x, second})},
		{"cut one way", second + ">" + x, cutting([2]string{second, x})},
		{"full disk", x, filling(x)},
		{"restart of all", "", killing(append([]string{x, w}, others...)...)},
		{"arbitrator", "killed", killing(w)},
		{"arbitrator", "frozen", freezing(w)},
		{"arbitrator", "unplugged", unplugging(w)},
	}
}

func killing(names ...string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		var errs []error
		for _, n := range names {
			errs = append(errs, cl.Kill(n))
		}
		return func() error { return cl.startAll(names) }, errors.Join(errs...)
	}
}

// killingInTurn kills one data host, restarts it, and immediately kills the other, which therefore
// dies while the first is catching up.
func killingInTurn(cl *cluster) (func() error, error) {
	if err := errors.Join(cl.Kill(rig.A), cl.Start(rig.A), cl.Kill(rig.B)); err != nil {
		return nil, err
	}
	return func() error { return cl.Start(rig.B) }, nil
}

// stopping stops processes gracefully, one after another.
func stopping(names ...string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		var errs []error
		for _, n := range names {
			_, err := cl.Terminate(n)
			errs = append(errs, err)
		}
		return func() error { return cl.startAll(names) }, errors.Join(errs...)
	}
}

func (cl *cluster) startAll(names []string) error { return forEach(names, cl.Start) }

// forEach calls do for each machine, and joins the errors.
func forEach(names []string, do func(string) error) error {
	var errs []error
	for _, n := range names {
		errs = append(errs, do(n))
	}
	return errors.Join(errs...)
}

func freezing(names ...string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		return func() error { return forEach(names, cl.Thaw) }, forEach(names, cl.Freeze)
	}
}

// reconnectDelay is how long a resumed machine runs before it can reach its peers again.
const reconnectDelay = 500 * time.Millisecond

// sleeping suspends a data host like a virtual machine during a migration: its process resumes
// before the links to its peers do. Clients can reach it before it can learn of a new leader.
func sleeping(name string, others ...string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		plug, err := isolating(name, others...)(cl)
		return func() error {
			err := cl.Thaw(name)
			time.Sleep(reconnectDelay)
			return errors.Join(err, plug())
		}, errors.Join(err, cl.Freeze(name))
	}
}

func unplugging(name string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		return func() error { return cl.Plug(name) }, cl.Cut(name)
	}
}

func hanging(name string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		return func() error { return cl.UnhangDisk(name) }, cl.HangDisk(name)
	}
}

// nearlyFull is the free space on a full disk. It is less than a host reserves for the internal
// writes that continue while it rejects rows.
const nearlyFull = 48 << 20

func filling(name string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		return func() error { return cl.UnfillDisk(name) }, cl.FillDisk(name, nearlyFull)
	}
}

// cutting drops the packets from the first machine of each link to the second.
func cutting(links ...[2]string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		var errs []error
		for _, l := range links {
			errs = append(errs, cl.CutLink(l[0], l[1]))
		}
		return cl.Heal, errors.Join(errs...)
	}
}

// isolating cuts a data host off from its peers.
func isolating(name string, others ...string) func(*cluster) (func() error, error) {
	var links [][2]string
	for _, other := range append([]string{rig.Arbitrator}, others...) {
		links = append(links, [2]string{name, other}, [2]string{other, name})
	}
	return cutting(links...)
}

// powerCut cuts the power of data hosts. Their disks keep what was synced, and possibly more.
func powerCut(names ...string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		how := powercut.All[cl.random.IntN(len(powercut.All))]
		var errs []error
		for _, n := range names {
			errs = append(errs, cl.BreakDisk(n, how))
		}
		for _, n := range names {
			errs = append(errs, cl.Kill(n))
		}
		return func() error {
			var errs []error
			for _, n := range names {
				errs = append(errs, cl.RemountDisk(n))
			}
			return errors.Join(append(errs, cl.startAll(names))...)
		}, errors.Join(errs...)
	}
}
