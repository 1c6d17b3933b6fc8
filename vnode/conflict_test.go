package vnode

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// conflictLines returns the conflicts that the site has saved, one per line.
func (s *site) conflictLines() (lines []string) {
	s.T.Helper()
	for _, r := range s.Conflicts {
		line := fmt.Sprint(r.Table, " ", r.Values[0].Int-testNow.UnixMilli())
		for i, v := range r.Values[1:] {
			line += " " + r.Columns[1+i] + "=" + valueText(v)
		}
		lines = append(lines, line)
	}
	if s.Counted != int64(len(lines)) {
		s.T.Errorf("%d conflicts were counted, but %q were saved", s.Counted, lines)
	}
	return lines
}

// While the sites are disconnected, A writes rows and then B runs statements.
func TestConflictsAreCountedOnce(t *testing.T) {
	onlyV := pump(2, 7, 7)
	onlyV.Tables[0].Rows.Columns = onlyV.Tables[0].Rows.Columns[:1]
	one, three := pump(2, 5, 5), pump(2, 5, 5, 3, 5, 5, 4, 5, 5)
	from := func(ms int64) block.Range { return block.Range{From: testNow.UnixMilli() + ms, To: math.MaxInt64} }
	for _, c := range []struct {
		name string
		a    op.Op
		b    []op.Op
		want []string
	}{
		{"one row", one, []op.Op{pump(2, 6, 6)}, []string{"p 2 v=5 n=5"}},
		{"the middle of a block", three, []op.Op{pump(3, 6, 5)}, []string{"p 3 v=5"}},
		{"some columns", one, []op.Op{onlyV}, []string{"p 2 v=5"}},
		{"other rows", pump(2, 5, 5, 4, 5, 5), []op.Op{pump(3, 6, 6, 5, 6, 6)}, nil},
		{"a repetition", three, []op.Op{three}, nil},
		{"DELETE", three, []op.Op{op.Delete{Table: "p", Range: from(3)}}, []string{"p 3 v=5 n=5", "p 4 v=5 n=5"}},
		{"DELETE, then a row", three, []op.Op{op.Delete{Table: "p", Range: from(2)}, pump(3, 5, 5)}, []string{"p 2 v=5 n=5", "p 4 v=5 n=5"}},
		{"a tag after the row", one, []op.Op{pump(2, 6, 5), op.SetTags{Table: "p", Names: []string{"y"}, Tags: ints(6)}}, []string{"p 2 v=5"}},
		{"a new column", one, []op.Op{pump(2, 6, 5), alterPumps(sql.AlterAdd, false, "a")}, []string{"p 2 v=5"}},
	} {
		for _, how := range []string{"A first", "B first", "from files", "by a comparison"} {
			t.Run(c.name+", "+how, func(t *testing.T) {
				a, b := newSites(t)
				a.run(createPumps, pump(1, 1, 1))
				a.must(exchange(a, b))
				a.run(c.a)
				b.run(c.b...)
				switch how {
				case "B first":
					a.must(b.ship(a))
				case "from files":
					flushAndCompact(t, b.Vnode)
					b.Restart()
				case "by a comparison":
					a.must(a.SetPipes(t.Context(), []uint64{2})) // releases the log, which forces a resync
				}
				a.must(exchange(a, b))
				wantLines(t, b.conflictLines(), c.want...)
				wantLines(t, a.conflictLines())
			})
		}
	}
}

func TestOverwritingDeliveredRowIsNoConflict(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.must(exchange(a, b))
	b.run(pump(1, 2, 2))
	a.must(exchange(a, b))
	a.run(pump(1, 3, 3), pump(1, 4, 4))
	a.must(exchange(a, b))
	wantLines(t, append(a.conflictLines(), b.conflictLines()...))
}

// Conflict detection is cheap because a delivery reads no table that the sink has not written since.
func TestRowsOfOneWriterAreNotLookedUp(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1), createSensor("own"))
	a.must(exchange(a, b))
	b.Restart()
	partial := pump(3, 3, 3)
	partial.Tables[0].Rows.Columns = partial.Tables[0].Rows.Columns[:1]
	a.run(pump(2, 2, 2), partial, insertInto("own", 2, 2, 2))
	b.run(insertInto("own", 3, 3, 3))
	to := a.Sink(b.Site)
	batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
	a.must(err)
	targets, view, err := b.current.Load().FindDestinations(op.DecodePipeBatch(new(unpack.Checked(batch.Payloads[0][0].Bytes))), false, true)
	b.must(err)
	defer view.Close()
	for _, to := range targets {
		if read := to.NewestWrite != 0; read != (to.Table.Name == "own") {
			t.Errorf("table %s is read: %t", to.Table.Name, read)
		}
	}
}

func TestFullSinkDefersSavingConflicts(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.must(exchange(a, b))
	a.run(pump(2, 5, 5))
	b.run(pump(2, 6, 6))
	b.cfg.CheckWriteSpace = func() error { return fault.ErrDiskSpace }
	if err := a.ship(b); !errors.Is(err, fault.ErrDiskSpace) {
		t.Fatalf("got %v, want a refusal", err)
	}
	b.cfg.CheckWriteSpace = nil
	a.must(a.ship(b))
	wantLines(t, b.conflictLines(), "p 2 v=5 n=5")
}

// Names are printed in statements that an operator runs, so they must be safe to quote.
func TestBatchWithUnquotableNameIsRejected(t *testing.T) {
	for _, name := range []string{"table", "super", "column", "renamed"} {
		a, b := newSites(t)
		a.must(exchange(a, b))
		a.run(op.CreateStable{Name: "super", Columns: tableColumns(intColumn("column"), intColumn("v")), Tags: createPumps.Tags}, createSensor("table"),
			op.Alter{Name: "super", Stable: true, Alteration: sql.Alteration{Action: sql.AlterRename, Column: sql.Column{Name: "v"}, NewName: "renamed"}})
		to := a.Sink(b.Site)
		batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
		a.must(err)
		payload := &batch.Payloads[0][0].Bytes
		(*payload)[bytes.LastIndex(*payload, []byte(name))] = '`'
		if _, err := a.Send(b.Site, batch, 0); err == nil || len(b.Tables())+len(b.Stables()) > 0 {
			t.Errorf("a back quote in %q: got %v", name, err)
		}
	}
}
