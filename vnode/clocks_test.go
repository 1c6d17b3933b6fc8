package vnode

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/op"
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
		write(t, l.both[leader], op.Insert{Tables: []op.TableRows{{Table: "x", Rows: numbers(0, value, value)}}})
		for _, v := range l.both {
			wantLines(t, scanText(t, v, scanRequest{Table: "x"}), fmt.Sprintf("x 0 %v %v", value, value))
		}
	}
	write(t, l.both[0], op.CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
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
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
	at := func(t time.Time) float64 { return float64(t.Sub(testNow).Milliseconds()) }
	put := func(ts time.Time) {
		t.Helper()
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: numbers(at(ts), 1, 1)}}})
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
	wantLines(t, scanText(t, v, scanRequest{Table: "x"}), want...)
	if n := countBlocks(t, v); n != 4 {
		t.Errorf("got %d blocks, want 4", n)
	}
}
