package delta_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// conflictLines returns the conflicts that the site has saved, one per line.
func conflictLines(s *vtest.Site) (lines []string) {
	s.T.Helper()
	for _, r := range s.Conflicts {
		line := fmt.Sprint(r.Table, " ", r.Values[0].Int-vtest.Now.UnixMilli())
		for i, v := range r.Values[1:] {
			line += " " + r.Columns[1+i] + "=" + vtest.ValueText(v)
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
	onlyV := vtest.Pump(2, 7, 7)
	onlyV.Tables[0].Rows.Columns = onlyV.Tables[0].Rows.Columns[:1]
	one, three := vtest.Pump(2, 5, 5), vtest.Pump(2, 5, 5, 3, 5, 5, 4, 5, 5)
	from := func(ms int64) block.Range { return block.Range{From: vtest.Now.UnixMilli() + ms, To: math.MaxInt64} }
	for _, c := range []struct {
		name string
		a    op.Op
		b    []op.Op
		want []string
	}{
		{"one row", one, []op.Op{vtest.Pump(2, 6, 6)}, []string{"p 2 v=5 n=5"}},
		{"the middle of a block", three, []op.Op{vtest.Pump(3, 6, 5)}, []string{"p 3 v=5"}},
		{"some columns", one, []op.Op{onlyV}, []string{"p 2 v=5"}},
		{"other rows", vtest.Pump(2, 5, 5, 4, 5, 5), []op.Op{vtest.Pump(3, 6, 6, 5, 6, 6)}, nil},
		{"a repetition", three, []op.Op{three}, nil},
		{"DELETE", three, []op.Op{op.Delete{Table: "p", Range: from(3)}}, []string{"p 3 v=5 n=5", "p 4 v=5 n=5"}},
		{"DELETE, then a row", three, []op.Op{op.Delete{Table: "p", Range: from(2)}, vtest.Pump(3, 5, 5)}, []string{"p 2 v=5 n=5", "p 4 v=5 n=5"}},
		{"a tag after the row", one, []op.Op{vtest.Pump(2, 6, 5), op.SetTags{Table: "p", Names: []string{"y"}, Tags: vtest.Ints(6)}}, []string{"p 2 v=5"}},
		{"a new column", one, []op.Op{vtest.Pump(2, 6, 5), vtest.AlterPumps(sql.AlterAdd, false, "a")}, []string{"p 2 v=5"}},
	} {
		for _, how := range []string{"A first", "B first", "from files", "by a comparison"} {
			t.Run(c.name+", "+how, func(t *testing.T) {
				a, b := replica.NewSites(t, vnode.Config{})
				a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
				a.Must(vtest.Exchange(a, b))
				a.Exec(c.a)
				b.Exec(c.b...)
				switch how {
				case "B first":
					a.Must(b.Ship(a))
				case "from files":
					vtest.FlushAndCompact(t, b)
					b.Restart()
				case "by a comparison":
					a.Must(a.SetPipes(t.Context(), []uint64{2})) // releases the log, which forces a resync
				}
				a.Must(vtest.Exchange(a, b))
				vtest.WantLines(t, conflictLines(b), c.want...)
				vtest.WantLines(t, conflictLines(a))
			})
		}
	}
}

func TestOverwritingDeliveredRowIsNoConflict(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
	a.Must(vtest.Exchange(a, b))
	b.Exec(vtest.Pump(1, 2, 2))
	a.Must(vtest.Exchange(a, b))
	a.Exec(vtest.Pump(1, 3, 3), vtest.Pump(1, 4, 4))
	a.Must(vtest.Exchange(a, b))
	vtest.WantLines(t, append(conflictLines(a), conflictLines(b)...))
}

// Conflict detection is cheap because a delivery reads no table that the sink has not written since.
func TestRowsOfOneWriterAreNotLookedUp(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1), vtest.CreateSensor("own"))
	a.Must(vtest.Exchange(a, b))
	b.Restart()
	partial := vtest.Pump(3, 3, 3)
	partial.Tables[0].Rows.Columns = partial.Tables[0].Rows.Columns[:1]
	a.Exec(vtest.Pump(2, 2, 2), partial, vtest.InsertInto("own", 2, 2, 2))
	b.Exec(vtest.InsertInto("own", 3, 3, 3))
	to := a.Sink(b)
	batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
	a.Must(err)
	targets, view, err := vtest.LiveView(t, b).FindDestinations(op.DecodePipeBatch(new(unpack.Checked(batch.Payloads[0][0].Bytes))), false, true)
	b.Must(err)
	defer view.Close()
	for _, to := range targets {
		if read := to.NewestWrite != 0; read != (to.Table.Name == "own") {
			t.Errorf("table %s is read: %t", to.Table.Name, read)
		}
	}
}

func TestFullSinkDefersSavingConflicts(t *testing.T) {
	var noSpace error
	a, b := replica.NewSites(t, vnode.Config{CheckWriteSpace: func() error { return noSpace }})
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
	a.Must(vtest.Exchange(a, b))
	a.Exec(vtest.Pump(2, 5, 5))
	b.Exec(vtest.Pump(2, 6, 6))
	noSpace = fault.ErrDiskSpace
	if err := a.Ship(b); !errors.Is(err, fault.ErrDiskSpace) {
		t.Fatalf("got %v, want a refusal", err)
	}
	noSpace = nil
	a.Must(a.Ship(b))
	vtest.WantLines(t, conflictLines(b), "p 2 v=5 n=5")
}

// Names are printed in statements that an operator runs, so they must be safe to quote.
func TestBatchWithUnquotableNameIsRejected(t *testing.T) {
	for _, name := range []string{"table", "super", "column", "renamed"} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Must(vtest.Exchange(a, b))
		a.Exec(op.CreateStable{Name: "super", Columns: testrows.TableColumns(vtest.IntColumn("column"), vtest.IntColumn("v")), Tags: vtest.CreatePumps.Tags}, vtest.CreateSensor("table"),
			op.Alter{Name: "super", Stable: true, Alteration: sql.Alteration{Action: sql.AlterRename, Column: col.Column{Name: "v"}, NewName: "renamed"}})
		to := a.Sink(b)
		batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
		a.Must(err)
		payload := &batch.Payloads[0][0].Bytes
		(*payload)[bytes.LastIndex(*payload, []byte(name))] = '`'
		if _, err := a.Send(b, batch, 0); err == nil || len(b.Tables())+len(b.Stables()) > 0 {
			t.Errorf("a back quote in %q: got %v", name, err)
		}
	}
}
