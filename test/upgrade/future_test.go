package upgrade

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// upgradeFutureLimit checks that a site that stores forecasts keeps no limit, and that any other gets the default.
func upgradeFutureLimit(t *testing.T, before, now string) {
	for ahead, keepsNoLimit := range map[string]bool{"7d": true, "1d": false} {
		t.Run(ahead, func(t *testing.T) {
			c := newCluster(t, before)
			c.must("INSERT INTO d.t VALUES (NOW + " + ahead + ", 1)")
			for _, p := range c.Processes() {
				c.upgrade(p, now)
				c.must("INSERT INTO d.t VALUES (NOW + " + ahead + ", 2)")
			}
			c.awaitLevel(level.Newest)

			if keepsNoLimit {
				programs.Await(t, "the doctor says that there is no limit", func() bool {
					_, out := programs.Run(t, "", "tnode", "doctor", "-c", c.Hosts[0].Conf)
					return strings.Contains(out, "maxFutureTime is 0")
				})
				c.must("INSERT INTO d.t VALUES (NOW + 9y, 3)")
				return
			}
			// The probe is older than KEEP as well, so that it stores nothing while there is no limit.
			programs.Await(t, "the default applies", func() bool {
				_, err := c.Client.Exec(t.Context(), "INSERT INTO d.t SELECT NOW + 9y, 3 UNION ALL SELECT NOW - 20y, 3")
				return err != nil && strings.Contains(err.Error(), "maxFutureTime")
			})
		})
	}
}
