package apply

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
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

// FuzzRecords checks that the decoders of this package's records never panic.
func FuzzRecords(f *testing.F) {
	f.Add([]byte{1})
	f.Fuzz(func(_ *testing.T, value []byte) {
		_, _, _ = parseSuperTableRecord(value)
		_, _ = PlanAlignment([][][]byte{{value}, nil}, catalog.Grace{Dropped: 1, Until: 2})
		_, _ = parseExecuted(1, value)
		_ = loadOutcomes(newDedupWindow(), 1, value)
		_, _ = parsePipeState(value)
		new(singleRows).decode(value, 2)
	})
}
