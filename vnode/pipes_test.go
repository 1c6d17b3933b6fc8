package vnode

import (
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A DELETE that selected its tables before the first pipe was created must remove the rows at the
// source and at the sink.
func TestDeletePickedBeforeFirstPipe(t *testing.T) {
	a, b := newSites(t)
	cmd := op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime(), Tables: func(*catalog.Table) bool { return true }}
	a.run(createPumps, pump(1, 1, 1), cmd, pump(2, 2, 2))
	cmd, err := a.SelectTables(t.Context(), cmd)
	a.must(err)
	a.must(exchange(a, b))
	if n, err := a.CountRowsToDelete(t.Context(), cmd); n != 1 || err != nil {
		t.Errorf("Count: got %d, %v, want 1", n, err)
	}
	a.run(cmd)
	a.must(exchange(a, b))
	if want := "[n v] [x=1 y=2] []"; a.Text() != want || b.Text() != want {
		t.Errorf("got %s and %s, want %s", a.Text(), b.Text(), want)
	}
}

func TestDeliveryFarAheadIsRefused(t *testing.T) {
	_, b, d := firstDelivery(t)
	*b.Clock = b.Clock.Add(-2 * maxAhead)
	if _, err := b.Deliver(d); !errors.Is(err, fault.ErrAhead) || len(b.Stables()) > 0 {
		t.Errorf("got %v", err)
	}
}

func TestIdleGroupPinsNoLog(t *testing.T) {
	a, _, d := firstDelivery(t)
	a.must(a.AdvancePin(t.Context(), 1, d.Position, nil))
	a.run(op.SetKeep{Keep: time.Hour})
	idle := a.Applied()
	a.run(insertInto("d", 4, 4, 4), op.SetKeep{Keep: time.Hour})
	if after, held := a.LogPin(); !held || after != idle {
		t.Errorf("the log is pinned after %d (%t), want %d", after, held, idle)
	}
}

// A sender can invent stream ids. Their checkpoints must stay few, and must not slow down Apply.
func TestInventedStreams(t *testing.T) {
	sample.SkipBulk(t)
	_, b := newSites(t)
	var pipe uint64
	deliver := func() {
		pipe++
		stream := op.StreamID{Source: testCluster, Sink: b.cfg.Cluster, Group: 2, Pipe: pipe}
		_, err := b.Deliver(delta.Delivery{Stream: stream, StreamCheckpoint: op.StreamCheckpoint{Count: b.StreamCheckpoint(stream).Count, Omitted: []id.Cluster{7}}})
		b.must(err)
	}
	first := testing.AllocsPerRun(100, deliver)
	for range 4000 {
		deliver()
	}
	if n := len(b.StreamCheckpoints()); n == 0 || n > 4096 {
		t.Errorf("got %d checkpoints, want 1 to 4096", n)
	}
	for range 1000 {
		deliver()
	}
	if later := testing.AllocsPerRun(100, deliver); later > first+100 {
		t.Errorf("a new stream takes %v allocations, the first ones took %v", later, first)
	}
}

// The example of advancePins, with a duplicate statement and a pin that moves back.
func TestRetentionPin(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	must(t, v.EnsureRemovalsReplicate(t.Context(), false))
	write(t, v, createSensor("d"))
	_, err := v.StartResync(t.Context(), 1, false, nil)
	must(t, err)
	want := func(pinned id.Index, unstored int) {
		t.Helper()
		if got, _ := v.LogPin(); got != pinned || countKeys(t, v, catalog.KeyUnstored) != unstored {
			t.Errorf("pinned after %d with %d unstored statements, want %d and %d", got, countKeys(t, v, catalog.KeyUnstored), pinned, unstored)
		}
	}
	advance := func(to id.Index, state string) {
		must(t, v.AdvancePin(t.Context(), 1, op.Position{Index: to}, []byte(state)))
	}
	must(t, v.CommitNoOp(t.Context()))
	want(3, 0)
	for range 2 { // entry 5 is a duplicate
		_, err = v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: insertInto("d", 1, 1, 1)})
		must(t, err)
	}
	want(3, 1)
	advance(4, "first")
	advance(4, "second")
	advance(3, "late")
	if want(4, 1); string(v.RetentionPin(1).SenderState) != "second" {
		t.Errorf("got the sender's state %q", v.RetentionPin(1).SenderState)
	}
	advance(5, "")
	want(v.Applied(), 0)

	for mode, resyncs := range map[byte]bool{op.PipesNonEmpty: false, op.PipesResync: true} {
		before := v.Applied()
		_, err = v.Propose(t.Context(), op.KindSetPipes, []byte{mode})
		must(t, err)
		if _, ok := v.current.Load().CanShip(1, before); ok == resyncs {
			t.Errorf("after mode %d, the pipe can ship from the log: %t", mode, ok)
		}
	}
	must(t, v.SetPipes(t.Context(), nil))
	on, _ := v.OutgoingPipes()
	if _, pinned := v.LogPin(); on || pinned {
		t.Errorf("after the last pipe: outgoing %t, pinned %t", on, pinned)
	}
	must(t, v.EnsureRemovalsReplicate(t.Context(), true))
	if on, _ := v.OutgoingPipes(); !on {
		t.Error("removals are not replicated")
	}
}

// A resync scans the tables that exist at its first entry, and the log supplies the later ones. No table may fall between the two.
func TestPageEndsWithTheTableOfItsEntry(t *testing.T) {
	a, _ := newSites(t)
	a.run(op.CreateTable{Name: "first", Columns: createPumps.Columns})
	created := a.Applied()
	a.run(op.CreateTable{Name: "second", Columns: createPumps.Columns})

	for upTo, want := range map[id.Index]int{created - 1: 0, created: 1, a.Applied(): 2} {
		page := vtest.LiveView(t, a).OpenPage(0, 10, upTo, block.Range{}.OrAllTime())
		page.Rows.Close()
		if len(page.Tables) != want {
			t.Errorf("up to entry %d, with the first table at %d: got %d tables, want %d", upTo, created, len(page.Tables), want)
		}
	}
}
