package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file waits until pipes have caught up, and prints their progress. It polls the status of
// their streams (one for each vgroup) at the source. Writes may continue meanwhile, so the goal is
// fixed: if a vgroup's log ended at entry 500 when the wait began, its stream must be running and
// have delivered entry 500. All state belongs to one call of awaitCaughtUp.
//
// A stream's status is its row of SHOW REPLICATION STREAMS, indexed by column name. "latest" is the
// end of the vgroup's log, and "current" is the last entry that the sink has received.

const (
	pollInterval   = 200 * time.Millisecond
	reportInterval = 2 * time.Second
	// awaitCaughtUp fails on an interruption that outlasts an election plus a request, or on repeated
	// rejections by the sink.
	maxInterruption = 15 * time.Second
	maxRefusals     = 4
	// maxThinInterruption applies to a pipe with an interval, whose requests have longer timeouts.
	maxThinInterruption = time.Minute
	// otherPipeGrace is how long rejections are tolerated after another pipe has started or resynced.
	// That pipe may remove their cause, as when it fills an empty database from a restored one.
	otherPipeGrace = 3 * time.Second
)

// awaitCaughtUp prints the progress of pipes until they have compared all rows and shipped their
// backlog. The pipes keep running if ctx ends.
func (t *Tool) awaitCaughtUp(ctx context.Context, pipes []pipe, databases []string) error {
	lastHealthy := time.Now() // when no stream was interrupted
	lastResync := time.Now()  // when a pipe was last starting or resyncing
	lastReport := time.Now()
	last := "" // the line printed at lastReport
	waiting := backlog{}

	for loop.Pause(ctx, pollInterval) == nil {
		replicated, err := readStreams(ctx, pipes, databases)
		if err != nil && ctx.Err() == nil {
			return err
		} else if err != nil {
			break
		}

		broken := false
		for _, f := range replicated {
			switch r := f.worst(); r["status"] {
			case resyncing:
				lastResync = time.Now()
			case interrupted:
				broken = true
				mayResolve := len(pipes) > 1 && time.Since(lastResync) < otherPipeGrace
				refused := r.count("refusals") >= maxRefusals && !mayResolve
				limit := maxInterruption
				if f.hasInterval {
					limit = maxThinInterruption
				}
				if refused || time.Since(lastHealthy) > limit {
					return f.keptError()
				}
			}
		}
		if !broken {
			lastHealthy = time.Now()
		}

		line, finished := progress(replicated)
		if left := waiting.left(replicated); finished && left > 0 {
			if err := waiting.endLinger(ctx, pipes, replicated); err != nil {
				return err
			}
			line, finished = fmt.Sprintf("Catching up: %d WAL entries are left.", left), false
		}

		reportDue := line != last && time.Since(lastReport) >= reportInterval
		if finished || reportDue {
			if !finished && last == "" {
				fmt.Fprintln(t.Log, "Ctrl-C stops waiting; replication continues.")
			}
			fmt.Fprintln(t.Log, line)
			lastReport, last = time.Now(), line
		}
		if finished {
			return nil
		}
	}
	return errors.New("replication continues: tnode pipe status shows its progress")
}

// endLinger restarts the pipes whose part of the backlog waits for their interval, so that they send it.
// A restart would abort a batch in transit, so it leaves a pipe alone while that sends the backlog.
func (b backlog) endLinger(ctx context.Context, pipes []pipe, replicated []databaseStreams) error {
	for _, p := range pipes {
		var waiting []string
		sending := false
		for _, f := range replicated {
			if f.source != p.source || f.name != p.name {
				continue
			}
			for _, r := range f.streams {
				if b.leftOf(f, r) > 0 {
					waiting = append(waiting, f.database)
					sending = sending || r["lingering"] != "1"
				}
			}
		}
		if len(waiting) > 0 && !sending {
			if err := p.source.exec(ctx, (&sql.SwitchPipe{Name: p.name, Databases: slices.Compact(waiting)}).String()); err != nil {
				return err
			}
		}
	}
	return nil
}

// flushTimeout limits flush, because a large backlog on a thin link may take hours.
const flushTimeout = 30 * time.Second

// flush delivers the entries that wait for their pipe's interval, so that a command finds the sink as
// current as it would be without an interval. It only logs a failure.
func (t *Tool) flush(ctx context.Context, pipes []pipe, databases []string) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	pipes = slices.DeleteFunc(slices.Clone(pipes), func(p pipe) bool { return !p.hasInterval })
	replicated, err := readStreams(ctx, pipes, databases)
	for _, f := range replicated {
		if status := f.worst()["status"]; status == interrupted || status == resyncing {
			return // the sink lacks more than one interval
		}
	}
	waiting := backlog{}
	for err == nil && waiting.left(replicated) > 0 {
		if err = cmp.Or(waiting.endLinger(ctx, pipes, replicated), loop.Pause(ctx, pollInterval)); err == nil {
			replicated, err = readStreams(ctx, pipes, databases)
		}
	}
	if err != nil {
		fmt.Fprintf(t.Log, "The sink may lack the rows of the last interval, see tnode pipe diff: %v\n", err)
	}
}

// backlog maps each stream (pipe, sink, vgroup) to the end of its log when the stream was first
// seen. The stream has caught up once it has shipped that index. Its status alone does not show
// this: a new stream is RUNNING even if its first batch will be rejected.
type backlog map[[3]string]int

// left returns the number of backlog entries not yet shipped. It adds new streams to b.
func (b backlog) left(replicated []databaseStreams) (entries int) {
	for _, f := range replicated {
		for _, r := range f.streams {
			entries += b.leftOf(f, r)
		}
	}
	return entries
}

// leftOf is like left, for the stream r of f.
func (b backlog) leftOf(f databaseStreams, r record) int {
	stream := [3]string{f.name, r["sink"], r["vgroup_id"]}
	b[stream] = cmp.Or(b[stream], r.count("latest"))
	if r["status"] == paused {
		return 0
	}
	return max(0, b[stream]-r.count("current"))
}

// progress returns a summary line for the streams that are not paused, and reports whether all of
// them are running.
func progress(replicated []databaseStreams) (line string, finished bool) {
	var streams, done, percent, rows int
	when := "as they are written"
	for _, f := range replicated {
		if f.hasInterval {
			when = "at the pipe's interval"
		}
		rows += f.sum("resynced_rows")
		for _, r := range f.streams {
			switch r["status"] {
			case paused:
			case running, discarding:
				streams, done, percent = streams+1, done+1, percent+100
			default:
				streams, percent = streams+1, percent+r.count("resync_percent")
			}
		}
	}
	switch streams {
	case 0:
		return "There is no database to replicate yet. Pipes leave out a database that has REPLICATE 0, as after tnode restore --as.", true
	case done:
		return fmt.Sprintf("Running: the last resync copied %s, and new rows are replicated %s.", screen.Count(rows, "row"), when), true
	}
	return fmt.Sprintf("Comparing: %d %% of this pass, %s copied, %d of %s done.",
		percent/streams, screen.Count(rows, "row"), done, screen.Count(streams, "vgroup")), false
}
