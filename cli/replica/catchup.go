package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/loop"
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
				if r.count("refusals") >= maxRefusals && !mayResolve || time.Since(lastHealthy) > maxInterruption {
					return fmt.Errorf("%s\nPipe %s is kept, and resumes once the cause is fixed", f.describe(), f.name)
				}
			}
		}
		if !broken {
			lastHealthy = time.Now()
		}
		line, finished := progress(replicated)
		if left := waiting.left(replicated); finished && left > 0 {
			line, finished = fmt.Sprintf("Catching up: %d WAL entries are left.", left), false
		}
		if finished || line != last && time.Since(lastReport) >= reportInterval {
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

// backlog maps each stream (pipe, sink, vgroup) to the end of its log when the stream was first
// seen. The stream has caught up once it has shipped that index. Its status alone does not show
// this: a new stream is RUNNING even if its first batch will be rejected.
type backlog map[[3]string]int

// left returns the number of backlog entries not yet shipped. It adds new streams to b.
func (b backlog) left(replicated []databaseStreams) (entries int) {
	for _, f := range replicated {
		for _, r := range f.streams {
			stream := [3]string{f.name, r["sink"], r["vgroup_id"]}
			b[stream] = cmp.Or(b[stream], r.count("latest"))
			if r["status"] != paused {
				entries += max(0, b[stream]-r.count("current"))
			}
		}
	}
	return entries
}

// progress returns a summary line for the streams that are not paused, and reports whether all of
// them are running.
func progress(replicated []databaseStreams) (line string, finished bool) {
	var streams, done, percent, rows int
	for _, f := range replicated {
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
		return "There is no database to replicate yet.", true
	case done:
		return fmt.Sprintf("Running: the last resync copied %s, and new rows are replicated as they are written.", screen.Count(rows, "row")), true
	}
	return fmt.Sprintf("Comparing: %d %% of this pass, %s copied, %d of %s done.", percent/streams, screen.Count(rows, "row"), done, screen.Count(streams, "vgroup")), false
}
