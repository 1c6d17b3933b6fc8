package op

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

var (
	testStep = RollupStep{
		Action: RollupFinish, RollupSource: RollupSource{ID: 300, History: 2, Stable: "st", Interpolates: true},
		Pass: 9, Rest: block.Ranges{{From: -5, To: 9}, {From: 1 << 40, To: 1 << 41}},
	}
	testFence = Fence{Stable: "st", Shard: 3, Shards: 200}
)

func TestRollupFormats(t *testing.T) {
	d := unpack.Checked(golden.CheckFormat(t, "rollup.golden", AppendStatement(nil, KindRollup, StatementID{}, testStep.Append(nil))))
	_, _, body := DecodeStatement(&d)
	d = unpack.Checked(body)
	if got := DecodeRollupStep(&d); d.End() != nil || !reflect.DeepEqual(got, testStep) {
		t.Errorf("got %+v, %v, want %+v", got, d.End(), testStep)
	}

	d = unpack.Checked(golden.CheckFormat(t, "fence.golden", AppendStatement(nil, KindFence, FencedID(7, 5), testFence.Append(nil))))
	_, stmtID, body := DecodeStatement(&d)
	if token, fenced := stmtID.Token(); token != 7 || !fenced {
		t.Errorf("got the token %d, %v, want 7", token, fenced)
	}
	d = unpack.Checked(body)
	if got := DecodeFence(&d); d.End() != nil || got != testFence {
		t.Errorf("got %+v, %v, want %+v", got, d.End(), testFence)
	}
}

// FuzzRollup checks that an accepted body is within the limits on which Apply relies, and survives encoding.
func FuzzRollup(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(testStep.Append(nil))
	f.Add(testFence.Append(nil))
	f.Fuzz(func(t *testing.T, body []byte) {
		d := unpack.Checked(body)
		if step := DecodeRollupStep(&d); d.End() == nil {
			again := unpack.Checked(step.Append(nil))
			if got := DecodeRollupStep(&again); !reflect.DeepEqual(got, step) || len(step.Rest) > MaxRollupRanges {
				t.Errorf("%+v was read, %+v is written", step, got)
			}
		}
		d = unpack.Checked(body)
		if fence := DecodeFence(&d); d.End() == nil {
			again := unpack.Checked(fence.Append(nil))
			inRange := 0 <= fence.Shard && fence.Shard < fence.Shards && fence.Shards <= MaxFenceShards
			if got := DecodeFence(&again); got != fence || !inRange {
				t.Errorf("%+v was read, %+v is written", fence, got)
			}
		}
	})
}
