package vnode

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// An insert is encoded before several ALTERs and applied after them.
func TestInsertAcrossAlters(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, createPumps)
	schemaHash := v.Stable("st").Schema().Hash()
	w, err := v.prepare(t.Context(), op.Statement{Op: pump(1, 2, 3)})
	writeEach(t, v, alterPumps(sql.AlterDrop, true, "x"), alterPumps(sql.AlterAdd, true, "x"),
		alterPumps(sql.AlterDrop, false, "v"), alterPumps(sql.AlterAdd, false, "v"))
	if _, late := v.submit(t.Context(), w); err != nil || late != nil {
		t.Fatal(err, late)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "p"}), "p 1 3 "+valueText(col.Value{}))
	if got := v.Table("p").Tags(); !slices.Equal(got, append(ints(2), col.Value{})) {
		t.Errorf("got tags %v, want 2 and NULL", got)
	}
	if err := v.Visit(t.Context(), scan.Query{Name: "st", SchemaHash: schemaHash, Columns: []string{"v"}}, scan.Visitor{}); !errors.Is(err, fault.ErrSchemaChanged) {
		t.Errorf("query planned with the old schema: got %v, want %v", err, fault.ErrSchemaChanged)
	}
}

func TestReaderKeepsItsTags(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createPumps, pump(1, 2, 3))
	p, schema := v.Table("p"), v.Table("p").Schema()
	writeEach(t, v, op.SetTags{Table: "p", Names: []string{"y"}, Tags: ints(7)}, alterPumps(sql.AlterDrop, true, "x"))
	if x, y := schema.Tag(p, 0), schema.Tag(p, 1); x.Int != 1 || y.Int != 2 {
		t.Errorf("got %v and %v, want 1 and 2", x, y)
	}
}

// A new leader of the mnode may send the same numbered statements again.
func TestNumberedChangesRunOnce(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	remove, drop := op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime(), Numbered: op.Numbered{Number: 1, Floor: 1}}, alterPumps(sql.AlterDrop, false, "v")
	drop.Numbered = op.Numbered{Number: 2, Floor: 1}
	writeEach(t, v, createPumps, pump(1, 1, 1), remove, pump(2, 2, 2), remove, drop, drop)
	wantLines(t, scanText(t, v, scanRequest{Table: "p"}), "p 2 2")
}

// alterAndDeleteOps holds one Alter and one Delete.
var alterAndDeleteOps = []op.Op{
	op.Alter{Name: "st", Stable: true, Alteration: sql.Alteration{Action: sql.AlterRename, Tag: true, Column: col.Column{Name: "x"}, NewName: "z"}, Numbered: op.Numbered{Number: 3, Floor: 2}},
	op.Delete{Table: "st", Stable: true, Range: block.Range{From: -5, To: 9}, Rows: 7, Numbered: op.Numbered{Number: 4, Floor: 2}, Filtered: true, TableIDs: []catalog.ObjectID{3, 1 << 30}},
}

func TestChangesGolden(t *testing.T) {
	var list []byte
	for _, cmd := range alterAndDeleteOps {
		d := unpack.Checked(op.Append(nil, cmd))
		list = fmt.Appendf(list, "kind %d: %x\n", cmd.Kind(), d.Rest())
		if got := op.Decode(&d, cmd.Kind()); d.End() != nil || !reflect.DeepEqual(got, cmd) {
			t.Errorf("got %+v, %v, want %+v", got, d.Err(), cmd)
		}
	}
	v, _ := leader(t, testConfig(t.TempDir()))
	for i, cmd := range []op.Op{createPumps, pump(), alterPumps(sql.AlterDrop, true, "x"), op.SetTags{Table: "p", Names: []string{"y"}, Tags: ints(7)}} {
		w, err := v.prepare(t.Context(), op.Statement{Op: cmd})
		head := op.AppendEntryHeader(nil, op.EntryHeader{First: hlc.At(testNow.Add(time.Duration(i+1) * time.Second)), Origin: 9, Count: 1})
		if _, failed := v.rep.Propose(t.Context(), testGroup, append(head, w.statement...)); err != nil || failed != nil {
			t.Fatal(err, failed)
		}
	}
	golden.CheckFormat(t, "changes.golden", fmt.Appendf(list, "super table: %x\nchild: %x\nshipment: %x\n",
		catalog.AppendStable(nil, v.Stable("st")), catalog.AppendTable(nil, v.Table("p")), sampleTombstoneBatch.Append(nil)))
}

var sampleTombstoneBatch = op.TombstoneBatch{FencingToken: op.FencingToken{Round: 1, Term: 2, Sequence: 3}, Tombstones: []op.ShippedTombstone{{Table: 6, Range: block.Range{From: -7, To: 8}, UpTo: block.Version{HLCTime: 9, Origin: 10}, Shared: true}}}

// BenchmarkManyChildren measures how long a statement about 100,000 children blocks their vgroup.
func BenchmarkManyChildren(b *testing.B) {
	v, _ := leader(b, testConfig(b.TempDir()))
	write(b, v, createPumps)
	for n := range 100 {
		in := op.Insert{Tables: slices.Repeat(pump(1, 1, 1).Tables, 1000)}
		for i := range in.Tables {
			in.Tables[i].Table = fmt.Sprint("p", n*1000+i)
		}
		write(b, v, in)
	}
	for name, cmd := range map[string]op.Op{
		"alter":  alterPumps(sql.AlterModify, true, "x"),
		"delete": op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime(), Tables: func(*catalog.Table) bool { return true }},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				write(b, v, cmd)
			}
		})
	}
	b.Run("drop and undrop", func(b *testing.B) {
		for b.Loop() {
			writeEach(b, v, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Undrop{Name: "st", Dropped: 1})
		}
	})
	start := time.Now()
	write(b, v, op.Trash{Name: "st", Stable: true})
	b.Logf("purge: %v", time.Since(start))
}

// A DELETE of many tables takes several log entries. A late repetition of any of them has no effect.
func TestDeleteOfManyTables(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	in := op.Insert{Tables: slices.Repeat(pump(1, 1, 1).Tables, 2*deleteTablesPerEntry+1)}
	for i := range in.Tables {
		in.Tables[i].Table = fmt.Sprint("p", i)
	}
	writeEach(t, v, createPumps, in)
	cmd, before := op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime(), Numbered: op.Numbered{Number: 7}}, len(l.Entries)
	write(t, v, cmd)
	if rows, entries := mustDigest(t, v).Rows, len(l.Entries)-before; rows != 0 || entries != 3 {
		t.Errorf("got %d rows after %d entries, want 0 after 3", rows, entries)
	}
	writeEach(t, v, in, cmd)
	if rows := mustDigest(t, v).Rows; rows != int64(len(in.Tables)) {
		t.Errorf("got %d rows after a repetition, want %d", rows, len(in.Tables))
	}
}

// BenchmarkManyDrops measures DROP and UNDROP of a super table after 100,000 of its children were
// dropped one by one.
func BenchmarkManyDrops(b *testing.B) {
	v, _ := leader(b, testConfig(b.TempDir()))
	write(b, v, createPumps)
	must(b, v.SetPipes(b.Context(), []uint64{1}))
	for n := range 100_000 {
		in := pump(1, 1, 1)
		in.Tables[0].Table = fmt.Sprint("p", n)
		writeEach(b, v, in, op.Trash{Name: in.Tables[0].Table, Grace: catalog.Grace{Dropped: 1, Until: 2}})
	}
	for b.Loop() {
		writeEach(b, v, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Undrop{Name: "st", Dropped: 1})
	}
}
