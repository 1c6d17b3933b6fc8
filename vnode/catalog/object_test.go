package catalog

import (
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// TestStoreGolden pins the formats of the store's records.
func TestStoreGolden(t *testing.T) {
	schema := NewSchema(testrows.TableColumns(testrows.AllColumns...), []col.Column{{Name: "x", Type: col.TypeInt}}, 2<<PositionBits, 1<<60)
	schema.drop("b", false)
	schema.complete()
	o := Object{Created: 1 << 60, Name: "st", Schema: schema}
	s := NewStable(1<<PositionBits, &o)
	golden.CheckFormat(t, "stable.golden", AppendStable(nil, s))
	o = Object{Created: 1 << 60, Name: "c", Values: TagValues{Values: []col.Value{{Type: col.TypeInt, Int: 5}}, Set: 3 << PositionBits}}
	golden.CheckFormat(t, "child.golden", AppendTable(nil, NewTable(3<<PositionBits, &o, s)))
	o = Object{Created: 1 << 60, Name: "t", Schema: schema}
	golden.CheckFormat(t, "table.golden", AppendTable(nil, NewTable(4<<PositionBits, &o, nil)))
	golden.CheckFormat(t, "position.golden", Applied{Index: 7, HLCTime: 1 << 60, DedupFrom: 3, RetentionTime: 1 << 59, Expiry: Expiry{}}.Append(nil))
	expired := RangeTombstones{{block.Range{From: -99, To: -7}, block.Version{HLCTime: 1 << 58, Origin: 2}, 5, false}}
	golden.CheckFormat(t, "horizon.golden", Applied{Index: 7, HLCTime: 1 << 60, DedupFrom: 3, RetentionTime: 1 << 59, Expiry: Expiry{time.Hour, 3650 * 24 * time.Hour, 1 << 60, 9, -5, true, -7, expired}}.Append(nil))
}

// FuzzStore checks that the decoders of the store's records never panic.
func FuzzStore(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{1})
	f.Fuzz(func(_ *testing.T, value []byte) {
		_, _ = ParseRangeTombstones(value)
		_, _ = ParseObject(value)
		_ = ParseRetired(string(value))
		_, _ = parseApplied(value)
	})
}

func TestNewerObjectReturnsErrNewer(t *testing.T) {
	if _, err := ParseObject([]byte{trashedVersion + 1, ObjectPlain}); !errors.Is(err, fault.ErrNewer) || errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}
