package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"
)

// epoch is the start time of every run.
var epoch = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

var (
	ctx   = context.Background() // nothing here waits for real time
	quiet = slog.New(slog.DiscardHandler)
)

// world is the state of one run. Vnodes and senders have goroutines, but every caller waits for
// them, so only one thing happens at a time.
type world struct {
	dir      string
	now      time.Duration // since the epoch
	clusters []*cluster
	hub      hub // has no databases unless the run is a star
	model    model
	acts     int    // actions of all streams, excluding handshakes
	serial   uint64 // the last number returned by nextSerial

	interleaved  step // see interrupt
	interleaveIn int
	expiring     bool // cluster.expireTables is running

	trace   io.Writer // nil disables tracing
	failure atomic.Pointer[failure]
}

// failure describes a violated rule.
type failure struct {
	rule, text string
	after      time.Duration
}

func (f *failure) String() string { return f.rule + ": " + f.text }

func newWorld(trace io.Writer) *world {
	dir, err := os.MkdirTemp("/dev/shm", "simpipes-")
	if err != nil {
		dir = must(os.MkdirTemp("", "simpipes-"))
	}
	return &world{dir: dir, trace: trace, serial: 1, hub: hub{had: map[*cluster]contents{}}, model: model{deliveries: map[delivery]bool{}, expired: map[table]bool{}}}
}

func (w *world) close() {
	for _, c := range w.clusters {
		c.closeGroups()
	}
	check(os.RemoveAll(w.dir))
}

func (w *world) nextSerial() uint64 {
	w.serial++
	return w.serial
}

func (w *world) cluster(name string) *cluster {
	for _, c := range w.clusters {
		if c.name == name {
			return c
		}
	}
	return nil
}

func (w *world) pipes() (all []*pipe) {
	for _, c := range w.clusters {
		all = append(all, c.pipes...)
	}
	return all
}

// interrupt is called wherever another step can interleave with a stream action or an insert. The
// step after "amid N" skips N such points and runs at the next.
func (w *world) interrupt() {
	if s := w.interleaved; s != nil {
		if w.interleaveIn--; w.interleaveIn < 0 {
			w.interleaved = nil
			w.do(s)
		}
	}
}

func (w *world) tracef(format string, args ...any) {
	if w.trace != nil {
		fmt.Fprintf(w.trace, "%9.3f %s\n", w.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

func (w *world) failf(rule, format string, args ...any) {
	if !w.failed() {
		w.failure.Store(&failure{rule, fmt.Sprintf(format, args...), w.now})
	}
}

func (w *world) failed() bool { return w.failure.Load() != nil }

// recoverPanic turns a panic into a failure. It must be deferred.
func (w *world) recoverPanic() {
	if p := recover(); p != nil {
		w.failf("panic", "%v", p)
		w.tracef("%s", debug.Stack())
	}
}

// check panics on an error that no run may cause.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}
