package vnode

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestRefusedStatements(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	grace := catalog.Grace{Dropped: 1, Until: 2}
	other := op.CreateStable{Name: "other", Columns: createPumps.Columns, Tags: createPumps.Tags}
	writeEach(t, v, createPumps, other, pump(1, 1, 1), createSensor("plain"), createSensor("gone"), op.Trash{Name: "gone", Grace: grace})
	child := func(name, stable string) op.Op {
		return op.CreateChild{Name: name, Using: op.Using{Stable: stable, Tags: ints(1, 2)}, IfNotExists: true}
	}
	insert := func(change func(*op.TableRows)) op.Op {
		in := pump(1, 1, 1)
		change(&in.Tables[0])
		return op.Insert{Tables: append(pump(2, 2, 2).Tables, in.Tables...)}
	}
	at := func(timestamps ...int64) op.Op {
		in := pump(make([]float64, 3*len(timestamps))...)
		in.Tables[0].Rows.Timestamps = timestamps
		return in
	}
	oldest, newest := v.OldestWritable(0), catalog.MaxTimestamp(v.Precision())
	for i, c := range []struct {
		op   op.Op
		want error
	}{
		{createPumps, fault.ErrStableExists},
		{ifNotExists(op.CreateStable{Name: "plain", Columns: other.Columns, Tags: other.Tags}), fault.ErrTableExists},
		{op.CreateTable{Name: "p", Columns: other.Columns, IfNotExists: true}, fault.ErrTableExists},
		{child("p", "st"), nil},
		{child("p", "other"), fault.ErrTableExists},
		{child("other", "st"), fault.ErrStableExists},
		{addColumn("plain", true, intColumn("w")), fault.ErrNoStable},
		{addColumn("st", false, intColumn("w")), fault.ErrNoTable},
		{addColumn("p", false, intColumn("w")), fault.ErrNoTable},
		{op.Alter{Name: "plain", Alteration: alterPumps(sql.AlterAdd, true, "w").Alteration}, fault.ErrNoTable},
		{op.Trash{Name: "st"}, fault.ErrNoTable},
		{op.Trash{Name: "p", Stable: true}, fault.ErrNoStable},
		{op.Undrop{Name: "gone", Dropped: 2}, fault.ErrNotInTrash},
		{op.Purge{Name: "plain", Dropped: 1}, fault.ErrNotInTrash},
		{op.Delete{Table: "st"}, fault.ErrNoTable},
		{op.Delete{Table: "p", Stable: true}, fault.ErrNoTable},
		{op.SetTTL{Table: "gone", Days: 1}, fault.ErrNoTable},
		{op.SetTags{Table: "plain", Names: []string{"x"}, Tags: ints(1)}, fault.ErrNoTable},
		{op.SetTags{Table: "p"}, fault.ErrBadStatement},
		{op.SetTags{Table: "p", Names: []string{"z"}, Tags: ints(1)}, fault.ErrNoTag},
		{op.SetTags{Table: "p", Names: []string{"x", "x"}, Tags: ints(1, 2)}, fault.ErrBadStatement},
		{op.ExtendStables{Tables: []op.Extension{{Name: "plain"}}}, fault.ErrTableExists},
		{op.Insert{}, fault.ErrBadStatement},
		{insert(func(r *op.TableRows) { r.Origin = 9 }), fault.ErrBadStatement},
		{insert(func(r *op.TableRows) { r.Using.Stable = "other" }), fault.ErrOtherStable},
		{op.Insert{Tables: []op.TableRows{{Table: "p", Rows: numbers(1, 1, 1), ID: v.Table("plain").ID}}}, fault.ErrSchemaChanged},
		{at(oldest), nil},
		{at(newest), nil},
		{at(oldest, newest), nil},
		{at(oldest - 1), fault.ErrOutOfRange},
		{at(newest + 1), fault.ErrOutOfRange},
		{at(oldest-1, newest), fault.ErrOutOfRange},
		{at(oldest, newest+1), fault.ErrOutOfRange},
	} {
		if _, err := v.Write(t.Context(), op.Statement{Op: c.op}); !errors.Is(err, c.want) {
			t.Errorf("statement %d, %+v: got %v, want %v", i, c.op, err, c.want)
		}
	}
}

// Apply checks a statement again, because other entries may follow its preparation.
func TestStatementsThatAnEarlierEntryInvalidates(t *testing.T) {
	drop, newChild := op.Trash{Name: "st", Stable: true}, pump(1, 1, 1)
	newChild.Tables[0].Table = "q"
	setTag := op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(5)}
	for i, c := range []struct {
		prepared op.Op
		between  []op.Op
		want     error
	}{
		{newChild, []op.Op{newChild}, nil},
		{newChild, []op.Op{drop}, fault.ErrNoStable},
		{newChild, []op.Op{drop, createPumps}, fault.ErrSchemaChanged},
		{newChild, []op.Op{createSensor("q")}, fault.ErrSchemaChanged},
		{newChild, []op.Op{op.CreateStable{Name: "q", Columns: createPumps.Columns, Tags: createPumps.Tags}}, fault.ErrStableExists},
		{setTag, []op.Op{drop, createSensor("p")}, fault.ErrNoTable},
		{setTag, []op.Op{alterPumps(sql.AlterDrop, true, "x")}, fault.ErrNoTag},
	} {
		v, _ := leader(t, testConfig(t.TempDir()))
		writeEach(t, v, createPumps, pump())
		w, err := v.prepare(t.Context(), op.Statement{Op: c.prepared})
		must(t, err)
		writeEach(t, v, c.between...)
		if _, err := v.submit(t.Context(), w); !errors.Is(err, c.want) {
			t.Errorf("case %d: got %v, want %v", i, err, c.want)
		}
	}
}

func TestExtendStables(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	more := []col.Column{intColumn("w")}
	create := func(name string) op.Extension {
		return op.Extension{Name: name, Create: true, Columns: tableColumns(more...), Tags: createPumps.Tags}
	}
	writeEach(t, v, createPumps,
		op.ExtendStables{Tables: []op.Extension{create("a"), {Name: "missing", Columns: more}, create("st")}},
		op.ExtendStables{Tables: []op.Extension{{Name: "a", Columns: sensorColumns}}})
	if list := v.Stables(); len(list) != 2 || len(list[0].Schema().Live()) != 3 || len(list[1].Schema().Live()) != 2 {
		t.Errorf("got %d super tables, want a with three columns and st unchanged", len(list))
	}
}

func TestWriteMany(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	many := func(ops ...op.Op) []error {
		var list []op.Statement
		for _, cmd := range ops {
			list = append(list, op.Statement{Op: cmd})
		}
		return v.WriteMany(t.Context(), list)
	}
	a, invalid := createSensor("a"), op.Insert{}
	wantErrors := func(got []error, want ...error) {
		t.Helper()
		if !slices.EqualFunc(got, want, errors.Is) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	wantErrors(many(a, a, createSensor("b"), invalid, createSensor("c")), nil, fault.ErrTableExists, nil)
	wantErrors(many(invalid, a), fault.ErrBadStatement)
	must(t, v.Seal(t.Context(), 1))
	wantErrors(many(a, a), fault.ErrSealed)
}

func TestConfigCheck(t *testing.T) {
	for i, spoil := range []func(*Config){
		func(c *Config) { c.Dir = "" },
		func(c *Config) { c.Group = 0 },
		func(c *Config) { c.Cluster = 0 },
		func(c *Config) { c.Precision++ },
		func(c *Config) { c.Keep = -1 },
		func(c *Config) { c.QueueBytes = -1 },
	} {
		cfg := testConfig("dir")
		cfg.Precision = col.Nanosecond
		must(t, cfg.Check())
		if spoil(&cfg); cfg.Check() == nil {
			t.Errorf("configuration %d is accepted", i)
		}
	}
}

// A series that a collector still writes gets the value of a dropped tag back, once that tag exists again.
func TestLostTagIsRestored(t *testing.T) {
	series := "t_" + strings.Repeat("0a", 16)
	for _, c := range []struct {
		table string
		sent  int64
		want  string
	}{{series, 2, "2"}, {series, 3, "NULL"}, {series[:len(series)-1], 2, "NULL"}} {
		v, _ := leader(t, testConfig(t.TempDir()))
		in := pump(1, 1, 1)
		in.Tables[0].Table = c.table
		writeEach(t, v, createPumps, in, alterPumps(sql.AlterDrop, true, "y"), alterPumps(sql.AlterAdd, true, "y"))
		in.Tables[0].Using.Tags = ints(2, c.sent)
		write(t, v, in)
		table := v.Table(c.table)
		if tags := table.Tags(); tags[0].Int != 1 || valueText(tags[1]) != c.want || c.want == "2" && len(table.Schema().LostTagValues(table)) > 0 {
			t.Errorf("%+v: got the tags %v", c, tags)
		}
	}
}

func TestDisturbances(t *testing.T) {
	setX := func(n int64) op.Op { return op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(n)} }
	for i, c := range []struct {
		op       op.Op
		disturbs bool
	}{
		{pump(1, 1, 1), false},
		{setX(1), false},
		{setX(2), true},
		{alterPumps(sql.AlterAdd, true, "z"), false},
		{alterPumps(sql.AlterDrop, false, "v"), false},
		{alterPumps(sql.AlterDrop, true, "y"), true},
		{op.Trash{Name: "p"}, true},
	} {
		v, _ := leader(t, testConfig(t.TempDir()))
		writeEach(t, v, createPumps, pump())
		position := catalog.ObjectID(v.Applied()+1) << catalog.PositionBits
		if write(t, v, c.op); v.UndisturbedSince(v.Stable("st"), position) == c.disturbs {
			t.Errorf("statement %d: disturbed is not %t", i, c.disturbs)
		}
	}
}
