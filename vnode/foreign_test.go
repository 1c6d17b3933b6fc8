package vnode

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func intColumn(name string) sql.Column { return sql.Column{Name: name, Type: sql.TypeInt} }

func ints(list ...int64) (values []sql.Value) {
	for _, n := range list {
		values = append(values, sql.Value{Type: sql.TypeInt, Int: n})
	}
	return values
}

// noChange uses a log entry and changes nothing.
var noChange = Trash{Name: "missing", IfExists: true}

var createPumps = CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []sql.Column{intColumn("x"), intColumn("y")}}

// pump returns an insert into the child table p, which it creates if necessary.
func pump(triples ...float64) Insert {
	in := insertInto("p", triples...)
	in.Tables[0].Using = &Using{Stable: "st", Tags: ints(1, 2)}
	return in
}

func writeEach(t testing.TB, v *Vnode, ops ...Op) {
	t.Helper()
	for _, op := range ops {
		write(t, v, op)
	}
}

func restore(t testing.TB, v *Vnode, in Op) {
	t.Helper()
	if err := v.Restore(t.Context(), in.(Insert).Tables); err != nil {
		t.Fatal(err)
	}
}

// In each case, a pipe finally delivers an older row and tag to a restarted replica and to the
// successor of a split.
func TestOlderWriteDoesNotResurrectData(t *testing.T) {
	trash, trashAll := Trash{Name: "p", Grace: Grace{1, 2}}, Trash{Name: "st", Stable: true, Grace: Grace{1, 2}}
	for _, c := range []struct {
		name string
		ops  []Op
		want string
	}{
		{"dropped", []Op{Trash{Name: "p"}}, "0 []"},
		{"in the trash", []Op{trash}, "0 []"},
		{"purged", []Op{trash, Purge{Name: "p", Dropped: 1}}, "0 []"},
		{"recreated", []Op{trash, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"with its super table", []Op{Trash{Stable: true, Name: "st"}, createPumps}, "0 []"},
		{"both recreated", []Op{trashAll, createPumps, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"deleted", []Op{Delete{Table: "st", Stable: true, Range: Range{}.whole()}}, "1 []"},
		{"undropped", []Op{trash, Undrop{Name: "p", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"undropped with its super table", []Op{trashAll, Undrop{Name: "st", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"later table of that name undropped", []Op{Trash{Name: "p"}, pump(2, 2, 2), trash, Undrop{Name: "p", Dropped: 1}}, "1 [p 2 2 2]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newSites(t)
			a.run(createPumps, pump(1, 1, 1))
			a.must(exchange(a, b))
			b.run(pump(9, 9, 9), SetTags{"p", []string{"x"}, ints(9)})
			a.run(c.ops...)
			successor, _ := newSites(t)
			split := testSplit{old: a.Vnode, next: []*Vnode{successor.Vnode}, requests: make([][][]byte, 1)}
			_, err := split.shipper().Pass(t.Context(), 1)
			a.must(err)
			a.restart()
			for i, s := range []*site{a, successor} { // first from the log, then by a resync
				b.must(b.ship(s))
				if got := fmt.Sprint(len(s.Tables()), scanText(t, s.Vnode, ScanRequest{Table: "st"})); got != c.want {
					t.Errorf("tables and rows of replica %d: got %s, want %s", i, got, c.want)
				}
			}
		})
	}
}

func TestRestoreRecoversDeletedRows(t *testing.T) {
	s := newTestSplit(t, 1)
	v, all := s.old, Delete{Table: "p", Range: Range{}.whole()}
	monday, tuesday := pump(1, 1, 1, 2, 1, 1, 3, 1, 1), pump(2, 2, 2)
	want := func(lines ...string) {
		t.Helper()
		flushAndCompact(t, v)
		if _, err := s.shipper().Pass(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		wantLines(t, scanText(t, v, ScanRequest{Table: "p"}), lines...)
		wantLines(t, scanText(t, s.next[0], ScanRequest{Table: "p"}), lines...)
	}
	writeEach(t, v, createPumps, pump(4, 4, 4), all, pump(3, 3, 3))
	restore(t, v, tuesday)
	restore(t, v, monday)
	want("p 1 1 1", "p 2 2 2", "p 3 3 3")
	writeEach(t, v, all, pump(3, 5, 5))
	want("p 3 5 5")
	write(t, v, Trash{Name: "p", Grace: Grace{1, 2}})
	restore(t, v, monday)
	want("p 1 1 1", "p 2 1 1", "p 3 1 1")
	writeEach(t, v, Trash{Name: "p"}, Undrop{Name: "p", Dropped: 1})
	want("p 3 5 5")
}

// Hosts cache the schemas of tables, and detect a change only through ErrSchemaChanged.
func TestSchemaHashChangesWithDeliveredSchema(t *testing.T) {
	plain := CreateTable{Name: "p", Columns: createPumps.Columns}
	other := CreateTable{Name: "p", Columns: tableColumns(intColumn("z"))}
	for name, c := range map[string]struct{ before, change []Op }{
		"a column of a super table": {[]Op{createPumps, pump()}, []Op{alterPumps(sql.AlterAdd, false, "z")}},
		"a tag":                     {[]Op{createPumps, pump()}, []Op{alterPumps(sql.AlterDrop, true, "x")}},
		"a recreated super table":   {[]Op{createPumps, pump()}, []Op{Trash{Stable: true, Name: "st"}, createPumps, pump()}},
		"a column of a table":       {[]Op{plain}, []Op{Alter{Name: "p", Alteration: sql.Alteration{Action: sql.AlterAdd, Column: intColumn("z")}}}},
		"a recreated table":         {[]Op{plain}, []Op{Trash{Name: "p"}, other}},
	} {
		a, b := newSites(t)
		a.run(c.before...)
		a.must(exchange(a, b))
		in := insertInto("p", 1, 1, 1)
		in.Tables[0].SchemaHash = b.Table("p").Schema().Hash()
		b.run(in)
		a.run(c.change...)
		a.must(a.ship(b))
		if _, err := b.Write(t.Context(), Statement{Op: in}); !errors.Is(err, ErrSchemaChanged) {
			t.Errorf("%s: insert with the old schema hash: got %v", name, err)
		}
	}
}
