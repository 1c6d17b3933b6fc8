package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func (p Phase) String() string {
	return [...]string{"handshaking", "starting resync", "resetting", "shipping"}[p]
}

// streamSim runs a Stream between a simulated log and a sink with two vgroups. The first vgroup
// receives all rows.
type streamSim struct {
	Stream
	now         time.Duration
	event       Event
	latest      id.Index
	stored      HandshakeDone // persistent state of the source and the sink
	missingRows int64         // rows from before the resync start
	fails       map[Action]Cause
	lines       []string
	actions     map[Action]int // counts them, unless it is nil
}

// Each command changes the environment and then runs the stream for=DURATION (default 1s):
//
//	run | write | new-master | fail ACT CAUSE | mend | put-back | other-history | omitted | lack
//
// The output lists every action except waits, successful handshakes and empty confirmations.
// Consecutive equal lines are collapsed and counted.
func TestStories(t *testing.T) {
	datadriven.Walk(t, "testdata/stories", func(t *testing.T, path string) {
		s := &streamSim{stored: HandshakeDone{Fingerprint: "b", Checkpoints: make([]op.StreamCheckpoint, 2)}, fails: map[Action]Cause{}}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s.change(t, d)
			length := time.Second
			d.MaybeScanArgs(t, "for", &length)
			return s.run(s.now + length)
		})
	})
}

func (s *streamSim) change(t *testing.T, d *datadriven.TestData) {
	switch d.Cmd {
	case "run":
	case "write":
		s.latest += 10
	case "lack":
		s.missingRows = 1204
	case "new-master":
		s.Stream, s.event = Stream{}, nil
	case "fail":
		for act := range SaveProgress + 1 {
			if d.CmdArgs[0].Key == act.String() {
				s.fails[act] = Cause(d.CmdArgs[1].Key)
			}
		}
	case "mend":
		clear(s.fails)
	case "put-back":
		s.stored.Checkpoints[1].Count--
	case "other-history":
		s.stored.CheckpointNotInLog = true
	case "omitted":
		s.stored.Checkpoints[0].Omitted = []id.Cluster{3}
	default:
		t.Fatalf("unknown command %s", d.Cmd)
	}
}

func (s *streamSim) run(until time.Duration) string {
	for s.lines = nil; s.now < until; {
		e := s.Step(s.now, s.latest, s.event)
		if s.actions != nil {
			s.actions[e.Action]++
		}
		if cause := s.fails[e.Action]; cause != "" {
			s.event = &Failure{Cause: cause, Text: "the log was cut"}
			s.logf("%s: %s", e.Action, cause)
		} else if s.event = s.do(e); e.Action == Wait {
			s.now = min(e.Until, until)
		}
	}
	var out strings.Builder
	for len(s.lines) > 0 {
		n := slices.IndexFunc(append(s.lines, ""), func(l string) bool { return l != s.lines[0] })
		out.WriteString(strings.TrimSuffix(fmt.Sprintf("%s, %d times", s.lines[0], n), ", 1 times") + "\n")
		s.lines = s.lines[n:]
	}
	return out.String() + fmt.Sprintf("=> %s at %d of %d, %d/30, batches of %d KiB", s.Phase, s.ScannedIndex, s.latest, s.Retry.Refusals, s.BatchBytes()>>10)
}

func (s *streamSim) logf(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf(format, args...))
}

func (s *streamSim) do(e Effect) Event {
	end := op.Position{Index: s.latest}
	switch e.Action {
	case Handshake:
		g := s.stored
		g.Checkpoints = s.deliver(end)
		return g
	case StartResync:
		s.latest++
		end.Index++
		s.stored.Pin, s.stored.Progress, s.stored.CheckpointNotInLog = apply.RetentionPin{ResyncStart: end, Confirmed: end}, s.plannedProgress(), false
		s.logf("start-resync at %d, doubt %t: %s", end.Index, e.MayHaveLostEntries, s.resyncCause)
		return ResyncStarted{s.stored.Pin}
	case Ship:
		s.logf("ship %d to %d", s.ScannedIndex+1, end.Index)
		return Shipped{ScannedIndex: end.Index, LastShipped: end, Checkpoints: s.deliver(end, 0)}
	case Compare:
		s.logf("compare, pass %d: %d rows lack", s.Resync.Pass, s.missingRows)
		defer func() { s.missingRows = 0 }()
		return Compared{Cursor: delta.Cursor{End: true}, RepairedRows: s.missingRows, Checkpoints: s.deliver(s.LastShipped, 0)}
	case Confirm:
		if len(e.Vgroups) > 0 {
			s.logf("confirm %d to %v", s.LastShipped.Index, e.Vgroups)
		}
		return Confirmed{s.deliver(s.LastShipped, e.Vgroups...)}
	case SaveProgress:
		s.logf("hold the log after %d", s.LastShipped.Index)
		s.stored.Pin.Confirmed, s.stored.Progress = s.LastShipped, s.Progress
		return ProgressSaved{}
	}
	return nil
}

func (s *streamSim) deliver(upto op.Position, vgroups ...int) []op.StreamCheckpoint {
	for _, i := range vgroups {
		r := &s.stored.Checkpoints[i]
		if s.Phase == Resetting {
			r.Omitted = nil
		}
		if r.Count++; upto.Index > r.Index {
			r.Position = upto
		}
	}
	return slices.Clone(s.stored.Checkpoints)
}

func TestLingerIncludesDeliveryTime(t *testing.T) {
	s := &streamSim{stored: HandshakeDone{Fingerprint: "b", Checkpoints: make([]op.StreamCheckpoint, 2)}}
	s.run(time.Second)
	s.latest++
	shipped := s.do(s.Step(s.now, s.latest, nil))
	if e := s.Step(s.now+minLinger/2, s.latest+1, shipped); e.Action != Wait || e.Until != s.now+minLinger {
		t.Errorf("got %+v, want to wait until %s", e, s.now+minLinger)
	}
}

// A resync must compare even if every batch fails with Gap, because only a comparison may deliver
// the drops that end those failures.
func TestResyncProgressesWhenEveryBatchHitsGap(t *testing.T) {
	s := &streamSim{stored: HandshakeDone{Fingerprint: "b", Checkpoints: make([]op.StreamCheckpoint, 2)}}
	for range 50 {
		s.latest++
		e := s.Step(s.now, s.latest, s.event)
		if e.Action == Compare {
			return
		}
		if s.event, s.now = s.do(e), s.now+time.Second; e.Action == Ship {
			s.event = FailureOf(fault.ErrGap)
		}
	}
	t.Error("the stream restarts its resync repeatedly and never compares")
}

// While DEGRADE blocks the source's log, a new leader ships all entries, and moves the pin afterwards.
func TestBlockedSourceKeepsShipping(t *testing.T) {
	s := &streamSim{stored: HandshakeDone{Fingerprint: "b", Checkpoints: make([]op.StreamCheckpoint, 2)}}
	s.run(time.Second)
	s.latest += 10
	s.Stream, s.event, s.fails = Stream{}, nil, map[Action]Cause{SaveProgress: Blocked}
	if trace := s.run(time.Minute); s.ScannedIndex != s.latest || s.Retry.Tries > 0 {
		t.Errorf("the stream is interrupted:\n%s", trace)
	}
	clear(s.fails)
	if trace := s.run(time.Minute + minConfirmInterval); s.stored.Pin.Confirmed.Index != s.latest {
		t.Errorf("the pin stays behind:\n%s", trace)
	}
}

func TestRestartedResyncKeepsItsCount(t *testing.T) {
	for pass, want := range map[int]int64{0: 0, 2: 100} { // a finished resync has pass 0
		s := Stream{Progress: Progress{Resync: Resync{Pass: pass, RepairedRows: 100}}}
		if s.onResyncStarted(ResyncStarted{}); s.Resync.RepairedRows != want {
			t.Errorf("after pass %d: got %d rows, want %d", pass, s.Resync.RepairedRows, want)
		}
	}
}

// After a gap in the log, a resync has a base only if no rows up to it were left out.
func TestResyncBase(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Stream)
		want   id.Index
	}{
		"in sync":                     {func(*Stream) {}, 20},
		"suspended table":             {func(s *Stream) { s.Suspended = []Suspension{{Table: "t"}} }, 0},
		"skip since the last resync":  {func(s *Stream) { s.lastHandshake.Skips = []meta.Skip{{First: 10, Last: 10}} }, 0},
		"skip before the last resync": {func(s *Stream) { s.lastHandshake.Skips = []meta.Skip{{First: 5, Last: 9}} }, 20},
		"unfinished full resync":      {func(s *Stream) { s.Resync.Pass = 1 }, 0},
		"unfinished resync":           {func(s *Stream) { s.Resync.Pass, s.Resync.Base = 1, 7 }, 7},
	} {
		s := Stream{Phase: Shipping, ResyncStart: op.Position{Index: 10}, last: Effect{Action: Ship}}
		s.Checkpoints = []op.StreamCheckpoint{{Position: op.Position{Index: 30}}, {Position: op.Position{Index: 20}}}
		c.change(&s)
		s.Step(0, 40, FailureOf(fault.ErrGap))
		if got := s.plannedProgress().Resync.Base; s.Phase != StartingResync || got != c.want {
			t.Errorf("%s: got base %d in phase %s, want %d", name, got, s.Phase, c.want)
		}
	}
}

// If the stored progress does not say where rows were missing, the next pass compares all times.
func TestPassBegunByAnOlderLeaderIsRepeatedInFull(t *testing.T) {
	s := Stream{Progress: Progress{Resync: Resync{Pass: 1, Found: true}}}
	s.onCompared(0, Compared{Cursor: delta.Cursor{End: true}, RepairedRows: 1, Differ: []delta.RowRange{{Range: block.Range{From: 1, To: 2}}}})
	if want := (block.Ranges{block.Range{}.OrAllTime()}); !slices.Equal(s.Resync.Within, want) {
		t.Errorf("got %v, want %v", s.Resync.Within, want)
	}
}
