package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Of a definition and its cancellation, the first to reach the vgroup decides the outcome of both.
func TestCancelRacesWithItsDefinition(t *testing.T) {
	parsed, _ := sql.Parse("CREATE STABLE s (ts TIMESTAMP, v INT) TAGS (k INT)")
	for _, cancelFirst := range []bool{false, true} {
		v := replica.Open(t, 2).Vnode
		for _, cancel := range []bool{cancelFirst, !cancelFirst} {
			change, _ := opForDefinition(plan.DefinitionRequest{Number: 1, Floor: 1, Cancel: cancel}, parsed)
			_, err := v.Write(t.Context(), op.Statement{Op: op.Date{HLCTime: 1}.Wrap(change)})
			refused, absent := err != nil, v.Stable("s") == nil
			if refused != cancelFirst || absent != cancelFirst {
				t.Errorf("cancelled first %t: got %v, and the table is absent: %t", cancelFirst, err, absent)
			}
		}
	}
}
