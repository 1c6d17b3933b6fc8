package compare

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// overdueAfter is how long a pass may stall before it raises an alarm.
const overdueAfter = 3 * 24 * time.Hour

// Findings returns the differences between replicas, and a pass that does not advance.
func Findings(v *meta.View) (found []alarm.Finding) {
	for _, g := range v.Groups {
		if hosts := g.DifferingHosts(); hosts != nil && v.Serves(g) {
			found = append(found, alarm.Finding{
				Code:   alarm.ReplicasDiffer,
				Object: fmt.Sprintf("vgroup %d", g.ID),
				Description: fmt.Sprintf("dnode %d and dnode %d hold different data in database %s, first in table %s: "+
					"a failover changes the results of queries",
					hosts[0], hosts[1], g.Database, g.Difference.Table),
				Action: "either copy may be the right one, so save both data directories before you change anything; " +
					"see tnode help reference/rare-failures#replicas-that-differ",
			})
		}
	}
	if v.Comparison.Elapsed >= overdueAfter {
		found = append(found, alarm.Finding{
			Code:        alarm.ComparisonOverdue,
			Object:      "cluster",
			Description: "the comparison of the replicas has not advanced in three days, so a difference would go unnoticed",
			Action:      "clear the other alarms first; the log of the mnode master gives the cause as 'comparison of replicas is delayed'",
		})
	}
	return found
}
