package vnode

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/golden"
)

func alterPumps(action sql.AlterAction, tag bool, name string) Alter {
	return Alter{Name: "st", Stable: true, Alteration: sql.Alteration{Action: action, Tag: tag, Column: intColumn(name)}}
}

// An insert is encoded before several ALTERs and applied after them.
func TestInsertAcrossAlters(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, createPumps)
	schemaHash := v.Stable("st").Schema().Hash()
	body, err := v.prepare(pump(1, 2, 3))
	writeEach(t, v, alterPumps(sql.AlterDrop, true, "x"), alterPumps(sql.AlterAdd, true, "x"),
		alterPumps(sql.AlterDrop, false, "v"), alterPumps(sql.AlterAdd, false, "v"))
	if _, late := v.Propose(t.Context(), opInsert, body); err != nil || late != nil {
		t.Fatal(err, late)
	}
	wantLines(t, scanText(t, v, ScanRequest{Table: "p"}), "p 1 3 "+valueText(sql.Value{}))
	if got := v.Table("p").Tags(); !slices.Equal(got, append(ints(2), sql.Value{})) {
		t.Errorf("got tags %v, want 2 and NULL", got)
	}
	if _, err := v.Aggregate(t.Context(), AggregateRequest{Table: "st", SchemaHash: schemaHash, Columns: []string{"v"}}); !errors.Is(err, ErrSchemaChanged) {
		t.Errorf("query planned with the old schema: got %v, want %v", err, ErrSchemaChanged)
	}
}

func TestReaderKeepsItsTags(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createPumps, pump(1, 2, 3))
	p, schema := v.Table("p"), v.Table("p").Schema()
	writeEach(t, v, SetTags{"p", []string{"y"}, ints(7)}, alterPumps(sql.AlterDrop, true, "x"))
	if x, y := schema.Tag(p, 0), schema.Tag(p, 1); x.Int != 1 || y.Int != 2 {
		t.Errorf("got %v and %v, want 1 and 2", x, y)
	}
}

// A new leader of the mnode may send the same numbered statements again.
func TestNumberedChangesRunOnce(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	remove, drop := Delete{Table: "st", Stable: true, Range: Range{}.whole(), Numbered: Numbered{1, 1}}, alterPumps(sql.AlterDrop, false, "v")
	drop.Numbered = Numbered{2, 1}
	writeEach(t, v, createPumps, pump(1, 1, 1), remove, pump(2, 2, 2), remove, drop, drop)
	wantLines(t, scanText(t, v, ScanRequest{Table: "p"}), "p 2 2")
}

// alterAndDeleteOps holds one Alter and one Delete.
var alterAndDeleteOps = []Op{
	Alter{"st", true, sql.Alteration{Action: sql.AlterRename, Tag: true, Column: sql.Column{Name: "x"}, NewName: "z"}, Numbered{3, 2}},
	Delete{Table: "st", Stable: true, Range: Range{-5, 9}, Rows: 7, Numbered: Numbered{4, 2}, filtered: true, tableIDs: []objectID{3, 1 << 30}},
}

func TestChangesGolden(t *testing.T) {
	var list []byte
	for _, op := range alterAndDeleteOps {
		d := unpack.Checked(appendOp(nil, op))
		list = fmt.Appendf(list, "kind %d: %x\n", op.kind(), d.Rest())
		if got := decodeOp(&d, op.kind()); d.End() != nil || !reflect.DeepEqual(got, op) {
			t.Errorf("got %+v, %v, want %+v", got, d.Err(), op)
		}
	}
	v, _ := leader(t, testConfig(t.TempDir()))
	for i, op := range []Op{createPumps, pump(), alterPumps(sql.AlterDrop, true, "x"), SetTags{"p", []string{"y"}, ints(7)}} {
		body, err := v.prepare(op)
		head := appendEntryHeader(nil, entryHeader{first: hlc.At(testNow.Add(time.Duration(i+1) * time.Second)), origin: 9, count: 1})
		if _, failed := v.rep.Propose(t.Context(), testGroup, appendStatement(head, op.kind(), StatementID{}, body)); err != nil || failed != nil {
			t.Fatal(err, failed)
		}
	}
	golden.CheckFormat(t, "changes.golden", fmt.Appendf(list, "super table: %x\nchild: %x\nshipment: %x\n",
		appendStable(nil, v.Stable("st")), appendTable(nil, v.Table("p")), sampleTombstoneBatch.append(nil)))
}

var sampleTombstoneBatch = tombstoneBatch{fencingToken{1, 2, 3}, []shippedTombstone{{6, Range{-7, 8}, version{9, 10}, true}}}

func addColumn(table string, stable bool, c sql.Column) Alter {
	return Alter{Name: table, Stable: stable, Alteration: sql.Alteration{Action: sql.AlterAdd, Column: c}}
}

// BenchmarkManyChildren measures how long a statement about 100,000 children blocks their vgroup.
func BenchmarkManyChildren(b *testing.B) {
	v, _ := leader(b, testConfig(b.TempDir()))
	write(b, v, createPumps)
	for n := range 100 {
		in := Insert{Tables: slices.Repeat(pump(1, 1, 1).Tables, 1000)}
		for i := range in.Tables {
			in.Tables[i].Table = fmt.Sprint("p", n*1000+i)
		}
		write(b, v, in)
	}
	for name, op := range map[string]Op{
		"alter":  alterPumps(sql.AlterModify, true, "x"),
		"delete": Delete{Table: "st", Stable: true, Range: Range{}.whole(), Tables: func(*Table) bool { return true }},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				write(b, v, op)
			}
		})
	}
	b.Run("drop and undrop", func(b *testing.B) {
		for b.Loop() {
			writeEach(b, v, Trash{Name: "st", Stable: true, Grace: Grace{1, 2}}, Undrop{Name: "st", Dropped: 1})
		}
	})
	start := time.Now()
	write(b, v, Trash{Name: "st", Stable: true})
	b.Logf("purge: %v", time.Since(start))
}

// A DELETE of many tables takes several log entries. A late repetition of any of them has no effect.
func TestDeleteOfManyTables(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	in := Insert{Tables: slices.Repeat(pump(1, 1, 1).Tables, 2*deleteTablesPerEntry+1)}
	for i := range in.Tables {
		in.Tables[i].Table = fmt.Sprint("p", i)
	}
	writeEach(t, v, createPumps, in)
	op, before := Delete{Table: "st", Stable: true, Range: Range{}.whole(), Numbered: Numbered{Number: 7}}, len(l.entries)
	write(t, v, op)
	if rows, entries := mustDigest(t, v).Rows, len(l.entries)-before; rows != 0 || entries != 3 {
		t.Errorf("got %d rows after %d entries, want 0 after 3", rows, entries)
	}
	writeEach(t, v, in, op)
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
		writeEach(b, v, in, Trash{Name: in.Tables[0].Table, Grace: Grace{1, 2}})
	}
	for b.Loop() {
		writeEach(b, v, Trash{Name: "st", Stable: true, Grace: Grace{1, 2}}, Undrop{Name: "st", Dropped: 1})
	}
}
