package demo

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file is the write load of tnode demo grow. It writes at a fixed rate and records the
// latency of each statement. The rows are numbered: row n of a table has the timestamp base+n and
// the value n, so each one can be checked afterwards.

// steadyLoad writes numbered rows on a fixed schedule. Latency runs from the scheduled time to the
// acknowledgement, so a stall counts against every write that it delays.
type steadyLoad struct {
	client *client.Client
	base   int64 // timestamp of row 0 of each table
	// Each element is owned by its writer goroutine while fill or during runs.
	tables [steadyTables]struct {
		acked  int64 // rows 0 to acked-1 are acknowledged
		writes []timedWrite
	}
}

type timedWrite struct {
	due  time.Time
	took time.Duration
}

const (
	steadyTables = 100
	steadyRate   = 100 // statements per second; five processes on two cores handle this easily
	steadyRows   = 10  // rows per statement

	// The initial data is large enough that a move takes seconds.
	fillStatements = 6 // per table
	fillRows       = 200
	noteBytes      = 1000 // random text per row
	fillBytes      = steadyTables * fillStatements * fillRows * noteBytes

	createNumbered = "CREATE STABLE demo.numbered (ts TIMESTAMP, n BIGINT, note VARCHAR(1000)) TAGS (writer INT)"
)

// fill creates the tables and writes the initial data.
func (l *steadyLoad) fill(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(2)
	for t := range steadyTables {
		all.Go(func() error {
			_, err := l.client.Exec(ctx, fmt.Sprintf("CREATE TABLE IF NOT EXISTS "+tableName+" USING demo.numbered TAGS (%d)", t, t))
			for i := 0; i < fillStatements && err == nil; i++ {
				err = l.insert(ctx, t, fillRows, noteBytes)
			}
			return err
		})
	}
	return all.Wait()
}

// insert appends rows to table t, each with note bytes of random text.
func (l *steadyLoad) insert(ctx context.Context, t int, rows int64, note int) error {
	statement, noise := fmt.Appendf(nil, "INSERT INTO "+tableName+" VALUES", t), make([]byte, note/2)
	for i := range rows {
		n := l.tables[t].acked + i
		rand.Read(noise) // never fails
		statement = fmt.Appendf(statement, " (%d, %d, '%x')", l.base+n, n, noise)
	}
	if _, err := l.client.Exec(ctx, string(statement)); err != nil {
		return fmt.Errorf("write failed: %w", err)
	}
	l.tables[t].acked += rows
	return nil
}

// during writes while f runs. Writes that are due before f returns are still completed.
func (l *steadyLoad) during(ctx context.Context, f func(context.Context) error) error {
	const step = time.Second / steadyRate
	all, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	var ended atomic.Pointer[time.Time]
	began := time.Now()

	for t := range steadyTables {
		all.Go(func() error {
			for due := began.Add(time.Duration(t) * step); ; due = due.Add(steadyTables * step) {
				_ = loop.Pause(running, time.Until(due)) // returns early when f ends, or on an error that insert also reports
				if end := ended.Load(); end != nil && due.After(*end) {
					return nil
				}
				if err := l.insert(ctx, t, steadyRows, 0); err != nil {
					return err
				}
				l.tables[t].writes = append(l.tables[t].writes, timedWrite{due, time.Since(due)})
			}
		})
	}

	all.Go(func() error {
		err := f(ctx)
		end := time.Now()
		ended.Store(&end)
		stop()
		return err
	})
	return all.Wait()
}

// latency summarizes the durations of a set of writes.
type latency struct {
	writes            int
	p50, p99, longest time.Duration
}

// between returns the latency of the writes scheduled in [from, to).
func (l *steadyLoad) between(from, to time.Time) latency {
	var took []time.Duration
	for _, t := range l.tables {
		for _, w := range t.writes {
			if !w.due.Before(from) && w.due.Before(to) {
				took = append(took, w.took)
			}
		}
	}
	n := len(took)
	if n == 0 {
		return latency{}
	}
	slices.Sort(took)
	return latency{writes: n, p50: took[n/2], p99: took[n*99/100], longest: took[n-1]}
}
