package pipes

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file collects the data for a pipe's status. A report describes the streams of the vgroups
// that one host leads. gather fetches the reports of all hosts, and status.go merges them.
//
// The second half keeps this host's statistics about tasks; a task is one batch of a stream. A
// meter has no lock of its own: Streams.mu guards it.

// MethodReport is the RPC method that returns a host's pipe status. The request is a reportRequest
// and the response a report, both in JSON.
const MethodReport = "pipe.report"

const (
	// A host has confirmTimeout to confirm its leadership and reportTimeout to respond.
	confirmTimeout = time.Second
	reportTimeout  = 2 * time.Second
)

// reportRequest selects the content of a report.
type reportRequest struct {
	// View, if not zero, requests an up-to-date report: from metadata with at least this index, and
	// only from leaders that have confirmed their leadership.
	View   id.Index      `json:",omitzero"`
	Window time.Duration `json:",omitzero"` // time window of the totals; zero: since the host started
	Tasks  bool          `json:",omitzero"`
	// Update first updates each vgroup's set of pipes from the metadata.
	Update bool `json:",omitzero"`
}

// report is one host's pipe status.
type report struct {
	Streams    []stream             // outgoing streams of the vgroups that it leads, running or not
	Pipes      map[uint64]progress  // by pipe number
	Incoming   []incomingCheckpoint `json:"Arrivals"` // incoming streams of the vgroups that it leads
	Handshakes []handshake          `json:"Greetings"`
}

// stream is the status of a pipe at one vgroup, as reported by its leader. Term is zero if no leader
// responded.
type stream struct {
	Key
	Term id.Term
	From string // the leader's endpoint
	replication.Status
	Budget RetentionBudget `json:"Runway"`
}

// RetentionBudget is the remaining log retention budget of a stream. The zero value means unknown.
type RetentionBudget struct {
	LeftBytes, BudgetBytes uint64
	Time                   time.Duration // at the current write rate; zero if nothing is written
}

// progress is one host's statistics for a pipe.
type progress struct {
	Totals Totals
	Tasks  []client.PipeTask `json:",omitempty"`
	Users  string            `json:",omitempty"` // why copying users failed
}

// Serve is the handler of MethodReport.
func (s *Streams) Serve(ctx context.Context, _ id.UUID, _ id.Group, body []byte) ([]byte, error) {
	q, err := decode[reportRequest](body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(s.report(ctx, q))
}

func decode[T reportRequest | report](b []byte) (v T, _ error) {
	if err := json.Unmarshal(b, &v); err != nil {
		return *new(T), fmt.Errorf("read %T: %w", v, err)
	}
	return v, nil
}

func (s *Streams) report(ctx context.Context, q reportRequest) report {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	r, view := s.memoryReport(q), s.host.View()
	if view.Index < q.View {
		var err error
		if view, err = s.host.Refresh(ctx); err != nil {
			return r
		}
	}
	var parts []*report
	var all sync.WaitGroup
	for db, v := range s.ledVgroups(view) {
		part := &report{}
		parts = append(parts, part)
		all.Go(func() {
			if q.Update && !pipesUpToDate(v, view.PipesOf(db.Name)) {
				s.updatePipes(ctx, v, db.Name)
			}
			if q.View == 0 || v.ReadIgnoringSeal(ctx) == nil {
				part.Streams, part.Incoming = s.streamsAt(view, db.Name, v), incomingCheckpoints(s.host.Origin(), db.Name, v)
			}
		})
	}
	all.Wait()
	for _, part := range parts {
		r.Streams, r.Incoming = append(r.Streams, part.Streams...), append(r.Incoming, part.Incoming...)
	}
	return r
}

// memoryReport returns the part of a report that is kept in this host's memory rather than in vgroups.
func (s *Streams) memoryReport(q reportRequest) report {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := report{Pipes: map[uint64]progress{}, Handshakes: slices.Collect(maps.Values(s.mu.handshakes))}
	for number, l := range s.mu.stats {
		p := progress{Totals: l.last(time.Since(s.began), q.Window), Users: l.usersErr}
		if q.Tasks {
			p.Tasks = slices.Clone(l.tasks)
		}
		r.Pipes[number] = p
	}
	return r
}

func (s *Streams) streamsAt(view *mnode.View, database string, v *vnode.Vnode) (list []stream) {
	for _, p := range view.PipesOf(database) {
		d := s.jobKeyOf(view, database, v, p)
		x := stream{Key: d.Key, Term: d.term, From: s.endPoint}
		// Ignore a sender that was started before the last change of its pipe.
		if sender, runs := s.senders.Load(d); runs && p.Runs(database) {
			x.Status = sender.(*replication.Sender).Status()
		} else {
			x.Status = replication.StatusOf(v, p.Number)
		}
		if x.Joined {
			x.Budget = s.host.RetentionBudget(d.Group, max(x.Current, v.RetentionPin(p.Number).After))
		}
		x.Failure.Text, x.Skip.Reason = sanitize(x.Failure.Text, maxReason), sanitize(x.Skip.Reason, maxReason)
		list = append(list, x)
	}
	return list
}

// maxReason limits the length of an error text from another cluster, in characters.
const maxReason = 2000

// sanitize truncates text from another cluster to limit characters and makes it safe to print on
// one line.
func sanitize(text string, limit int) string {
	return strings.Join(strings.FieldsFunc(printable.Replace(fmt.Sprintf("%.*s", limit, text), '\n'), unicode.IsControl), " ")
}

// gather queries all hosts concurrently. The first report is this host's. The report of a host that
// does not respond is empty.
func (s *Streams) gather(ctx context.Context, q reportRequest) []report {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	others := s.host.Others()
	reports := make([]report, 1+len(others))
	var all sync.WaitGroup
	for i, other := range others {
		all.Go(func() {
			var err error
			if reports[1+i], err = s.fetchReport(ctx, other, q); err != nil { // its streams show as interrupted
				s.log.Debug("fetching stream status from a host failed", "peer", other, "err", err)
			}
		})
	}
	reports[0] = s.report(ctx, q)
	all.Wait()
	return reports
}

func (s *Streams) fetchReport(ctx context.Context, host id.UUID, q reportRequest) (report, error) {
	body, err := json.Marshal(q)
	if err == nil {
		body, err = s.host.Ask(ctx, host, 0, MethodReport, body)
	}
	if err != nil {
		return report{}, err
	}
	return decode[report](body)
}

// Survey implements query.Pipes.
func (s *Streams) Survey(ctx context.Context, window time.Duration, tasks bool) client.Replication {
	view := s.host.View()
	return newClusterStatus(view, s.gather(ctx, reportRequest{View: view.Index, Window: window, Tasks: tasks})).replication(s.host.Now())
}

// Refused implements query.Pipes.
func (s *Streams) Refused(ctx context.Context, pipe uint64, g id.Group) mnode.Skip {
	view := s.host.View()
	return newClusterStatus(view, s.gather(ctx, reportRequest{View: view.Index})).streams[Key{pipe, g}].Skip
}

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
	Resynced            int64 `json:"Mended"`
	replication.Counts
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
		Tasks: t.Tasks, MeanMs: milliseconds(t.Seconds / float64(max(t.Tasks, 1))), LagMs: milliseconds(t.LagSeconds / float64(max(t.Shipped, 1))),
		Bytes: t.Bytes, Sent: t.Sent, Stored: t.Stored, Filtered: t.Filtered, Resynced: t.Resynced, TooOld: t.TooOld, Dropped: t.Dropped + t.Partial,
		Skipped: t.Skipped, Conflicts: t.Conflicts,
	}
}

// milliseconds converts seconds to milliseconds, rounded to three decimals.
func milliseconds(seconds float64) float64 { return math.Round(seconds*1e6) / 1e3 }

// meter accumulates the statistics of one pipe's streams on this host. It reads no clock; its times
// are relative to the host's start.
type meter struct {
	all              Totals
	seconds, minutes buckets
	tasks            []client.PipeTask // oldest first
}

// buckets holds the totals of the time intervals that had activity, oldest first.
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

func (m *meter) record(now time.Duration, database string, g id.Group, task replication.Task) {
	t := totalsOf(task)
	m.all.add(t)
	m.seconds = m.seconds.after(now-maxFineWindow).with(now, time.Second, t)
	m.minutes = m.minutes.after(now-sql.MaxLast).with(now, time.Minute, t)
	row := client.PipeTask{
		Task: taskName(g, task.First), Database: database, Vgroup: uint32(g), Kind: task.Action.String(), State: "FINISHED",
		Last: uint64(task.Upto.Index), Rows: task.Sent, Ended: task.Ended, Milliseconds: milliseconds(t.Seconds),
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

func taskName(g id.Group, first id.Index) string { return fmt.Sprintf("%d-%d", g, first) }
