package e2e

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestSurvivorIsBehind loses the disk of the only host with the newest row. Only tnode recover ends
// that outage, so an alarm must name it.
func TestSurvivorIsBehind(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, _ := testhost.PairWithTable(t)
		a.Stop()
		insertRows(t, dial(t, b), 0, 1)
		b.Stop()
		wipe(t, b)
		a.Start()
		b.Start()
		c := dial(t, a)
		await(t, "an alarm names tnode recover", func() bool {
			rows, err := c.Query(t.Context(), "SHOW ALARMS")
			return err == nil && strings.Contains(strings.Join(column(t, rows, "action"), " "), "tnode recover")
		})
	})
}
