package pipes

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

var noon = time.Date(2026, 12, 25, 12, 0, 0, 0, time.UTC)

func twoDatabases() *meta.View {
	return &meta.View{
		Pipes:     []meta.Pipe{{Name: "ab", Number: 1, All: true, Sink: meta.PipeSink{URLs: []string{"http://b1:6041"}, User: "pipe_3f9c01d27ab4_85e0"}}},
		Databases: []meta.Database{{Name: "d", Groups: []id.Group{2}}, {Name: "e", Groups: []id.Group{3}}},
	}
}

func inSync(g id.Group) streamReport {
	return streamReport{Key: Key{1, g}, Term: 2, From: "a1:6030", Status: replication.Status{Current: 937, Latest: 937, Joined: true, Sink: 8}}
}

func (x *streamReport) setFailure(cause replication.Cause, text string, refusals int) {
	x.Latest, x.Failure, x.Refusals = 950, replication.Failure{Cause: cause, Text: text}, refusals
}

// Database d is always in sync. Each case changes the pipe or the stream of database e.
func TestStatusAndAlarmTexts(t *testing.T) {
	var b strings.Builder
	for _, c := range []struct {
		name   string
		change func(*meta.Pipe, *streamReport)
	}{
		{"in sync", func(_ *meta.Pipe, x *streamReport) {
			x.Budget, x.Skew = RetentionBudget{26, 100, time.Hour}, maxClockSkew
		}},
		{"no master", func(_ *meta.Pipe, x *streamReport) { x.Term = 0 }},
		{"new", func(_ *meta.Pipe, x *streamReport) { x.Status = replication.Status{} }},
		{"new master", func(_ *meta.Pipe, x *streamReport) { x.Sink = 0 }},
		{"repair", func(_ *meta.Pipe, x *streamReport) {
			x.Resync, x.Percent = replication.Resync{Pass: 1, Why: "initial sync"}, 12
		}},
		{"sink away", func(_ *meta.Pipe, x *streamReport) {
			x.setFailure(replication.Unavailable, "no answer", 0)
			x.Budget = RetentionBudget{25, 100, time.Minute}
		}},
		{"encrypted sink away", func(p *meta.Pipe, x *streamReport) {
			p.Sink = meta.PipeSink{URLs: []string{"https://b1:6041"}, User: "mirror", CA: "PEM"}
			x.setFailure(replication.Unavailable, "no answer", 0)
		}},
		{"wrong account", func(_ *meta.Pipe, x *streamReport) {
			x.setFailure(replication.Refused, "not let in", 29)
			x.Failure.Login, x.Skip.First = true, 938
		}},
		{"conflict", func(_ *meta.Pipe, x *streamReport) {
			x.setFailure(replication.Refused, "two types", 30)
			x.Skip.First = 938
		}},
		{"clocks", func(_ *meta.Pipe, x *streamReport) { x.Skew = -time.Minute }},
		{"stamps ahead", func(_ *meta.Pipe, x *streamReport) {
			x.setFailure(replication.ClockAhead, "14:00 there, 12:00 here", 0)
		}},
		{"source blocked", func(_ *meta.Pipe, x *streamReport) { x.setFailure(replication.Blocked, "no resync", 0) }},
		{"stopped", func(p *meta.Pipe, _ *streamReport) { p.Stopped = true }},
		{"stopped in part, for too long", func(p *meta.Pipe, x *streamReport) {
			p.Except, x.Budget, x.Latest = []string{"e"}, RetentionBudget{0, 100, 0}, 950
		}},
		{"discarding", func(_ *meta.Pipe, x *streamReport) { x.Discarding = "their table was dropped at the sink" }},
		{"expiring", func(_ *meta.Pipe, x *streamReport) {
			x.setFailure(replication.Unavailable, "no answer", 0)
			x.Expiring, x.Budget = true, RetentionBudget{0, 100, 0}
		}},
		{"mistyped", func(p *meta.Pipe, _ *streamReport) { p.All, p.Databases = false, []string{"f"} }},
	} {
		view, x := twoDatabases(), inSync(3)
		c.change(&view.Pipes[0], &x)
		s := newClusterStatus(view, []report{{Streams: []streamReport{inSync(2), x}}})
		p := s.replication(noon).Pipes[0]
		fmt.Fprintln(&b, strings.TrimSpace(fmt.Sprintf("%s: %s %s %s, diff %d\n  %s", c.name, p.State, p.Status, p.Refused(), p.Diff, p.Note)))
		if p.RunwaySeconds != nil {
			fmt.Fprintln(&b, "  runway", *p.RunwaySeconds)
		}
		for _, task := range p.Tasks {
			fmt.Fprintln(&b, "  task", task.Task, task.Kind, task.State)
		}
		for _, f := range s.findings(noon.Add(time.Hour), s.findings(noon, nil)) {
			fmt.Fprintf(&b, "  %s %s: %s\n    next: %s\n", f.Code, f.Object, f.Description, f.Action)
		}
	}
	golden.Check(t, "told.golden", []byte(b.String()))
}

func TestUnsentRowsExpire(t *testing.T) {
	const day = 24 * time.Hour
	db := meta.Database{Name: "d", Created: noon.Add(-100 * day), Options: meta.Options{KeepMinutes: 4 * 24 * 60}}
	site, stopped := meta.Pipe{NoRemovals: true}, meta.Pipe{NoRemovals: true, Stopped: true}
	away := replication.Failure{Cause: replication.Unavailable}
	for name, c := range map[string]struct {
		pipe   meta.Pipe
		status replication.Status
		age    time.Duration // of the last confirmed write
		want   bool
	}{
		"short outage":        {site, replication.Status{Joined: true, Latest: 1, Failure: away}, 3*day - time.Second, false},
		"long outage":         {site, replication.Status{Joined: true, Latest: 1, Failure: away}, 3 * day, true},
		"long stop":           {stopped, replication.Status{Joined: true, Latest: 1}, 3 * day, true},
		"nothing to send":     {site, replication.Status{Joined: true, Failure: away}, 9 * day, false},
		"first write in ages": {site, replication.Status{Joined: true, Latest: 1}, 9 * day, false},
		"interrupted resync":  {site, replication.Status{Joined: true, Failure: away, Resync: replication.Resync{Pass: 1}}, 0, true},
		"not a hub":           {meta.Pipe{}, replication.Status{Joined: true, Latest: 1, Failure: away}, 3 * day, false},
	} {
		x := streamReport{Status: c.status}
		x.applyKeep(c.pipe, db, noon.Add(-c.age), noon)
		if x.Expiring != c.want {
			t.Errorf("%s: got %v, want %v", name, x.Expiring, c.want)
		}
	}
	for name, c := range map[string]struct {
		pipe           meta.Pipe
		wal, age, want time.Duration
	}{
		"KEEP ends first": {site, 365 * day, day, 3 * day},
		"WAL ends first":  {site, time.Hour, day, time.Hour},
		"KEEP has ended":  {site, 365 * day, 9 * day, time.Second},
		"not a hub":       {meta.Pipe{}, 365 * day, day, 365 * day},
	} {
		x := streamReport{Status: replication.Status{Joined: true, Latest: 1, Failure: away}, Budget: RetentionBudget{Time: c.wal}}
		x.applyKeep(c.pipe, db, noon.Add(-c.age), noon)
		if x.Budget.Time != c.want {
			t.Errorf("%s: the runway is %v, want %v", name, x.Budget.Time, c.want)
		}
	}
}

func twoReports() []report {
	deposed, master, from := inSync(2), inSync(2), op.StreamID{Source: 8, Group: 5}
	master.Term, master.Latest = 3, 940
	return []report{{
		Streams: []streamReport{master}, Pipes: map[uint64]pipeReport{1: {Totals: Totals{Tasks: 1, Seconds: 1}}},
		Incoming: []incomingCheckpoint{{from, "d", 9, noon}}, Contacts: []contact{{Stream: from, Pipe: "ba", From: "b2:6030", Cluster: 8, At: noon, Database: "d"}},
	}, {
		Streams: []streamReport{deposed}, Pipes: map[uint64]pipeReport{1: {Totals: Totals{Tasks: 3, Seconds: 1}}},
		Incoming: []incomingCheckpoint{{from, "d", 7, noon}}, Contacts: []contact{{Stream: from, Pipe: "ba", From: "b1:6030", Cluster: 8, At: noon.Add(-time.Hour), Database: "d"}},
	}}
}

func TestReportsAreMerged(t *testing.T) {
	s := newClusterStatus(twoDatabases(), twoReports())
	all := s.replication(noon)
	if p := all.Pipes[0]; p.Diff != 3 || p.Metrics.Tasks != 4 || p.Metrics.MeanMs != 500 {
		t.Errorf("got %+v, want the diff of the newer leader and the tasks of both hosts", p)
	}
	if x := all.Sources; len(x) != 1 || x[0].Current != 9 || x[0].From != "b2:6030" || !x[0].Connected || s.sources(noon.Add(time.Minute))[0].Connected {
		t.Errorf("got %+v, want the newest of both, connected for less than a minute", x)
	}
}

// A site can claim the stream of another site, and any number of streams.
func TestSourceCannotHideThatOfAnotherDatabase(t *testing.T) {
	reports := twoReports()
	claimed := reports[0].Incoming[0].Stream
	reports[1].Incoming = []incomingCheckpoint{{claimed, "e", 99, noon}}
	if x := newClusterStatus(twoDatabases(), reports).sources(noon); len(x) != 2 {
		t.Errorf("got %+v, want a row for each database", x)
	}
	handshakes := map[incomingKey]contact{{"d", claimed}: {}, {"e", claimed}: {}, {"e", op.StreamID{}}: {}}
	discardBusiest(handshakes)
	if _, kept := handshakes[incomingKey{"d", claimed}]; !kept || len(handshakes) != 1 {
		t.Errorf("got %v, want only the handshake of d", handshakes)
	}
}

// FuzzReport checks that each stream of the View has one row, whatever a host reports.
func FuzzReport(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, r := range twoReports() {
		b, _ := json.Marshal(r)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var r report
		if json.Unmarshal(b, &r) != nil {
			r = report{}
		}
		s := newClusterStatus(twoDatabases(), []report{r})
		if rows := s.replication(noon).Pipes[0].Streams; len(rows) != 2 {
			t.Errorf("got %v and %v", rows, s.findings(noon, nil))
		}
	})
}

func TestMeterHasWindowsAndBounds(t *testing.T) {
	var m meter
	const end = 25 * time.Hour
	for now := time.Duration(0); now < end; now += time.Second {
		m.record(now, "d", 2, replication.Task{Action: replication.Ship, Lag: time.Second, Counts: replication.Counts{Sent: 2}})
	}
	for window, want := range map[time.Duration]int64{0: 90_000, 30 * time.Second: 30, maxFineWindow: 600, time.Hour: 3600, 24 * time.Hour: 86_400} {
		sum := m.last(end, window)
		if got := sum.metrics(); got.Tasks != want || got.Sent != 2*want || got.LagMs != 1000 {
			t.Errorf("last %v: got %+v, want %d tasks", window, got, want)
		}
	}
	if got := m.last(end+time.Minute, time.Minute); got != (Totals{}) {
		t.Errorf("an idle minute: got %+v", got)
	}
	if n := len(m.seconds) + len(m.minutes); n > 2042 || len(m.tasks) != maxTasks {
		t.Errorf("it keeps %d buckets and %d tasks", n, len(m.tasks))
	}
}

// After a recent crash, a stream waits minutes for its previous master. The sink is not at fault.
func TestStreamNamesTheHostThatItWaitsFor(t *testing.T) {
	view, x := twoDatabases(), inSync(3)
	x.Sink = 0
	view.Pipes[0].Job = 7
	view.Dnodes = []meta.Dnode{{ID: 1, EndPoint: x.From}, {ID: 2, EndPoint: "a2:6030"}}
	for holder, want := range map[id.Host]string{1: "connecting to the sink", 2: "waiting for dnode 2"} {
		view.Jobs = []meta.Job{{ID: 7, Crashes: 1, Running: []meta.Attempt{{Dnode: holder, Part: 3}}}}
		s := newClusterStatus(view, []report{{Streams: []streamReport{inSync(2), x}}})
		if got := s.replication(noon).Pipes[0].Note; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPipeSumsUpItsStreams(t *testing.T) {
	var streams []client.PipeStream
	for _, runway := range []*int64{nil, new(int64(9)), new(int64(5)), nil, new(int64(7))} {
		streams = append(streams, client.PipeStream{PipeHealth: client.PipeHealth{Diff: 2, RunwaySeconds: runway}})
	}
	if h := worstHealth(meta.Pipe{}, streams); h.Diff != 10 || *h.RunwaySeconds != 5 {
		t.Errorf("got a backlog of %d and a runway of %d s, want 10 and 5 s", h.Diff, *h.RunwaySeconds)
	}
	for stopped, want := range map[bool]string{false: client.PipeRunning, true: client.PipePaused} {
		if got := worstHealth(meta.Pipe{Stopped: stopped}, nil).Status; got != want {
			t.Errorf("a pipe without streams is %s, want %s", got, want)
		}
	}
}

func TestMetricsOfBatchesAndResyncs(t *testing.T) {
	var m meter
	batch := replication.Task{Action: replication.Ship, Took: time.Second, Lag: 4 * time.Second}
	batch.Stored, batch.Dropped, batch.Partial = 3, 1, 4
	resync := replication.Task{Action: replication.Compare, Took: 2 * time.Second}
	resync.Stored, resync.Skipped = 7, 1
	m.record(0, "d", 2, batch)
	m.record(0, "d", 2, resync)
	want := client.PipeMetrics{Tasks: 2, MeanMs: 1500, LagMs: 4000, Stored: 10, Resynced: 7, Dropped: 5, Skipped: 1}
	if got := m.all.metrics(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := m.tasks[0].State + " " + m.tasks[1].State; got != "FINISHED SKIPPED" {
		t.Errorf("the tasks are %s, want FINISHED SKIPPED", got)
	}
}
