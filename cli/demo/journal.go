package demo

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// This file is the event log of all demo scenarios. The scenario adds events while the live view
// reads them, so journal.mu guards them.

// journal records the events of a demo. It prints each event immediately, or, during a live view,
// when the view ends.
type journal struct {
	out   io.Writer
	start time.Time

	mu struct {
		sync.Mutex
		live          bool // lines are kept for the view instead of printed
		events        []event
		processEvents []processEvent
		pids          map[string]int // by process name; zero after a kill
		load          *load          // the demo's writers; nil until they start
	}
}

// event is one line of the demo's output.
type event struct {
	at   time.Duration // since the start
	text string
}

// processEvent records the kill or restart of a process.
type processEvent struct {
	at     time.Time
	name   string
	isKill bool
}

func newJournal(out io.Writer) *journal {
	j := &journal{out: out, start: time.Now()}
	j.mu.pids = map[string]int{}
	return j
}

func (e event) line() string { return fmt.Sprintf("%5.1f s  %s", e.at.Seconds(), e.text) }

// logf records an event, and prints it unless the live view is active.
func (j *journal) logf(format string, args ...any) {
	e := event{time.Since(j.start), fmt.Sprintf(format, args...)}
	j.mu.Lock()
	j.mu.events = append(j.mu.events, e)
	live := j.mu.live
	j.mu.Unlock()
	if !live {
		fmt.Fprintln(j.out, e.line())
	}
}

// Write records each line of a command's output as an indented event. p must hold whole lines.
func (j *journal) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		j.logf("  %s", strings.TrimSuffix(line, "\n"))
	}
	return len(p), nil
}

// started records that p was started.
func (j *journal) started(p *process) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if _, seen := j.mu.pids[p.name]; seen {
		j.mu.processEvents = append(j.mu.processEvents, processEvent{time.Now(), p.name, false})
	}
	j.mu.pids[p.name] = p.pid()
}

// killed records that p was killed.
func (j *journal) killed(p *process, at time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.pids[p.name] = 0
	j.mu.processEvents = append(j.mu.processEvents, processEvent{at, p.name, true})
}

// watch sets the load whose acknowledgements the view shows.
func (j *journal) watch(l *load) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.load = l
}

// beginLive stops printing events, which the live view shows instead.
func (j *journal) beginLive() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.live = true
}

// endLive prints the recorded events and resumes printing new ones immediately.
func (j *journal) endLive() {
	j.mu.Lock()
	events := j.mu.events
	j.mu.live = false
	j.mu.Unlock()
	for _, e := range events {
		fmt.Fprintln(j.out, e.line())
	}
}
