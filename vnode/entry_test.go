package vnode

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/golden"
)

// everyOp holds sample statements that create and drop tables and set tags.
var everyOp = []Op{
	CreateStable{Name: "st", Columns: tableColumns(allColumns...), Tags: []sql.Column{{Name: "x", Type: sql.TypeInt}}, IfNotExists: true},
	CreateTable{Name: "t", Columns: tableColumns(sensorColumns...)},
	CreateChild{Name: "c", Using: Using{Stable: "st", Tags: []sql.Value{{Type: sql.TypeInt, Int: -3}}}, IfNotExists: true, under: 9},
	SetTags{Table: "c", Names: []string{"x"}, Tags: []sql.Value{{Type: sql.TypeInt, Int: 1 << 40}}},
	Trash{Name: "t", IfExists: true},
	Trash{Stable: true, Name: "st", Numbered: Numbered{Number: 300, Floor: 299}},
}

// testEntry returns an entry with the statements of everyOp and an insert.
func testEntry() []byte {
	data := appendEntryHeader(nil, entryHeader{first: 1 << 60, origin: testCluster, dedupFrom: 5, count: len(everyOp) + 1})
	for i, op := range everyOp {
		data = appendStatement(data, op.kind(), StatementID{Boot: uint64(i / 2), Seq: uint64(i)}, appendOp(nil, op))
	}
	body := []byte{3}
	for _, in := range []insertTable{
		{id: 9 << positionBits, blocks: 1},
		{name: "c", stable: "st", under: 4, tags: []sql.Value{{}, {Type: sql.TypeVarchar, Text: "x"}}, blocks: 1},
		{id: 8, foreign: true, own: version{1 << 59, 3}, blocks: 1},
	} {
		body = unpack.AppendPrefixed(appendInsertTable(body, &in), encode(sensorRows(1, 1_700_000_000_000, 0), nil))
	}
	return appendStatement(data, opInsert, StatementID{}, body)
}

func TestEntryRoundTrip(t *testing.T) {
	d := unpack.Checked(testEntry())
	if h := decodeEntryHeader(&d); h.first != 1<<60 || h.origin != testCluster || h.dedupFrom != 5 || h.count != len(everyOp)+1 {
		t.Errorf("got header %+v", h)
	}
	for i, want := range everyOp {
		kind, stmtID, body := decodeStatement(&d)
		b := unpack.Checked(body)
		if got := decodeOp(&b, kind); b.End() != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, b.Err(), want)
		}
		if want := (StatementID{uint64(i / 2), uint64(i)}); stmtID != want {
			t.Errorf("got id %v, want %v", stmtID, want)
		}
	}
	golden.CheckFormat(t, "entry.golden", testEntry())
}

// TestStoreGolden pins the formats of the store's records.
func TestStoreGolden(t *testing.T) {
	schema := newSchema(tableColumns(allColumns...), []sql.Column{{Name: "x", Type: sql.TypeInt}}, 2<<positionBits, 1<<60)
	schema.drop("b", false)
	schema.complete()
	o := object{created: 1 << 60, name: "st", schema: schema}
	s := newStable(1<<positionBits, &o)
	golden.CheckFormat(t, "stable.golden", appendStable(nil, s))
	o = object{created: 1 << 60, name: "c", values: tagValues{values: []sql.Value{{Type: sql.TypeInt, Int: 5}}, set: 3 << positionBits}}
	golden.CheckFormat(t, "child.golden", appendTable(nil, newTable(3<<positionBits, &o, s)))
	o = object{created: 1 << 60, name: "t", schema: schema}
	golden.CheckFormat(t, "table.golden", appendTable(nil, newTable(4<<positionBits, &o, nil)))
	golden.CheckFormat(t, "executed.golden", (&executed{Numbered{7, 5}, 9 << positionBits, outcome{fault: faultTableExists}}).append(nil))
	golden.CheckFormat(t, "position.golden", position{index: 7, hlcTime: 1 << 60, dedupFrom: 3, retentionTime: 1 << 59, horizon: horizon{}}.append(nil))
	expired := rangeTombstones{{Range{-99, -7}, version{1 << 58, 2}, 5}}
	golden.CheckFormat(t, "horizon.golden", position{index: 7, hlcTime: 1 << 60, dedupFrom: 3, retentionTime: 1 << 59, horizon: horizon{time.Hour, DefaultKeep, 1 << 60, 9, -5, true, -7, expired}}.append(nil))
	golden.CheckFormat(t, "setkeep.golden", appendOp(nil, SetKeep{DefaultKeep, time.Hour, Numbered{7, 5}, hlc.At(testNow)}))
	var ids []byte
	ids = appendFirstOutcome(ids, StatementID{}, StatementID{5, 100}, firstOutcome{pos: 7 << positionBits, rows: 1})
	ids = appendFirstOutcome(ids, StatementID{5, 100}, StatementID{5, 99}, firstOutcome{pos: 7<<positionBits | 2, fault: faultNoTable, existed: true})
	golden.CheckFormat(t, "ids.golden", ids)
}

// Apply fails on a truncated entry and leaves the store unchanged.
func TestRejectedEntry(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	before := mustDigest(t, v)
	for _, cut := range []int{0, 1, 17, 40, 200, len(testEntry()) - 1} {
		if _, err := v.Apply([]consensus.Entry{{Index: 1, Term: 1, Data: testEntry()[:cut]}}); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%d bytes: got %v, want %v", cut, err, ErrCorrupt)
		}
	}
	withCrashCopy(t, v, 0, func(recovered *Vnode) {
		if got := mustDigest(t, recovered); got != before || len(recovered.Stables()) > 0 {
			t.Errorf("got %+v and %d super tables, want %+v and none", got, len(recovered.Stables()), before)
		}
	})
}

// Data in a newer format is reported as ErrNewer, not as ErrCorrupt.
func TestNewerFormatReturnsErrNewer(t *testing.T) {
	entry := testEntry()
	entry[0]++
	d := unpack.Checked(entry)
	decodeEntryHeader(&d)
	unknown := unpack.Checked(nil)
	decodeOp(&unknown, 99)
	_, block := parseBlockHeader([]byte{partialVersion + 1, 1})
	_, table := parseObject([]byte{trashedVersion + 1, objectPlain})
	for what, err := range map[string]error{
		"entry": d.Err(), "statement": unknown.Err(), "block": block, "table": table,
	} {
		if !errors.Is(err, ErrNewer) || errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrNewer", what, err)
		}
	}
}

// FuzzEntry checks that the entry decoder never panics, and that an accepted op can be encoded and
// decoded again.
func FuzzEntry(f *testing.F) {
	f.Add(testEntry())
	for _, op := range alterAndDeleteOps {
		f.Add(appendStatement(appendEntryHeader(nil, entryHeader{count: 1}), op.kind(), StatementID{}, appendOp(nil, op)))
	}
	f.Fuzz(func(t *testing.T, src []byte) {
		d := unpack.Checked(src)
		h := decodeEntryHeader(&d)
		for i := 0; i < h.count && d.Err() == nil; i++ {
			kind, _, body := decodeStatement(&d)
			b := unpack.Checked(body)
			if kind != opInsert {
				op := decodeOp(&b, kind)
				if b.End() != nil {
					continue
				}
				again := unpack.Checked(appendOp(nil, op))
				if got := decodeOp(&again, kind); again.End() != nil {
					t.Fatalf("%+v was read, %+v is written: %v", op, got, again.Err())
				}
				continue
			}
			for n := b.ListLen(3); n > 0 && b.Err() == nil; n-- {
				for in := decodeInsertTable(&b); in.blocks > 0 && b.Err() == nil; in.blocks-- {
					_, _ = parseBlockHeader(b.Prefixed())
				}
			}
		}
	})
}

// FuzzStore checks that the decoders of the store's records never panic.
func FuzzStore(f *testing.F) {
	f.Add([]byte{1})
	f.Fuzz(func(_ *testing.T, value []byte) {
		_, _ = parseRangeTombstones(value)
		_, _ = parseObject(value)
		_, _, _ = parseStableState(value)
		_, _ = PlanAlignment([][][]byte{{value}, nil}, Grace{1, 2})
		_, _ = parsePosition(value)
		_, _ = parseExecuted(1, value)
		_ = loadOutcomes(newDedupWindow(), 1, value)
	})
}
