package op

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// everyOp holds sample statements that create and drop tables and set tags.
var everyOp = []Op{
	CreateStable{Name: "st", Columns: testrows.TableColumns(testrows.AllColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}, IfNotExists: true},
	CreateTable{Name: "t", Columns: testrows.TableColumns(testrows.SensorColumns...)},
	CreateChild{Name: "c", Using: Using{Stable: "st", Tags: []col.Value{{Type: col.TypeInt, Int: -3}}}, IfNotExists: true, StableID: 9},
	SetTags{Table: "c", Names: []string{"x"}, Tags: []col.Value{{Type: col.TypeInt, Int: 1 << 40}}},
	Trash{Name: "t", IfExists: true},
	Trash{Stable: true, Name: "st", Numbered: Numbered{Number: 300, Floor: 299}},
}

// testEntry returns an entry with the statements of everyOp and an insert.
func testEntry() []byte {
	data := AppendEntryHeader(nil, EntryHeader{First: 1 << 60, Origin: 7, DedupFrom: 5, Count: len(everyOp) + 1})
	for i, op := range everyOp {
		data = AppendStatement(data, op.Kind(), StatementID{Boot: uint64(i / 2), Seq: uint64(i)}, Append(nil, op))
	}
	body := []byte{3}
	for _, in := range []InsertTable{
		{ID: 9 << catalog.PositionBits, Blocks: 1},
		{Name: "c", Stable: "st", StableID: 4, Tags: []col.Value{{}, {Type: col.TypeVarchar, Text: "x"}}, Blocks: 1},
		{ID: 8, Foreign: true, Version: block.Version{HLCTime: 1 << 59, Origin: 3}, Blocks: 1},
	} {
		body = unpack.AppendPrefixed(AppendInsertTable(body, &in), new(block.Encoder).Append(nil, testrows.Sensor(1, 1_700_000_000_000, 0), 0, 1, 3, nil))
	}
	return AppendStatement(data, KindInsert, StatementID{}, body)
}

func TestEntryRoundTrip(t *testing.T) {
	d := unpack.Checked(testEntry())
	if h := DecodeEntryHeader(&d); h.First != 1<<60 || h.Origin != 7 || h.DedupFrom != 5 || h.Count != len(everyOp)+1 {
		t.Errorf("got header %+v", h)
	}
	for i, want := range everyOp {
		kind, stmtID, body := DecodeStatement(&d)
		b := unpack.Checked(body)
		if got := Decode(&b, kind); b.End() != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, b.Err(), want)
		}
		if want := (StatementID{uint64(i / 2), uint64(i)}); stmtID != want {
			t.Errorf("got id %v, want %v", stmtID, want)
		}
	}
	golden.CheckFormat(t, "entry.golden", testEntry())
	golden.CheckFormat(t, "setkeep.golden", Append(nil, SetKeep{3650 * 24 * time.Hour, time.Hour, Numbered{7, 5}, hlc.At(time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC))}))
}

// Data in a newer format is reported as fault.ErrNewer, not as fault.ErrCorrupt.
func TestNewerFormatReturnsErrNewer(t *testing.T) {
	entry := testEntry()
	entry[0]++
	d := unpack.Checked(entry)
	DecodeEntryHeader(&d)
	unknown := unpack.Checked(nil)
	Decode(&unknown, 99)
	for what, err := range map[string]error{
		"entry": d.Err(), "statement": unknown.Err(),
	} {
		if !errors.Is(err, fault.ErrNewer) || errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrNewer", what, err)
		}
	}
}

// FuzzEntry checks that the entry decoder never panics, and that an accepted op can be encoded and
// decoded again.
func FuzzEntry(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(testEntry())
	for _, op := range []Op{
		Alter{"st", true, sql.Alteration{Action: sql.AlterRename, Tag: true, Column: col.Column{Name: "x"}, NewName: "z"}, Numbered{3, 2}, false},
		Alter{Name: "t", Alteration: sql.ConvertColumn(sql.TableName{}, "v").Alteration, Convert: true},
		Delete{Table: "st", Stable: true, Range: block.Range{From: -5, To: 9}, Rows: 7, Numbered: Numbered{4, 2}, Filtered: true, TableIDs: []catalog.ObjectID{3, 1 << 30}},
	} {
		f.Add(AppendStatement(AppendEntryHeader(nil, EntryHeader{Count: 1}), op.Kind(), StatementID{}, Append(nil, op)))
	}
	f.Fuzz(func(t *testing.T, src []byte) {
		d := unpack.Checked(src)
		h := DecodeEntryHeader(&d)
		for i := 0; i < h.Count && d.Err() == nil; i++ {
			kind, _, body := DecodeStatement(&d)
			CutSingleBlock(body)
			b := unpack.Checked(body)
			if kind != KindInsert {
				op := Decode(&b, kind)
				if b.End() != nil {
					continue
				}
				again := unpack.Checked(Append(nil, op))
				if got := Decode(&again, kind); again.End() != nil {
					t.Fatalf("%+v was read, %+v is written: %v", op, got, again.Err())
				}
				continue
			}
			for n := b.ListLen(3); n > 0 && b.Err() == nil; n-- {
				for in := DecodeInsertTable(&b); in.Blocks > 0 && b.Err() == nil; in.Blocks-- {
					_, _ = block.ParseHeader(b.Prefixed())
				}
			}
		}
	})
}
