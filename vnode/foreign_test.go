package vnode

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// noChange uses a log entry and changes nothing.
var noChange = op.Trash{Name: "missing", IfExists: true}

func restore(t testing.TB, v *Vnode, in op.Op) {
	t.Helper()
	if err := v.Restore(t.Context(), in.(op.Insert).Tables); err != nil {
		t.Fatal(err)
	}
}

// In each case, a pipe finally delivers an older row and tag to a restarted replica and to the
// successor of a split.
func TestOlderWriteDoesNotResurrectData(t *testing.T) {
	trash, trashAll := op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}
	for _, c := range []struct {
		name string
		ops  []op.Op
		want string
	}{
		{"dropped", []op.Op{op.Trash{Name: "p"}}, "0 []"},
		{"in the trash", []op.Op{trash}, "0 []"},
		{"purged", []op.Op{trash, op.Purge{Name: "p", Dropped: 1}}, "0 []"},
		{"recreated", []op.Op{trash, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"with its super table", []op.Op{op.Trash{Stable: true, Name: "st"}, createPumps}, "0 []"},
		{"both recreated", []op.Op{trashAll, createPumps, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"deleted", []op.Op{op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime()}}, "1 []"},
		{"undropped", []op.Op{trash, op.Undrop{Name: "p", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"undropped with its super table", []op.Op{trashAll, op.Undrop{Name: "st", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"later table of that name undropped", []op.Op{op.Trash{Name: "p"}, pump(2, 2, 2), trash, op.Undrop{Name: "p", Dropped: 1}}, "1 [p 2 2 2]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newSites(t)
			a.run(createPumps, pump(1, 1, 1))
			a.must(exchange(a, b))
			b.run(pump(9, 9, 9), op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(9)})
			a.run(c.ops...)
			successor, _ := newSites(t)
			split := vtest.SplitInto(a.Vnode, successor.Vnode)
			_, err := split.Shipper().Pass(t.Context(), 1)
			a.must(err)
			a.Restart()
			for i, s := range []*site{a, successor} { // first from the log, then by a resync
				b.must(b.ship(s))
				if got := fmt.Sprint(len(s.Tables()), scanText(t, s.Vnode, scanRequest{Table: "st"})); got != c.want {
					t.Errorf("tables and rows of replica %d: got %s, want %s", i, got, c.want)
				}
			}
		})
	}
}

func TestRestoreRecoversDeletedRows(t *testing.T) {
	s := newTestSplit(t, 1)
	v, all := s.Old, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}
	monday, tuesday := pump(1, 1, 1, 2, 1, 1, 3, 1, 1), pump(2, 2, 2)
	want := func(lines ...string) {
		t.Helper()
		flushAndCompact(t, v)
		if _, err := s.Shipper().Pass(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		wantLines(t, scanText(t, v, scanRequest{Table: "p"}), lines...)
		wantLines(t, scanText(t, s.Next[0], scanRequest{Table: "p"}), lines...)
	}
	writeEach(t, v, createPumps, pump(4, 4, 4), all, pump(3, 3, 3))
	restore(t, v, tuesday)
	restore(t, v, monday)
	want("p 1 1 1", "p 2 2 2", "p 3 3 3")
	writeEach(t, v, all, pump(3, 5, 5))
	want("p 3 5 5")
	write(t, v, op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}})
	restore(t, v, monday)
	want("p 1 1 1", "p 2 1 1", "p 3 1 1")
	writeEach(t, v, op.Trash{Name: "p"}, op.Undrop{Name: "p", Dropped: 1})
	want("p 3 5 5")
}

// Hosts cache the schemas of tables, and detect a change only through fault.ErrSchemaChanged.
func TestSchemaHashChangesWithDeliveredSchema(t *testing.T) {
	plain := op.CreateTable{Name: "p", Columns: createPumps.Columns}
	other := op.CreateTable{Name: "p", Columns: tableColumns(intColumn("z"))}
	for name, c := range map[string]struct{ before, change []op.Op }{
		"a column of a super table": {[]op.Op{createPumps, pump()}, []op.Op{alterPumps(sql.AlterAdd, false, "z")}},
		"a tag":                     {[]op.Op{createPumps, pump()}, []op.Op{alterPumps(sql.AlterDrop, true, "x")}},
		"a recreated super table":   {[]op.Op{createPumps, pump()}, []op.Op{op.Trash{Stable: true, Name: "st"}, createPumps, pump()}},
		"a column of a table":       {[]op.Op{plain}, []op.Op{op.Alter{Name: "p", Alteration: sql.Alteration{Action: sql.AlterAdd, Column: intColumn("z")}}}},
		"a recreated table":         {[]op.Op{plain}, []op.Op{op.Trash{Name: "p"}, other}},
	} {
		a, b := newSites(t)
		a.run(c.before...)
		a.must(exchange(a, b))
		in := insertInto("p", 1, 1, 1)
		in.Tables[0].SchemaHash = b.Table("p").Schema().Hash()
		b.run(in)
		a.run(c.change...)
		a.must(a.ship(b))
		if _, err := b.Write(t.Context(), op.Statement{Op: in}); !errors.Is(err, fault.ErrSchemaChanged) {
			t.Errorf("%s: insert with the old schema hash: got %v", name, err)
		}
	}
}
