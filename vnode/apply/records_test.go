package apply

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// TestRecordsGolden pins the formats of the records that detect duplicate statements.
func TestRecordsGolden(t *testing.T) {
	golden.CheckFormat(t, "executed.golden", (&executed{op.Numbered{Number: 7, Floor: 5}, 9 << catalog.PositionBits, Outcome{Fault: fault.TableExists}}).append(nil))
	var ids []byte
	ids = appendFirstOutcome(ids, op.StatementID{}, op.StatementID{Boot: 5, Seq: 100}, firstOutcome{pos: 7 << catalog.PositionBits, rows: 1})
	ids = appendFirstOutcome(ids, op.StatementID{Boot: 5, Seq: 100}, op.StatementID{Boot: 5, Seq: 99}, firstOutcome{pos: 7<<catalog.PositionBits | 2, fault: fault.NoTable, existed: true})
	golden.CheckFormat(t, "ids.golden", ids)
}

var (
	testRollup = &RollupState{
		RollupSource: op.RollupSource{ID: 300, History: 2, Stable: "st", Interpolates: true},
		Marked:       Changed{Rows: block.Ranges{{From: -5, To: 9}, {From: 20, To: 1 << 40}}, Tags: true},
		Taken:        Changed{Rows: block.Ranges{allTime}},
		Pass:         9,
	}
	testTokens = []id.Index{1 << 33, 0, 7}
)

func TestRollupRecordsGolden(t *testing.T) {
	state, err := parseRollupState(golden.CheckFormat(t, "rollup.golden", testRollup.append(nil)))
	if err != nil || !reflect.DeepEqual(state, testRollup) {
		t.Errorf("got %+v, %v, want %+v", state, err, testRollup)
	}
	tokens, err := parseTokens(golden.CheckFormat(t, "fence.golden", appendTokens(nil, testTokens)))
	if err != nil || !reflect.DeepEqual(tokens, testTokens) {
		t.Errorf("got %v, %v, want %v", tokens, err, testTokens)
	}
}

func TestLevel3RecordsGolden(t *testing.T) {
	wildcard := *testRollup
	wildcard.Wildcard, wildcard.TargetSerial = true, 77
	state, err := parseRollupState(golden.CheckFormat(t, "rollup_wildcard.golden", wildcard.append(nil)))
	if err != nil || !reflect.DeepEqual(*state, wildcard) {
		t.Errorf("got %+v, %v, want %+v", state, err, wildcard)
	}
	want := catalog.RangeTombstones{{Range: block.Range{From: 1, To: 5}, NoStart: true}, {Range: block.Range{From: 5, To: 9}, Index: 3}}
	got, err := catalog.ParseRangeTombstones(golden.CheckFormat(t, "no_start.golden", want.Append(nil)))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

// FuzzRecords checks that the decoders of this package's records never panic.
func FuzzRecords(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{1})
	f.Add(testRollup.append(nil))
	f.Add(appendTokens(nil, testTokens))
	f.Fuzz(func(_ *testing.T, value []byte) {
		_, _, _ = parseSuperTableRecord(value)
		_, _ = PlanAlignment([][][]byte{{value}, nil}, catalog.Grace{Dropped: 1, Until: 2})
		_, _ = parseExecuted(1, value)
		_ = loadOutcomes(newDedupWindow(), 1, value)
		_, _ = parsePipeState(value)
		_, _ = parseRollupState(value)
		_, _ = parseTokens(value)
		new(insertParts).decode(new(unpack.Checked(value)))
	})
}
