package replication

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// newThinStream returns a stream with an interval of a minute, after its initial sync.
func newThinStream() *streamSim {
	s := &streamSim{stored: HandshakeDone{Fingerprint: "b", Checkpoints: make([]op.StreamCheckpoint, 2)}, fails: map[Action]Cause{}}
	s.Interval = Interval(time.Minute)
	s.run(time.Second)
	return s
}

// count runs the stream for d, with a write every second if writes is true, and counts its actions.
func (s *streamSim) count(d time.Duration, writes bool) map[Action]int {
	s.actions = map[Action]int{}
	for end := s.now + d; writes && s.now < end; {
		s.latest++
		s.run(s.now + time.Second)
	}
	if !writes {
		s.run(s.now + d)
	}
	return s.actions
}

func TestRequestsWithInterval(t *testing.T) {
	const day = 24 * time.Hour
	if got := newThinStream().count(day, false); got[Handshake] != 48 || got[Confirm] != 48 {
		t.Errorf("an idle day: got %v, want 48 handshakes, each with a heartbeat", got)
	}
	if got := newThinStream().count(time.Hour, true); got[Ship] != 60 || got[Handshake] != 2 || got[Confirm] > 12 {
		t.Errorf("an hour of writes: got %v, want 60 batches and few other requests", got)
	}
	for cause, limit := range map[Cause]int{Unavailable: 200, Refused: 130} {
		s := newThinStream()
		s.fails[Handshake] = cause
		if got := s.count(day, false); got[Handshake] > limit {
			t.Errorf("a day of %q: got %d attempts, want at most %d", cause, got[Handshake], limit)
		}
	}
}

func TestOutageWithInterval(t *testing.T) {
	for outage, delay := range map[time.Duration]time.Duration{time.Second: 2 * time.Second, 4 * time.Minute: time.Minute, 72 * time.Hour: 10 * time.Minute} {
		s := newThinStream()
		s.latest++
		s.fails = map[Action]Cause{Ship: Unavailable, Handshake: Unavailable}
		if s.run(s.now + outage); s.Retry.Cause != Unavailable {
			t.Errorf("an outage of %s is not reported", outage)
		}
		clear(s.fails)
		if trace := s.run(s.now + delay); s.ScannedIndex != s.latest || s.Retry.Tries > 0 {
			t.Errorf("%s after an outage of %s, the stream is behind:\n%s", delay, outage, trace)
		}
	}
}

// The pauses of a long outage must not delay what follows once the sink answers again.
func TestAnswerAfterOutageIsFollowedUpAtOnce(t *testing.T) {
	firstAnswer := func(cause Cause) *streamSim {
		s := newThinStream()
		s.latest++
		s.fails = map[Action]Cause{Ship: Unavailable, Handshake: Unavailable}
		s.run(s.now + time.Hour)

		s.fails = map[Action]Cause{Ship: cause, Handshake: cause}
		s.actions = map[Action]int{}
		s.run(s.due.backoffEnd + time.Millisecond)
		return s
	}

	s := firstAnswer(Refused)
	if s.run(s.now + MaxRefusals*refusedBackoff); s.Retry.Refusals != MaxRefusals {
		t.Errorf("got %d refusals, want the %d that stop the stream", s.Retry.Refusals, MaxRefusals)
	}

	s = firstAnswer(UnknownTable)
	if attempts := s.actions[Handshake]; attempts != 2 {
		t.Errorf("got %d attempts, want a second one with the definitions", attempts)
	}
}

func TestFullBatchesIgnoreInterval(t *testing.T) {
	s := newThinStream()
	s.latest++
	s.run(s.now + time.Second)
	s.latest++
	if e := s.Step(s.now, s.latest, s.event); e.Action != Wait || !e.WakeOnFullBatch {
		t.Fatalf("got %+v, want to wait for a full batch", e)
	}
	e := s.Step(s.now, s.latest, BatchFull{})
	if e.Action != Ship {
		t.Fatalf("with a full batch: got %+v", e)
	}
	shipped := s.do(e).(Shipped)
	shipped.More = true
	s.latest++
	s.event = shipped
	if trace := s.run(s.now + time.Millisecond); s.ScannedIndex != s.latest {
		t.Errorf("a backlog waits:\n%s", trace)
	}
	if trace := s.run(s.now + 2*minConfirmInterval); !strings.Contains(trace, "hold the log") {
		t.Errorf("the pin does not follow the full batches:\n%s", trace)
	}
}
