package pipe

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file shows how far pipes have replicated. It implements tnode pipe status (Status) and
// tnode pipe diff (Diff). It changes nothing in either cluster, and keeps no state.
//
// Both read SHOW REPLICATION STREAMS at the source. That has one row, a record, for each
// stream: one vgroup in one pipe. Its column "latest" is the end of the vgroup's log, "current" is
// the last entry delivered, and "diff" counts the entries that the sink lacks. A databaseStreams
// groups the streams of one database in one pipe, and shows the status of the worst one.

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
	discarding  = "DISCARDING"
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
		return slices.Index([]string{running, discarding, resyncing, paused, interrupted}, r["status"])
	}
	return slices.MaxFunc(f.streams, func(a, b record) int {
		return cmp.Or(
			rank(a)-rank(b),
			a.count("refusals")-b.count("refusals"),
			b.count("resync_percent")-a.count("resync_percent"),
			a.count("diff")-b.count("diff"),
		)
	})
}

// delivers reports whether a stream is shipping its log, which proves that the sink has accepted the database.
func (f databaseStreams) delivers() bool {
	return slices.ContainsFunc(f.streams, func(r record) bool { return r["status"] == running || r["status"] == discarding })
}

// neverAccepted reports whether the sink has refused the database from the start, as it does if it has its own of that name.
func (f databaseStreams) neverAccepted() bool { return f.sum("refusals") > 0 && !f.hasBegun() }

func (f databaseStreams) hasBegun() bool {
	return slices.ContainsFunc(f.streams, func(r record) bool { return r.count("current") > 0 || r["resync_percent"] != "" })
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

	result := newTable("pipe", "task", "source", "sink", "database", "status", "note")
	for _, p := range pipes {
		replicated, err := readStreams(ctx, []pipe{p}, nil)
		if err != nil {
			return err
		}
		sink := strings.Join(p.urls, ",")
		if len(replicated) == 0 {
			result.add(p.name, "", p.source.name, sink, "", "idle", "no database to replicate")
		}
		for _, f := range replicated {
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
	replicated, err := readStreams(ctx, pipes, databases)
	if err != nil {
		return err
	}

	for _, db := range databases {
		if !slices.ContainsFunc(replicated, func(f databaseStreams) bool { return f.database == db }) {
			return fmt.Errorf("pipe %s does not replicate database %s: tnode pipe status lists its databases", pipes[0].name, db)
		}
	}

	result := newTable("pipe", "database", "source", "sink", "vgroup_id", "current", "latest", "diff")
	for _, f := range replicated {
		for _, r := range f.streams {
			result.add(f.name, f.database, r["source"], strings.Join(f.urls, ","),
				number(r["vgroup_id"]), number(r["current"]), number(r["latest"]), number(r["diff"]))
		}
	}
	t.print(result)

	for _, f := range replicated {
		if f.worst()["status"] != running { // a diff of 0 alone would be misleading
			fmt.Fprintln(t.Log, f.describe())
		}
	}
	return nil
}

// describe returns a sentence about streams that are not running.
func (f databaseStreams) describe() string {
	r := f.worst()
	return fmt.Sprintf("%s from %s is %s: %s", f.database, f.source.name, strings.ToLower(r["status"]), r["note"])
}

// keptError returns the error of tnode pipe start for streams that keep failing.
func (f databaseStreams) keptError() error {
	return fmt.Errorf("%s\nPipe %s is kept, and resumes once the cause is fixed", f.describe(), f.name)
}
