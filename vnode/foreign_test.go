package vnode

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func intColumn(name string) sql.Column { return sql.Column{Name: name, Type: sql.TypeInt} }

func ints(list ...int64) (values []sql.Value) {
	for _, n := range list {
		values = append(values, sql.Value{Type: sql.TypeInt, Int: n})
	}
	return values
}

var createPumps = CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []sql.Column{intColumn("x"), intColumn("y")}}

// pump is an insert into the child p, which it creates.
func pump(triples ...float64) Insert {
	in := insertInto("p", triples...)
	in.Tables[0].Using = &Using{Stable: "st", Tags: ints(1, 2)}
	return in
}

// abroad is a statement that another cluster has run so many seconds from now.
func abroad(seconds time.Duration, op Op) Op {
	stamp := hlc.At(testNow.Add(seconds * time.Second))
	if in, ok := op.(Insert); ok {
		in.Tables[0].Stamp, in.Tables[0].Origin = stamp, 9
		return in
	}
	return Foreign{stamp, 9, op}
}

func writeEach(t testing.TB, v *Vnode, ops ...Op) {
	t.Helper()
	for _, op := range ops {
		write(t, v, op)
	}
}

func restore(t testing.TB, v *Vnode, in Op) {
	t.Helper()
	if _, err := v.Restore(t.Context(), in.(Insert).Tables); err != nil {
		t.Fatal(err)
	}
}

// Each case ends with an older foreign row, at a replica that was started again and at a successor.
func TestOlderWriteBringsNothingBack(t *testing.T) {
	trash, trashAll := Trash{Name: "p", Grace: Grace{1, 2}}, Trash{Name: "st", Stable: true, Grace: Grace{1, 2}}
	for _, c := range []struct {
		name string
		ops  []Op
		want string
	}{
		{"dropped", []Op{DropTable{Name: "p"}}, "0 []"},
		{"in the trash", []Op{trash}, "0 []"},
		{"purged", []Op{trash, Purge{Name: "p", Dropped: 1}}, "0 []"},
		{"an older CREATE", []Op{trash, abroad(-2, CreateChild{Name: "p", Using: *pump().Tables[0].Using})}, "0 []"},
		{"made anew", []Op{trash, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"made anew by a newer write", []Op{trash, abroad(1, pump(2, 2, 2))}, "1 [p 2 2 2]"},
		{"with its super table", []Op{DropStable{Name: "st"}, createPumps}, "0 []"},
		{"both made anew", []Op{trashAll, createPumps, pump(2, 2, 2)}, "1 [p 2 2 2]"},
		{"deleted", []Op{Delete{Table: "st", Stable: true, Range: Range{}.whole()}}, "1 []"},
		{"undropped", []Op{trash, Undrop{Name: "p", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"undropped with its super table", []Op{trashAll, createPumps, Undrop{Name: "st", Dropped: 1}}, "1 [p 1 1 1 p 9 9 9]"},
		{"its namesake undropped", []Op{DropTable{Name: "p"}, pump(2, 2, 2), trash, Undrop{Name: "p", Dropped: 1}}, "1 [p 2 2 2]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSplitting(t, 1)
			writeEach(t, s.old, append([]Op{createPumps, pump(1, 1, 1)}, c.ops...)...)
			_, err := s.shipper().Pass(t.Context(), 1)
			if err := errors.Join(err, s.old.Close()); err != nil {
				t.Fatal(err)
			}
			s.log.v = openTest(t, s.old.cfg, s.log)
			lead(t, s.log.v)
			for _, v := range []*Vnode{s.log.v, s.next[0]} {
				write(t, v, abroad(-1, pump(9, 9, 9)))
				if got := fmt.Sprint(len(v.Tables()), scanText(t, v, ScanRequest{Table: "st"})); got != c.want {
					t.Errorf("tables and rows: got %s, want %s", got, c.want)
				}
			}
		})
	}
}

func TestForgottenDropRefuses(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createPumps, pump(1, 1, 1), DropTable{Name: "p"})
	a := applier{state: v.current.Load()}
	a.state.store.Lock()
	for i := range hlc.Stamp(maxDropMarks) {
		a.putDropMark(dropMark{"other", version{v.Newest() + 1 + i, testCluster}})
	}
	kept := len(a.state.drops.byName)
	err := a.state.drops.load(a.state.store.Records())
	a.state.store.Unlock()
	if n := len(a.state.drops.list); kept != 1 || n != maxDropMarks || err != nil {
		t.Errorf("%d marks of %d names are kept: %v", n, kept, err)
	}
	if _, err := v.Write(t.Context(), Statement{Op: abroad(-1, pump(9, 9, 9))}); !errors.Is(err, errTooOld) {
		t.Errorf("got %v, want %v", err, errTooOld)
	}
	write(t, v, abroad(1, pump(2, 2, 2)))
	wantLines(t, scanText(t, v, ScanRequest{Table: "st"}), "p 2 2 2")
}

func TestNoMarkBelowTheLevel(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Level = func() level.Level { return level.Files - 1 }
	v, _ := leader(t, cfg)
	drop := DropTable{Name: "p"}
	if body, _ := v.prepare(drop); len(body) != len(appendOp(nil, drop)) {
		t.Errorf("older programs can't read %x", body)
	}
}

func TestNewerTagWins(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	set := func(values ...int64) Op { return SetTags{"p", []string{"x", "y"}[:len(values)], ints(values...)} }
	writeEach(t, v, createPumps, abroad(-5, pump(1, 1, 1)))
	for i, step := range []struct {
		op   Op
		x, y int64
	}{
		{abroad(-6, set(3, 3)), 1, 2}, {set(4), 4, 2}, {abroad(-3, set(5, 5)), 4, 5},
		{abroad(-4, set(6, 6)), 4, 5}, {abroad(9, set(7, 7)), 7, 7}, {set(8), 8, 7},
	} {
		write(t, v, step.op)
		if got := v.Table("p").Tags(); got[0].Int != step.x || got[1].Int != step.y {
			t.Errorf("step %d: got %v, want %d and %d", i, got, step.x, step.y)
		}
	}
}

func TestRestoreBringsBack(t *testing.T) {
	s := newSplitting(t, 1)
	v, all := s.old, Delete{Table: "p", Range: Range{}.whole()}
	monday, tuesday := abroad(-2, pump(1, 1, 1, 2, 1, 1, 3, 1, 1)), abroad(-1, pump(2, 2, 2))
	want := func(lines ...string) {
		t.Helper()
		mergeAll(t, v)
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
	write(t, v, Undrop{Name: "p", Dropped: 1})
	want("p 1 1 1", "p 2 1 1", "p 3 5 5")
}
