package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file shows how far pipes have replicated. It implements tnode replica status (Status) and
// tnode replica diff (Diff), and waits for pipes to catch up (awaitCaughtUp). It changes nothing in
// either cluster, and keeps no state between calls.
//
// All three read SHOW REPLICATION STREAMS at the source. That has one row, a record, for each
// stream: one vgroup in one pipe. Its column "latest" is the end of the vgroup's log, "current" is
// the last entry delivered, and "diff" counts the entries that the sink lacks. A flow groups the
// streams of one database in one pipe, and shows the status of the worst one.

// readStreams returns the rows of SHOW REPLICATION STREAMS, grouped by pipe and database. Empty
// databases means all.
func readStreams(ctx context.Context, pipes []pipe, databases []string) (all []databaseStreams, _ error) {
	for _, p := range pipes {
		rows, err := p.source.query(ctx, "SHOW REPLICATION STREAMS")
		if err != nil {
			return nil, err
		}
		indexes := map[string]int{}
		for _, r := range rows {
			db := r["db_name"]
			if r["pipe"] != p.name || len(databases) > 0 && !slices.Contains(databases, db) {
				continue
			}
			if _, ok := indexes[db]; !ok {
				indexes[db], all = len(all), append(all, databaseStreams{pipe: p, database: db})
			}
			all[indexes[db]].streams = append(all[indexes[db]].streams, r)
		}
	}
	return all, nil
}

// databaseStreams holds the streams of one database in one pipe. There is at least one.
type databaseStreams struct {
	pipe     // provides source, name and urls
	database string
	streams  []record // one row for each vgroup
}

// Values of the status column.
const (
	running     = "RUNNING"
	resyncing   = "RESYNCING"
	paused      = "PAUSED"
	interrupted = "INTERRUPTED"
)

// count returns the leading number of a cell, such as 12 for "12/30", or 0 if there is none.
func (r record) count(column string) int {
	text, _, _ := strings.Cut(r[column], "/")
	n, _ := strconv.Atoi(text)
	return n
}

// worst returns the stream that most needs an operator's attention: the one with the worst status,
// then the most refusals, then the least resync progress, then the most unsent entries.
func (f databaseStreams) worst() record {
	rank := func(r record) int {
		return slices.Index([]string{running, resyncing, paused, interrupted}, r["status"])
	}
	return slices.MaxFunc(f.streams, func(a, b record) int {
		return cmp.Or(rank(a)-rank(b), a.count("refusals")-b.count("refusals"), b.count("resync_percent")-a.count("resync_percent"), a.count("diff")-b.count("diff"))
	})
}

func (f databaseStreams) sum(column string) (n int) {
	for _, r := range f.streams {
		n += r.count(column)
	}
	return n
}

// Status prints a row for each database of the pipes in ids. Empty ids means all pipes.
func (t *Tool) Status(ctx context.Context, ids []string) error {
	pipes, err := t.choose(ctx, ids)
	if err != nil {
		return err
	}
	result := newTable("replica", "task", "source", "sink", "database", "status", "note")
	for _, p := range pipes {
		flows, err := readStreams(ctx, []pipe{p}, nil)
		if err != nil {
			return err
		}
		sink := strings.Join(p.urls, ",")
		if len(flows) == 0 {
			result.add(p.name, "", p.source.name, sink, "", "idle", "no database to replicate")
		}
		for _, f := range flows {
			r := f.worst()
			status := strings.ToLower(r["status"])
			if r["state"] == "STOPPED" {
				status = "stopped"
			}
			if r.count("refusals") > 0 {
				r["note"] = "refused " + r["refusals"] + ": " + r["note"]
			}
			result.add(p.name, r["task"], cmp.Or(r["source"], p.source.name), sink, f.database, status, r["note"])
		}
	}
	t.print(result)
	return nil
}

// Diff prints, for each vgroup, the number of log entries that the sink has not yet received.
func (t *Tool) Diff(ctx context.Context, ids, databases []string) error {
	pipes, err := t.choose(ctx, ids)
	if err != nil {
		return err
	}
	flows, err := readStreams(ctx, pipes, databases)
	if err != nil {
		return err
	}
	for _, db := range databases {
		if !slices.ContainsFunc(flows, func(f databaseStreams) bool { return f.database == db }) {
			return fmt.Errorf("pipe %s does not replicate database %s: tnode replica status lists its databases", pipes[0].name, db)
		}
	}
	result := newTable("replica", "database", "source", "sink", "vgroup_id", "current", "latest", "diff")
	for _, f := range flows {
		for _, r := range f.streams {
			result.add(f.name, f.database, r["source"], strings.Join(f.urls, ","), number(r["vgroup_id"]), number(r["current"]), number(r["latest"]), number(r["diff"]))
		}
	}
	t.print(result)
	for _, f := range flows {
		if f.worst()["status"] != running { // a diff of 0 alone would be misleading
			fmt.Fprintln(t.Log, f.describe())
		}
	}
	return nil
}

// describe returns a sentence about a flow that is not running.
func (f databaseStreams) describe() string {
	r := f.worst()
	return fmt.Sprintf("%s from %s is %s: %s", f.database, f.source.name, strings.ToLower(r["status"]), r["note"])
}

const (
	pollInterval   = 200 * time.Millisecond
	reportInterval = 2 * time.Second
	// awaitCaughtUp fails on an interruption that outlasts an election plus a request, or on repeated
	// rejections by the sink.
	maxInterruption = 15 * time.Second
	maxRefusals     = 4
)

// awaitCaughtUp prints the progress of pipes until they have compared all rows and shipped their
// backlog. The pipes keep running if ctx ends.
func (t *Tool) awaitCaughtUp(ctx context.Context, pipes []pipe, databases []string) error {
	lastHealthy := time.Now() // when no stream was interrupted
	lastReport := time.Now()
	last := "" // the line printed at lastReport
	waiting := backlog{}
	for loop.Pause(ctx, pollInterval) == nil {
		flows, err := readStreams(ctx, pipes, databases)
		if err != nil && ctx.Err() == nil {
			return err
		} else if err != nil {
			break
		}
		broken := false
		for _, f := range flows {
			if r := f.worst(); r["status"] == interrupted {
				broken = true
				if r.count("refusals") >= maxRefusals || time.Since(lastHealthy) > maxInterruption {
					return fmt.Errorf("%s\nPipe %s is kept, and resumes once the cause is fixed", f.describe(), f.name)
				}
			}
		}
		if !broken {
			lastHealthy = time.Now()
		}
		line, finished := progress(flows)
		if left := waiting.left(flows); finished && left > 0 {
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
	return errors.New("replication continues: tnode replica status shows its progress")
}

// backlog maps each stream (pipe, sink, vgroup) to the end of its log when the stream was first
// seen. The stream has caught up once it has shipped that index. Its status alone does not show
// this: a new stream is RUNNING even if its first batch will be rejected.
type backlog map[[3]string]int

// left returns the number of backlog entries not yet shipped. It adds new streams to b.
func (b backlog) left(flows []databaseStreams) (entries int) {
	for _, f := range flows {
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
func progress(flows []databaseStreams) (line string, finished bool) {
	var streams, done, percent, rows int
	for _, f := range flows {
		rows += f.sum("resynced_rows")
		for _, r := range f.streams {
			switch r["status"] {
			case paused:
			case running:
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
