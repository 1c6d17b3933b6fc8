package vnode

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// pairLog is a log that applies each entry immediately to two replicas.
type pairLog struct {
	mu      sync.Mutex
	both    []*Vnode
	entries []consensus.Entry
}

func (l *pairLog) Propose(_ context.Context, _ id.Group, data []byte) (result any, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := consensus.Entry{Index: id.Index(len(l.entries) + 1), Term: 1, Data: data}
	l.entries = append(l.entries, e)
	for _, v := range l.both {
		results, err := v.Apply([]consensus.Entry{e})
		if err != nil {
			return nil, err
		}
		result = results[0]
	}
	return result, nil
}

func (l *pairLog) Read(context.Context, id.Group) error { return nil }

// The clocks of two hosts are hours apart and jump in both directions. A later write replaces an
// earlier one, whichever host is the leader.
func TestLaterWriteWinsDespiteClockSkew(t *testing.T) {
	l := &pairLog{}
	clocks := []time.Time{testNow.Add(time.Hour), testNow.Add(-time.Hour)}
	for i := range clocks {
		v, err := Open(testConfig(t.TempDir()), 0, l, func() time.Time { return clocks[i] }, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := v.Close(); err != nil {
				t.Error(err)
			}
		})
		l.both = append(l.both, v)
		lead(t, v)
	}
	term := id.Term(1)
	// writeVia makes one host the leader, and overwrites the same row through it.
	writeVia := func(leader int, value float64) {
		t.Helper()
		term++
		for i, v := range l.both {
			v.LeaderChanged(term, id.UUID{byte(leader + 1)}, i == leader)
		}
		write(t, l.both[leader], Insert{Tables: []TableRows{{Table: "x", Rows: numbers(0, value, value)}}})
		for _, v := range l.both {
			wantLines(t, scanText(t, v, ScanRequest{Table: "x"}), fmt.Sprintf("x 0 %v %v", value, value))
		}
	}
	write(t, l.both[0], CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
	writeVia(0, 1)                        // an hour ahead
	writeVia(1, 2)                        // an hour behind
	clocks[0] = testNow.AddDate(-1, 0, 0) // jump back
	writeVia(0, 3)
	clocks[1] = testNow.AddDate(0, 0, 1) // jump forward
	writeVia(1, 4)
	clocks[1] = testNow
	writeVia(1, 5)
	writeVia(0, 6)
	a, err := l.both[0].Digest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	b, err := l.both[1].Digest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if a != b {
		t.Errorf("digests differ: %+v and %+v", a, b)
	}
}

// The leader's clock is briefly a year ahead. Rows that are within KEEP by the correct time are
// retained, and so are rows that are written afterwards.
func TestClockJumpExpiresNothing(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Keep = 10 * 24 * time.Hour
	v, _ := leader(t, cfg)
	now := testNow
	v.now = func() time.Time { return now }
	write(t, v, CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
	at := func(t time.Time) float64 { return float64(t.Sub(testNow).Milliseconds()) }
	put := func(ts time.Time) {
		t.Helper()
		write(t, v, Insert{Tables: []TableRows{{Table: "x", Rows: numbers(at(ts), 1, 1)}}})
		flushAndCompact(t, v)
	}
	put(now.AddDate(0, 0, -8))
	put(now)
	now = testNow.AddDate(1, 0, 0)
	put(now)
	now = testNow.Add(time.Minute)
	put(now)
	want := []string{
		fmt.Sprintf("x %.0f 1 1", at(testNow.AddDate(0, 0, -8))), "x 0 1 1",
		fmt.Sprintf("x %.0f 1 1", at(now)), fmt.Sprintf("x %.0f 1 1", at(testNow.AddDate(1, 0, 0))),
	}
	wantLines(t, scanText(t, v, ScanRequest{Table: "x"}), want...)
	if n := countBlocks(t, v); n != 4 {
		t.Errorf("got %d blocks, want 4", n)
	}
}

// The retention time catches up after an idle period, but does not follow a clock jump.
func TestRetentionTimeIgnoresClockJumps(t *testing.T) {
	const start = hlc.Timestamp(1_700_000_000_000_000_000)
	var p position
	step := func(pause time.Duration) {
		before := p.hlcTime
		p.hlcTime += hlc.Timestamp(pause)
		p.advanceRetentionTime(before)
	}
	behind := func() time.Duration { return time.Duration(p.hlcTime - p.retentionTime) }
	step(time.Duration(start))
	for range 100 {
		step(time.Minute)
	}
	if behind() != 0 {
		t.Errorf("got %s behind in an active log, want none", behind())
	}
	step(62 * time.Hour) // a weekend
	if want := 50 * time.Hour; behind() != want {
		t.Errorf("got %s behind after a weekend, want %s", behind(), want)
	}
	for range 50 {
		step(time.Hour)
	}
	if behind() != 0 {
		t.Errorf("got %s behind two days later, want none", behind())
	}
	aged := p.retentionTime
	step(365 * 24 * time.Hour)
	for range 1000 {
		step(1) // the clock was corrected, so HLC timestamps advance by one
	}
	if got := time.Duration(p.retentionTime - aged); got > 2*maxRetentionStep+2000 {
		t.Errorf("a clock jump of a year advanced the retention time by %s", got)
	}
}
