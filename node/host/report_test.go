package host

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// During a rolling upgrade, the mnode leader may be a version that reads only JSON reports.
func TestReportFallsBackToJSON(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		for _, h := range []*Host{a.Host, b.Host} {
			h.Handle(methodReport, func(ctx context.Context, from id.UUID, g id.Group, body []byte) ([]byte, error) {
				if err := json.Unmarshal(body, new(plan.Report)); err != nil {
					return nil, err
				}
				reply, err := h.serveReport(ctx, from, g, body)
				if err == nil && !json.Valid(reply) {
					t.Error("the response to a JSON report is not JSON")
				}
				return reply, err
			})
		}
		for _, h := range []*testHost{a, b} {
			if err := h.report(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}
