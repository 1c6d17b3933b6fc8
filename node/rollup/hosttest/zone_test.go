package hosttest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// Hosts in one process share their zones, so the test plays the host whose Berlin has no summer time.
func TestTargetRefusesOtherZoneRules(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithSource(t)
		db, _ := c.Services(0).Cluster.View().Database("d")
		fence := c.Services(0).Rollups.Handlers()["rollup.fence"]

		for to, want := range map[string]string{"2025-03-01": "<nil>", "2025-05-01": "other rules for the time zone Europe/Berlin from 2025-03-30"} {
			request, err := json.Marshal(map[string]any{"Stable": "m", "Shards": 1, "Zone": map[string]any{
				"Name": "Europe/Berlin", "Rules": timezone.RulesOf(time.FixedZone("CET", 3600)),
				"From": "2025-01-01T00:00:00Z", "To": to + "T00:00:00Z",
			}})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := fence(t.Context(), id.UUID{}, db.Groups[0], request); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("windows until %s: got %v, want %s", to, err, want)
			}
		}
	})
}
