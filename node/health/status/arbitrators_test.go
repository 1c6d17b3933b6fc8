package status

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

func TestSpareFinding(t *testing.T) {
	active, spare := id.UUID{1}, id.UUID{2}
	for want, c := range map[string]struct{ recorded, on1, on2 id.UUID }{
		"":                     {spare, spare, spare},
		"never responded":      {},
		"under another name":   {active, active, active},
		"is unreachable":       {recorded: spare},
		"dnode 2 cannot reach": {recorded: spare, on1: spare},
	} {
		in := Inputs{View: &meta.View{
			Arbitrator: meta.Arbitrator{UUID: active}, Spare: meta.Spare{EndPoint: "w2:6042", UUID: c.recorded},
			Dnodes: []meta.Dnode{{ID: 1}, {ID: 2}}, Groups: []meta.Group{{Members: []meta.Member{{Witness: true}}}},
		}}
		rows := in.arbitratorRows(nil, map[id.Host]hostStatus{
			1: {online: true, report: plan.Report{Spare: c.on1}}, 2: {online: true, report: plan.Report{Spare: c.on2}},
		})
		got := ""
		Overview{View: in.View, Arbitrators: rows}.findSpare(func(_ alarm.Code, _, description, _ string) { got = description })
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
