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

// steady writes counted rows on a timetable. A write takes from when it was due until it
// is acknowledged, so a stall counts for every write that had to wait behind it.
type steady struct {
	client *client.Client
	base   int64 // timestamp of row 0 of each table
	// Each is owned by its writer while fill or during goes on.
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
	steadyRate   = 100 // statements a second: five processes on two cores have time to spare
	steadyRows   = 10  // of a statement

	// What is there before: enough that a move takes seconds.
	fillStatements = 6 // for each table
	fillRows       = 200
	noteBytes      = 1000 // of random text in each of these rows
	fillBytes      = steadyTables * fillStatements * fillRows * noteBytes

	createCounted = "CREATE STABLE demo.counted (ts TIMESTAMP, n BIGINT, note VARCHAR(1000)) TAGS (writer INT)"
)

// fill makes the tables and writes their past.
func (l *steady) fill(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(2)
	for t := range steadyTables {
		all.Go(func() error {
			_, err := l.client.Exec(ctx, fmt.Sprintf("CREATE TABLE IF NOT EXISTS "+tableName+" USING demo.counted TAGS (%d)", t, t))
			for i := 0; i < fillStatements && err == nil; i++ {
				err = l.insert(ctx, t, fillRows, noteBytes)
			}
			return err
		})
	}
	return all.Wait()
}

// insert adds the next rows to a table, each with a note of so many bytes.
func (l *steady) insert(ctx context.Context, t int, rows int64, note int) error {
	statement, noise := fmt.Appendf(nil, "INSERT INTO "+tableName+" VALUES", t), make([]byte, note/2)
	for i := range rows {
		n := l.tables[t].acked + i
		rand.Read(noise) // never fails
		statement = fmt.Appendf(statement, " (%d, %d, '%x')", l.base+n, n, noise)
	}
	if _, err := l.client.Exec(ctx, string(statement)); err != nil {
		return fmt.Errorf("a write was given up: %w", err)
	}
	l.tables[t].acked += rows
	return nil
}

// during writes while f runs. What is due by its end is still written.
func (l *steady) during(ctx context.Context, f func(context.Context) error) error {
	const step = time.Second / steadyRate
	all, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	var ended atomic.Pointer[time.Time]
	began := time.Now()
	for t := range steadyTables {
		all.Go(func() error {
			for due := began.Add(time.Duration(t) * step); ; due = due.Add(steadyTables * step) {
				_ = loop.Pause(running, time.Until(due)) // cut short at the end, or by an error that insert meets too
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

// latency is how long some writes took.
type latency struct {
	writes            int
	p50, p99, longest time.Duration
}

// between is the latency of the writes that were due in this time.
func (l *steady) between(from, to time.Time) latency {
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
