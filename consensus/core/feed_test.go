package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// TestFeed runs the scripts under testdata/feed. They give the leader's view of its data replicas
// and check the resulting state of the arbitrator.
func TestFeed(t *testing.T) {
	conf := DefaultConfig()
	datadriven.Walk(t, "testdata/feed", func(t *testing.T, path string) {
		s := quorumView{now: time.Minute}
		f := newEngagement(conf, s.now)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "see" {
				d.Fatalf(t, "unknown command %q", d.Cmd)
			}
			var after string
			d.MaybeScanArgs(t, "after", &after)
			wait, _ := time.ParseDuration(after)
			until := s.now + wait
			s.answering = d.HasArg("answering") || d.HasArg("keeps-up") || d.HasArg("drained")
			s.keepsUp = d.HasArg("keeps-up") || d.HasArg("drained")
			s.hasAllFed, s.stalled = d.HasArg("drained"), d.HasArg("stalled")
			was, at := f.state, s.now
			for f.step(conf, s) == was && s.now < until { // the machine steps the feed on every tick
				s.now += conf.Tick
			}
			moved := s.now - at
			for s.now < until {
				s.now += conf.Tick
				f.step(conf, s)
			}
			if f.state == was {
				return fmt.Sprintf("stays %s", f.state)
			}
			return fmt.Sprintf("%s -> %s, first change after %s", was, f.state, moved)
		})
	})
}

// FuzzFeed checks the engagement invariants for any sequence of views. The arbitrator is never idle
// while the data quorum is lost or stalled, and becomes idle only when the data quorum has every
// entry that was sent to the arbitrator.
func FuzzFeed(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{7, 7, 0, 7, 15, 1, 3, 7})
	f.Fuzz(func(t *testing.T, script []byte) {
		conf := DefaultConfig()
		fd := newEngagement(conf, 0)
		for i, b := range script {
			s := quorumView{now: time.Duration(i) * conf.Tick, answering: b&1 != 0, keepsUp: b&17 == 17 || b&3 == 3, hasAllFed: b&7 == 7, stalled: b&8 != 0}
			was := fd.state
			now := fd.step(conf, s)
			if now == ArbitratorIdle && (!s.answering || s.stalled) {
				t.Fatalf("step %d: idle, answering %v, stalled %v", i, s.answering, s.stalled)
			}
			if now == ArbitratorIdle && was != ArbitratorIdle && !s.hasAllFed {
				t.Fatalf("step %d: became idle before it was drained", i)
			}
			if was == ArbitratorEngaged && now == ArbitratorIdle {
				t.Fatalf("step %d: went from engaged to idle without releasing", i)
			}
		}
	})
}

// FuzzArbitratorState checks that a known name survives a round trip. Any other name, such as one from a
// newer version, decodes as ArbitratorNone.
func FuzzArbitratorState(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, word := range append(arbitratorWireNames[:], "ajar") {
		f.Add(word)
	}
	f.Fuzz(func(t *testing.T, word string) {
		s := ArbitratorReleasing
		if err := s.UnmarshalText([]byte(word)); err != nil {
			t.Fatal(err)
		}
		text, err := s.MarshalText()
		if err != nil {
			t.Fatal(err)
		}
		if got := string(text); got != word && s != ArbitratorNone {
			t.Errorf("%q is read as %q", word, got)
		}
		if slices.Contains(arbitratorWireNames[:], word) && string(text) != word {
			t.Errorf("%q is read as %q", word, s)
		}
	})
}

// A leader that resumes after a pause finds the arbitrator's response already waiting. The pause
// must not count as response time, or the next lost feed would be resent late.
func TestPauseExcludedFromResponseTime(t *testing.T) {
	f := &feeder{seq: 1, inflight: true}
	f.sentAt[1] = time.Second
	f.discountPause(2 * time.Second)
	f.observeResponse(1, 3*time.Second+4*time.Millisecond)
	if got := f.resendAfter(0); got > 30*time.Millisecond {
		t.Errorf("the next feed is repeated after %v, want soon", got)
	}
}
