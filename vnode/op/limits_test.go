package op

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// decodeError returns the error of a decoder that must read all of src.
func decodeError[T any](src []byte, decode func(*unpack.Reader) T) error {
	d := unpack.Checked(src)
	decode(&d)
	return d.End()
}

// Each pair has a value at a limit and one beyond it.
func TestDecoderLimits(t *testing.T) {
	statement := func(cmd Op) error {
		return decodeError(Append(nil, cmd), func(d *unpack.Reader) Op { return Decode(d, cmd.Kind()) })
	}
	header := func(first hlc.Timestamp, count int) error {
		d := unpack.Checked(append(AppendEntryHeader(nil, EntryHeader{First: first, Count: count}), make([]byte, 2*count)...))
		DecodeEntryHeader(&d)
		return d.Err()
	}
	deletion := func(textBytes int) error {
		return statement(Delete{Table: "t", Grace: deleteGrace, Text: strings.Repeat("x", textBytes)})
	}
	fence := func(shard, shards int) error { return decodeError(Fence{"st", shard, shards}.Append(nil), DecodeFence) }
	step := func(a RollupAction) error { return decodeError(RollupStep{Action: a}.Append(nil), DecodeRollupStep) }
	clusters := func(n int) error { return decodeError(appendClusters(nil, make([]id.Cluster, n)), decodeClusters) }
	extend := func(tables ...Extension) error { return statement(ExtendStables{Tables: tables}) }
	columns, tags := testrows.TableColumns(testrows.SensorColumns[0]), testrows.SensorColumns[1:]
	add := sql.Alteration{Action: sql.AlterAdd, Column: tags[0]}
	for name, pair := range map[string][2]error{
		"no statements":    {header(0, 1), header(0, 0)},
		"many statements":  {header(0, MaxEntryStatements), header(0, MaxEntryStatements+1)},
		"HLC timestamp":    {header(math.MaxUint64-MaxEntryStatements, 1), header(math.MaxUint64-MaxEntryStatements+1, 1)},
		"decoded size":     {CheckDecoded(MaxDecodedBytes), CheckDecoded(MaxDecodedBytes + 1)},
		"no columns":       {statement(CreateTable{Name: "t", Columns: columns}), statement(CreateTable{Name: "t"})},
		"no timestamp":     {nil, statement(CreateTable{Name: "t", Columns: tags})},
		"KEEP":             {statement(SetKeep{Keep: 1}), statement(SetKeep{})},
		"grace of KEEP":    {nil, statement(SetKeep{Keep: 1, Grace: -1})},
		"TTL":              {statement(SetTTL{"t", sql.MaxTTLDays}), statement(SetTTL{"t", sql.MaxTTLDays + 1})},
		"text of a DELETE": {deletion(catalog.MaxDeletionTextBytes), deletion(catalog.MaxDeletionTextBytes + 1)},
		"tags and names":   {nil, statement(SetTags{Table: "t", Names: []string{"x"}})},
		"conversion":       {statement(Alter{Name: "t", Alteration: add}), statement(Alter{Name: "t", Alteration: add, Convert: true})},
		"dated statement":  {statement(Dated{Op: Undrop{Name: "t"}}), statement(Dated{Op: Purge{Name: "t"}})},
		"order of names":   {extend(Extension{Name: "a"}, Extension{Name: "b"}), extend(Extension{Name: "a"}, Extension{Name: "a"})},
		"new super table":  {extend(Extension{"a", true, columns, tags}), extend(Extension{"a", true, columns, nil})},
		"shard":            {fence(1, 2), fence(2, 2)},
		"shards":           {fence(0, MaxFenceShards), fence(0, MaxFenceShards+1)},
		"first action":     {step(RollupRegister), step(RollupRegister - 1)},
		"last action":      {step(RollupFinish), step(RollupFinish + 1)},
		"clusters":         {clusters(catalog.MaxClusters), clusters(catalog.MaxClusters + 1)},
	} {
		if pair[0] != nil || pair[1] == nil {
			t.Errorf("%s: got %v at the limit and %v beyond it", name, pair[0], pair[1])
		}
	}
}

func TestFlagsAndOptionalFieldsRoundTrip(t *testing.T) {
	for _, want := range []Op{
		Delete{Table: "t", More: true},
		Delete{Table: "t", NoStart: true},
		SetTTL{Table: "t"},
		CreateTable{Name: "t", Columns: testrows.TableColumns(), IfNotExists: true, TTLDays: 3},
		Dated{Date{HLCTime: 7, Piped: true}, AlignStable{State: []byte{1}}},
		Dated{Date{HLCTime: 7}, Alter{Name: "t", Alteration: sql.ConvertColumn(sql.TableName{}, "v").Alteration, Convert: true}},
	} {
		d := unpack.Checked(Append(nil, want))
		if got := Decode(&d, want.Kind()); d.End() != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, d.End(), want)
		}
	}
	for _, want := range []RollupSource{{Wildcard: true}, {TargetSerial: 3}} {
		if got := DecodeRollupSource(new(unpack.Checked(want.Append(nil)))); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// Replicas of all releases must agree on these sets, because Apply stops at a statement that violates them.
func TestClassesOfKinds(t *testing.T) {
	var barriers, datable []Kind
	for k := range Kind(hasID) {
		if IsBarrier(AppendStatement(nil, k, StatementID{Boot: 1}, nil)) {
			barriers = append(barriers, k)
		}
		if k.datable() {
			datable = append(datable, k)
		}
	}
	if want := []Kind{11, 12, 13, 14, 15, 27, 29, 30, 31, 34, 36, 37, 47, 49, 60, 61}; !slices.Equal(barriers, want) || IsBarrier(nil) {
		t.Errorf("got the barriers %v, want %v", barriers, want)
	}
	if want := []Kind{2, 11, 12, 17, 28, 35, 37}; !slices.Equal(datable, want) {
		t.Errorf("got the datable kinds %v, want %v", datable, want)
	}
}

func TestCutSingleBlock(t *testing.T) {
	encode := func(table InsertTable) []byte { return unpack.AppendPrefixed(AppendInsertTable(nil, &table), "row") }
	src := encode(InsertTable{ID: 300, Blocks: 1})
	if table, encoded, rest := CutSingleBlock(src); table != 300 || string(encoded) != "row" || len(rest) > 0 {
		t.Errorf("got table %d with %q, followed by %q", table, encoded, rest)
	}
	others := [][]byte{encode(InsertTable{ID: 1, Blocks: 2}), encode(InsertTable{ID: 1, Blocks: 1, Foreign: true}), {refID, 1, 1, 0}}
	for end := range src {
		others = append(others, src[:end])
	}
	for _, other := range others {
		if _, encoded, _ := CutSingleBlock(other); encoded != nil {
			t.Errorf("%x: got the block %q", other, encoded)
		}
	}
}

func TestFencingTokenOrder(t *testing.T) {
	ascending := []FencingToken{{Round: 3, Term: 1, Sequence: 1}, {Round: 2, Term: 1, Sequence: 2}, {Round: 1, Term: 2, Sequence: 1}}
	for i, a := range ascending {
		for j, b := range ascending {
			if a.Before(b) != (i < j) {
				t.Errorf("%v is before %v: %t", a, b, a.Before(b))
			}
		}
	}
}
