package vnode

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Both sites start with the same row. While they are disconnected, A runs statements, then B, and
// then A again.
func TestSitesConverge(t *testing.T) {
	trash, trashAll := op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}
	all, two := op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime()}, []op.Op{pump(2, 2, 2)}
	recreate := []op.Op{alterPumps(sql.AlterDrop, false, "v"), addColumn("st", true, sensorColumns[0])}
	const tags = "[x=1 y=2]"
	for _, c := range []struct {
		name       string
		a, b, late []op.Op
		want       string
	}{
		{"the newer row", []op.Op{pump(1, 5, 5)}, []op.Op{pump(1, 6, 6)}, nil, "[n v] " + tags + " [p 1 6 6]"},
		{"the newer of each tag", []op.Op{op.SetTags{Table: "p", Names: []string{"x", "y"}, Tags: ints(5, 5)}}, []op.Op{op.SetTags{Table: "p", Names: []string{"y"}, Tags: ints(6)}}, nil, "[n v] [x=5 y=6] [p 1 1 1]"},
		{"a row before DELETE", nil, two, []op.Op{all}, "[n v] " + tags + " []"},
		{"a row after DELETE", []op.Op{all}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"a row before DROP", nil, two, []op.Op{trash}, ""},
		{"a row after DROP", []op.Op{trash}, two, nil, ""},
		{"both recreate the table", []op.Op{trash, pump(3, 3, 3)}, []op.Op{trash, pump(2, 2, 2)}, []op.Op{pump(4, 4, 4)}, "[n v] " + tags + " [p 2 2 2 p 3 3 3 p 4 4 4]"},
		{"both recreate the super table", []op.Op{trashAll, createPumps, pump(3, 3, 3)}, []op.Op{trashAll, createPumps, pump(2, 2, 2)}, nil, "[n v] " + tags + " [p 2 2 2 p 3 3 3]"},
		{"both recreate a column", recreate, append(recreate, pump(2, 2, 2)), []op.Op{pump(3, 3, 3)}, "[n v] " + tags + " [p 1 1 null p 2 2 2 p 3 3 3]"},
		{"DELETE, DROP, UNDROP", []op.Op{all, trash, op.Undrop{Name: "p", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"DELETE, and DROP and UNDROP elsewhere", []op.Op{all}, []op.Op{trash, op.Undrop{Name: "p", Dropped: 1}}, nil, "[n v] " + tags + " []"},
		{"DELETE, DROP STABLE, UNDROP", []op.Op{all, trashAll, op.Undrop{Name: "st", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"UNDROP of an earlier table of that name", []op.Op{trash, pump(3, 3, 3), op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 3, Until: 4}}, op.Undrop{Name: "p", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"a recreated table", nil, two, []op.Op{trash, pump(3, 3, 3)}, "[n v] " + tags + " [p 3 3 3]"},
		{"UNDROP", []op.Op{trash}, two, []op.Op{op.Undrop{Name: "p", Dropped: 1}}, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"DROP STABLE", []op.Op{trashAll}, two, nil, ""},
		{"a recreated super table", []op.Op{trashAll}, two, []op.Op{createPumps, pump(3, 3, 3)}, "[n v] " + tags + " [p 3 3 3]"},
		{"UNDROP of a super table", []op.Op{trashAll}, two, []op.Op{op.Undrop{Name: "st", Dropped: 1}}, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"two ADDs", []op.Op{alterPumps(sql.AlterAdd, false, "a")}, []op.Op{alterPumps(sql.AlterAdd, false, "b")}, nil, "[a b n v] " + tags + " [p 1 null null 1 1]"},
		{"a row under the old name", []op.Op{renamePumps("v", "w")}, two, nil, "[n w] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"two RENAMEs", []op.Op{renamePumps("v", "a")}, []op.Op{renamePumps("v", "b")}, nil, "[a b n] " + tags + " [p 1 1 1 1]"},
		{"a recreated column", []op.Op{alterPumps(sql.AlterDrop, false, "v"), alterPumps(sql.AlterAdd, false, "v")}, two, nil, "[n v] " + tags + " [p 1 1 null p 2 2 null]"},
		{"DROP TAG", []op.Op{alterPumps(sql.AlterDrop, true, "x")}, []op.Op{op.SetTags{Table: "p", Names: []string{"x", "y"}, Tags: ints(5, 6)}}, nil, "[n v] [y=6] [p 1 1 1]"},
	} {
		for _, first := range []string{"A", "B"} {
			t.Run(c.name+", "+first+" ships first", func(t *testing.T) {
				a, b := newSites(t)
				a.run(createPumps, pump(1, 1, 1))
				a.must(exchange(a, b))
				a.run(c.a...)
				b.run(c.b...)
				a.run(c.late...)
				if a.Restart(); first == "B" {
					a, b = b, a
				}
				a.must(exchange(a, b))
				if !strings.EqualFold(a.Text(), c.want) || a.Text() != b.Text() || a.Summary() != b.Summary() {
					t.Errorf("got\n%s, %v and\n%s, %v, want\n%s", a.Text(), a.Summary(), b.Text(), b.Summary(), c.want)
				}
			})
		}
	}
}

func TestJoiningRemovesNothing(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, alterPumps(sql.AlterDrop, false, "v")} {
		a, b := newSites(t)
		a.run(createPumps, pump(1, 1, 1))
		want := a.Text()
		b.run(createPumps, pump(), removal)
		if a.must(exchange(b, a)); a.Text() != want || b.Text() != want {
			t.Errorf("after %+v: got %s and %s, want %s", removal, a.Text(), b.Text(), want)
		}
	}
}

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

func TestUndropAfterTheDropHasArrived(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.must(exchange(a, b))
	a.run(op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}})
	b.run(pump(2, 2, 2))
	a.must(exchange(a, b))
	flushAndCompact(t, b.Vnode)
	a.run(op.Undrop{Name: "p", Dropped: 1})
	a.must(exchange(a, b))
	wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2")
}

func TestRenameResolvesSchemaConflict(t *testing.T) {
	a, b := newSites(t)
	a.must(exchange(a, b))
	a.run(createPumps, pump(1, 1, 1))
	b.run(op.CreateStable{Name: "st", Columns: tableColumns(intColumn("v")), Tags: createPumps.Tags})
	if c, ok := errors.AsType[*catalog.ConflictError](exchange(a, b)); !ok || !strings.Contains(c.Source, "v DOUBLE") || !strings.Contains(c.Sink, "v INT") {
		t.Fatalf("got %v, want both definitions", c)
	}
	b.run(renamePumps("v", "w"))
	a.must(exchange(a, b))
	wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p", Columns: []string{"v"}}), "p 1 1")
}

func TestDeliveryTakesEffectOnce(t *testing.T) {
	_, b, d := firstDelivery(t)
	if done, err := b.Deliver(d); err != nil || done.Stored != 3 {
		t.Fatalf("got %+v, %v", done, err)
	}
	b.Restart()
	if _, err := b.Deliver(d); !errors.Is(err, fault.ErrStaleDelivery) {
		t.Errorf("a second time: got %v", err)
	}
}

// Clusters are upgraded one at a time, so the recorded batch and the checksum of its rows must stay
// valid in all later versions.
func TestPipeGolden(t *testing.T) {
	a, b, d := firstDelivery(t)
	b.FirstLevel = true
	d.Payload = golden.CheckFormat(t, "parcel.golden", d.Payload)
	before := len(b.Log.Entries)
	if _, err := b.Deliver(d); err != nil || a.Text() != b.Text() {
		t.Errorf("got %s, %v, want %s", b.Text(), err, a.Text())
	}
	list := fmt.Appendf(nil, "summary: %+v\n", b.Summary())
	for _, e := range b.Log.Entries[before:] {
		list = fmt.Appendf(list, "entry: %x\n", e.Data)
	}
	b.must(b.current.Load().Records().Walk(nil, func(key, value []byte) error {
		list = fmt.Appendf(list, "record %c %x: %x\n", key[0], key[1:], value)
		return nil
	}))
	golden.CheckFormat(t, "piped.golden", list)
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

// FuzzDeliver checks that a batch is either refused, or leaves a vgroup that can be read, flushed
// and reopened.
func FuzzDeliver(f *testing.F) {
	_, _, d := firstDelivery(f)
	f.Add(d.Payload, false)
	f.Add(d.Payload, true)
	f.Fuzz(func(t *testing.T, payload []byte, isResync bool) {
		_, b := newSites(t)
		d := delta.Delivery{Payload: payload}
		if isResync {
			d.ResyncCutoff = math.MaxUint64
		}
		applied := 0
		b.Log.After = func(n int) error { applied = n; return nil }
		if _, err := b.Deliver(d); applied != len(b.Log.Entries) {
			t.Fatalf("an entry has stopped the replica: %v", err)
		} else if err != nil && applied == 0 {
			return
		}
		before := b.Summary()
		if b.Restart(); b.Summary() != before {
			t.Errorf("after a restart: got %v, want %v", b.Summary(), before)
		}
	})
}

// The cluster that runs DROP and UNDROP may never have had some rows. They are restored from the
// other cluster's trash.
func TestUndropShowsEachClustersOwnCopy(t *testing.T) {
	for _, drop := range []op.Trash{{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, {Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}} {
		a, b := newSites(t)
		a.run(createPumps, pump(1, 1, 1))
		a.must(exchange(a, b))
		b.run(pump(2, 2, 2))
		a.run(drop)
		b.run(pump(3, 3, 3))
		a.must(a.ship(b))
		if b.Text() != "" {
			t.Errorf("after %+v: got %s, want no table", drop, b.Text())
		}
		flushAndCompact(t, b.Vnode)
		b.Restart()
		a.run(op.Undrop{Name: drop.Name, Dropped: 1})
		if err := a.ship(b); errors.Is(err, fault.ErrStaleDelivery) { // the UNDROP has made b request a resync
			a.must(a.ship(b))
		}
		wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2", "p 3 3 3")
		a.must(exchange(a, b))
		wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2", "p 3 3 3")
	}
}

func TestUndropStableLeavesDroppedChildInTrash(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.must(exchange(a, b))
	a.run(op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}})
	a.must(exchange(a, b))
	b.run(op.Undrop{Name: "st", Dropped: b.Trashed()[0].Dropped})
	a.must(exchange(a, b))
	if a.Text() != "" || b.Text() != "" || len(a.Stables()) != 1 || len(b.Trashed()) != 1 {
		t.Errorf("got %q and %q with %d tables in the trash, want p in the trash", a.Text(), b.Text(), len(b.Trashed()))
	}
}

// A resync refills a one-way sink after a local removal. Rows that the source deleted stay deleted.
func TestResyncRefillsSink(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, alterPumps(sql.AlterDrop, false, "v")} {
		a, b := newSites(t)
		a.run(createPumps, pump(1, 1, 1, 2, 2, 2))
		a.must(a.ship(b))
		a.run(op.Delete{Table: "p", Range: block.Range{From: 0, To: testNow.UnixMilli() + 2}})
		a.must(a.ship(b))
		for range 2 {
			b.run(removal)
			a.must(a.SetPipes(t.Context(), []uint64{2})) // releases the log, which forces a resync
			a.must(a.ship(b))
			flushAndCompact(t, b.Vnode)
			if b.Restart(); b.Text() != a.Text() || b.Summary() != a.Summary() {
				t.Errorf("after %+v: got %s, want %s", removal, b.Text(), a.Text())
			}
		}
	}
}

func TestRemovalsFromBeforeAPipeStayLocal(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, alterPumps(sql.AlterDrop, false, "v")} {
		a, b := newSites(t)
		a.run(createPumps, pump(1, 1, 1))
		a.must(exchange(a, b))
		want := a.Text()
		b.run(removal)
		b.must(b.SetPipes(t.Context(), nil))
		if a.must(exchange(b, a)); a.Text() != want || b.Text() != want {
			t.Errorf("after %+v: got %s and %s, want %s", removal, a.Text(), b.Text(), want)
		}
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

// A source that has not seen a DROP COLUMN continues to write the column. The sink counts the rows
// that it stores without it, unless the source has dropped the column too.
func TestRowsThatLoseAColumnAreCounted(t *testing.T) {
	drop := []op.Op{alterPumps(sql.AlterDrop, false, "v")}
	for _, c := range []struct {
		name         string
		source, sink []op.Op
		want         delta.RowCounts
	}{
		{"dropped at the sink", nil, drop, delta.RowCounts{Stored: 3, Partial: 3}},
		{"dropped at the source", drop, nil, delta.RowCounts{Stored: 3}},
	} {
		a, b := newSites(t)
		a.run(createPumps, pump(1, 1, 1))
		a.must(exchange(a, b))
		a.run(pump(2, 2, 2), pump(3, 3, 3, 4, 4, 4))
		a.run(c.source...)
		b.run(c.sink...)
		sink := a.Sink(b.Site)
		batch, err := delta.Extract(a, sink.Applied[0], a.Log.Entries[sink.Applied[0]:], sink)
		a.must(err)
		done, err := b.Deliver(delta.Delivery{Stream: sink.Stream, StreamCheckpoint: b.StreamCheckpoint(sink.Stream), Payload: batch.Payloads[0][0].Bytes})
		if err != nil || done.RowCounts != c.want {
			t.Errorf("%s: got %+v, %v, want %+v", c.name, done.RowCounts, err, c.want)
		}
	}
}
