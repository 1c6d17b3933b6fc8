package pipes

import (
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file keeps this host's statistics for SHOW REPLICATION METRICS and SHOW REPLICATION TASKS. A
// task is one batch that a vgroup sends through a pipe to another cluster, the sink. It is either
// shipped, which means read from the log, or part of a resync, which compares the stored rows.
//
// Each pipe has one meter, with its most recent tasks and with totals in time buckets. The totals
// of a window, such as the last five minutes, are the sum of its buckets. A meter is in memory only
// and bounded in size. Streams.mu guards it.

const (
	// Windows up to maxFineWindow have a resolution of one second, and longer ones of one minute. That
	// takes about 2,000 buckets.
	maxFineWindow = 10 * time.Minute
	// maxTasks is how many batches of a pipe are listed.
	maxTasks = 100
)

// Totals is the sum of the statistics of tasks.
type Totals struct {
	Tasks, Shipped int64 // all tasks, and those shipped from the log
	// Seconds is the total duration of all tasks. LagSeconds is the total lag of the shipped ones.
	Seconds, LagSeconds float64
	Resynced            int64 `json:"Mended"` // missing rows that resyncs have stored at the sink
	replication.Counts        // bytes sent, and rows by outcome
}

func totalsOf(task replication.Task) Totals {
	t := Totals{Tasks: 1, Seconds: task.Took.Seconds(), Counts: task.Counts}
	if task.Action == replication.Ship {
		t.Shipped, t.LagSeconds = 1, task.Lag.Seconds()
	} else {
		t.Resynced = task.Stored
	}
	return t
}

func (t *Totals) add(o Totals) {
	t.Tasks, t.Shipped, t.Resynced = t.Tasks+o.Tasks, t.Shipped+o.Shipped, t.Resynced+o.Resynced
	t.Seconds, t.LagSeconds = t.Seconds+o.Seconds, t.LagSeconds+o.LagSeconds
	t.Add(o.Counts)
}

func (t *Totals) metrics() client.PipeMetrics {
	return client.PipeMetrics{
		Tasks:     t.Tasks,
		MeanMs:    milliseconds(t.Seconds / float64(max(t.Tasks, 1))),
		LagMs:     milliseconds(t.LagSeconds / float64(max(t.Shipped, 1))),
		Bytes:     t.Bytes,
		Sent:      t.Sent,
		Stored:    t.Stored,
		Filtered:  t.Filtered,
		Resynced:  t.Resynced,
		TooOld:    t.TooOld,
		Dropped:   t.Dropped + t.Partial,
		Skipped:   t.Skipped,
		Conflicts: t.Conflicts,
	}
}

// milliseconds converts seconds to milliseconds, rounded to three decimals.
func milliseconds(seconds float64) float64 { return math.Round(seconds*1e6) / 1e3 }

// meter accumulates the statistics of one pipe's streams on this host. It reads no clock; its times
// are relative to the host's start.
type meter struct {
	all              Totals            // since the host started
	seconds, minutes buckets           // the same tasks at two resolutions, for short and long windows
	tasks            []client.PipeTask // oldest first
}

// buckets holds the totals of the time intervals that had activity, oldest first.
type buckets []bucket

type bucket struct {
	end time.Duration
	Totals
}

// after returns the buckets that end after t.
func (b buckets) after(t time.Duration) buckets {
	for len(b) > 0 && b[0].end <= t {
		b = b[1:]
	}
	return b
}

// with adds t to the bucket that contains now, and starts that bucket if necessary.
func (b buckets) with(now, width time.Duration, t Totals) buckets {
	if len(b) == 0 || b[len(b)-1].end <= now {
		b = append(b, bucket{end: now.Truncate(width) + width})
	}
	b[len(b)-1].add(t)
	return b
}

// record adds a finished task and discards the buckets that no window can reach.
func (m *meter) record(now time.Duration, database string, g id.Group, task replication.Task) {
	t := totalsOf(task)
	m.all.add(t)
	m.seconds = m.seconds.after(now-maxFineWindow).with(now, time.Second, t)
	m.minutes = m.minutes.after(now-sql.PipeMetricsRetention).with(now, time.Minute, t)
	row := client.PipeTask{
		Task: taskName(g, task.First), Database: database, Vgroup: uint32(g), Kind: task.Action.String(), State: "FINISHED",
		Last: uint64(task.Last.Index), Rows: task.Sent, Ended: task.Ended, Milliseconds: milliseconds(t.Seconds),
	}
	if task.Skipped > 0 {
		row.State, row.Details = "SKIPPED", fmt.Sprintf("%d rows were skipped: see SHOW REPLICATION SKIPS", task.Skipped)
	}
	m.tasks = append(m.tasks[max(0, len(m.tasks)+1-maxTasks):], row)
}

// last returns the totals for the window that ends now, or for all time if window is zero.
func (m *meter) last(now, window time.Duration) (sum Totals) {
	from := m.seconds
	if window == 0 {
		return m.all
	} else if window > maxFineWindow {
		from = m.minutes
	}
	for _, b := range from.after(now - window) {
		sum.add(b.Totals)
	}
	return sum
}

// taskName returns the ID of a task that users see: its vgroup and its first log index.
func taskName(g id.Group, first id.Index) string { return fmt.Sprintf("%d-%d", g, first) }
