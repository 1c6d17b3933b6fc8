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

const (
	// Windows up to fineFor are exact to the second, longer ones to the minute. That is some 2,000 buckets.
	fineFor = 10 * time.Minute
	// keptTasks is how many batches of a pipe are listed.
	keptTasks = 100
)

// Totals adds up tasks.
type Totals struct {
	Tasks, Shipped int64 // all, and those that came from the log
	// Seconds are those of all tasks, LagSeconds of the shipped ones.
	Seconds, LagSeconds float64
	Mended              int64
	replication.Counts
}

func totalsOf(task replication.Task) Totals {
	t := Totals{Tasks: 1, Seconds: task.Took.Seconds(), Counts: task.Counts}
	if task.Act == replication.Ship {
		t.Shipped, t.LagSeconds = 1, task.Lag.Seconds()
	} else {
		t.Mended = task.Stored
	}
	return t
}

func (t *Totals) add(o Totals) {
	t.Tasks, t.Shipped, t.Mended = t.Tasks+o.Tasks, t.Shipped+o.Shipped, t.Mended+o.Mended
	t.Seconds, t.LagSeconds = t.Seconds+o.Seconds, t.LagSeconds+o.LagSeconds
	t.Add(o.Counts)
}

func (t *Totals) metrics() client.PipeMetrics {
	return client.PipeMetrics{
		Tasks: t.Tasks, MeanMs: milliseconds(t.Seconds / float64(max(t.Tasks, 1))), LagMs: milliseconds(t.LagSeconds / float64(max(t.Shipped, 1))),
		Bytes: t.Bytes, Sent: t.Sent, Stored: t.Stored, Filtered: t.Filtered, Mended: t.Mended, TooOld: t.TooOld, Dropped: t.Dropped, Skipped: t.Skipped,
		Overruled: t.Overruled,
	}
}

// milliseconds has three decimals.
func milliseconds(seconds float64) float64 { return math.Round(seconds*1e6) / 1e3 }

// meter is what the streams of one pipe have done on this host. It is a pure value; its times count from
// the host's start.
type meter struct {
	all              Totals
	seconds, minutes buckets
	tasks            []client.PipeTask // oldest first
}

// buckets are the spans of time in which something was done, oldest first.
type buckets []bucket

type bucket struct {
	end time.Duration
	Totals
}

func (b buckets) after(t time.Duration) buckets {
	for len(b) > 0 && b[0].end <= t {
		b = b[1:]
	}
	return b
}

func (b buckets) with(now, width time.Duration, t Totals) buckets {
	if len(b) == 0 || b[len(b)-1].end <= now {
		b = append(b, bucket{end: now.Truncate(width) + width})
	}
	b[len(b)-1].add(t)
	return b
}

func (m *meter) count(now time.Duration, database string, g id.Group, task replication.Task) {
	t := totalsOf(task)
	m.all.add(t)
	m.seconds = m.seconds.after(now-fineFor).with(now, time.Second, t)
	m.minutes = m.minutes.after(now-sql.MaxLast).with(now, time.Minute, t)
	row := client.PipeTask{
		Task: taskName(g, task.First), Database: database, Vgroup: uint32(g), Kind: task.Act.String(), State: "FINISHED",
		Last: uint64(task.Upto.Index), Rows: task.Sent, Ended: task.Ended, Milliseconds: milliseconds(t.Seconds),
	}
	if task.Skipped > 0 {
		row.State, row.Details = "SKIPPED", fmt.Sprintf("%d rows were left out: see SHOW REPLICATION SKIPS", task.Skipped)
	}
	m.tasks = append(m.tasks[max(0, len(m.tasks)+1-keptTasks):], row)
}

// last adds up a window that ends now; zero: all.
func (m *meter) last(now, window time.Duration) (sum Totals) {
	from := m.seconds
	if window == 0 {
		return m.all
	} else if window > fineFor {
		from = m.minutes
	}
	for _, b := range from.after(now - window) {
		sum.add(b.Totals)
	}
	return sum
}

func taskName(g id.Group, first id.Index) string { return fmt.Sprintf("%d-%d", g, first) }
