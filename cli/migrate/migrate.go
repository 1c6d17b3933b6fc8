// Package migrate implements tnode migrate, which copies one database from InfluxDB 1.x and verifies
// the copy. docs/guides/data/influxdb.md describes its use.
//
// It is only a client. It writes line protocol, so the server gives the history the same tables and
// columns as the later lines of collectors. Every run first makes a plan: it divides each measurement
// into units of one or more days, and has the source count their values. A unit is copied unless the
// checkpoint has it with the same count. One rule therefore resumes a run and finds late points.
//
// Invariants:
//
//	M1  The source is only read, one request at a time.
//	M2  Copy returns nil only if the values written for each unit reach the source's own count.
//	    Every value that is left out is in the file of rejected lines, or its field is named as unreadable.
//	M3  Repeating or interrupting a run does not change its result. A unit enters the checkpoint
//	    only after all its lines are acknowledged.
//	M4  Nothing is deleted, no value is rounded, and no two points are merged.
package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// Job holds the arguments of Plan, Copy and Verify.
type Job struct {
	Source     Source
	Client     *client.Client
	Database   string    // receives the default retention policy; the others go to Database_POLICY
	Since      time.Time // the first day, from ParseDay; zero for all
	Checkpoint string    // the path of the checkpoint; rejected lines go to Checkpoint.rejected
	Out        io.Writer // receives the plan and the result, which contain names from the source
	Log        io.Writer // receives the progress
}

// ParseDay parses a value for Job.Since. It has no time of day, because a run with only part of a unit
// would not agree with the others on the checkpoint.
func ParseDay(text string) (time.Time, error) {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return t, errors.New("expected a date such as 2026-12-01")
	}
	return t, nil
}

// Plan prints what Copy would do, and returns the obstacles as an error. It changes nothing.
func Plan(ctx context.Context, j Job) error {
	m, err := prepare(ctx, j)
	if err != nil {
		return err
	}
	queries, err := j.Source.continuousQueries(ctx)
	if err != nil {
		return err
	}
	m.printPlan(queries)
	return errors.Join(m.obstacles...)
}

// A migration is the state of one run. Only the caller's goroutine changes it.
type migration struct {
	Job
	policies   []*policy // the default, and the others that have values
	obstacles  []error
	unreadable []string // describes each field that no query returns
	checkpoint *checkpoint
	unitCount  int
}

const progressInterval = 5 * time.Second

// progress prints how many values of a total are done.
type progress struct {
	log            io.Writer
	verb           string
	done, total    int64
	began, printed time.Time
}

func newProgress(log io.Writer, verb string, total int64) *progress {
	now := time.Now()
	return &progress{log: log, verb: verb, total: total, began: now, printed: now}
}

func (p *progress) add(values int64) {
	p.done += values
	if p.done == 0 || time.Since(p.printed) < progressInterval {
		return
	}
	p.printed = time.Now()
	total := max(p.total, p.done) // points may have arrived since the count
	rate := float64(p.done) / time.Since(p.began).Seconds()
	left := time.Duration(float64(total-p.done)/rate) * time.Second
	fmt.Fprintf(p.log, "%s %d of %d values (%d%%), %.0f a second, %s left\n", p.verb, p.done, total, 100*p.done/total, rate, left)
}

func (p *progress) elapsed() time.Duration { return time.Since(p.began).Round(100 * time.Millisecond) }

// date formats nanoseconds since 1970 as a day in UTC.
func date(ns int64) string { return time.Unix(0, ns).UTC().Format(time.DateOnly) }
