package status

import (
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
)

// printSelfTests prints when the comparison of replicas and the drill last passed, once either has run.
func (p *page) printSelfTests(s *client.Status) {
	if !s.Comparing && s.ComparisonPassed.IsZero() && s.DrillPassed.IsZero() {
		return
	}
	comparison := "comparison of replicas " + p.lastPassed(s.ComparisonPassed)
	if s.Comparing {
		comparison += ", running now"
	}
	p.Field("tested", comparison+"; drill "+p.lastPassed(s.DrillPassed))
	if s.ComparisonRound > 0 {
		p.Field("", "a round of comparisons through all days takes "+screen.FormatDuration(s.ComparisonRound))
	}
}

func (p *page) lastPassed(at time.Time) string {
	if at.IsZero() {
		return "not yet run successfully"
	}
	return "passed " + screen.FormatDuration(max(0, p.at.Sub(at))) + " ago"
}
