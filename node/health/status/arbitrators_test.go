package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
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

func TestArbitratorRows(t *testing.T) {
	spare, former := id.UUID{4}, id.UUID{5}
	const active = "active ready 2 [1 2] ; "
	for _, c := range []struct {
		name   string
		change func(*pairState)
		want   string // role, status, votes, connected hosts and reason
	}{
		{"both are ready", func(*pairState) {}, active + "spare ready 0 [1 2] "},
		{"one vote is being added", func(p *pairState) { p.Groups[1].Members[2].Joining = true }, "active ready 1 [1 2] ; spare ready 0 [1 2] "},
		{"b is offline", (*pairState).dies, "active ready 2 [1] ; spare ready 0 [1] "},
		{"a learner needs no spare", func(p *pairState) { p.Dnodes[1].Learner, p.b.Spare = true, id.UUID{} }, active + "spare ready 0 [1] "},
		{"probes fail", func(p *pairState) { p.b.Health.Links[spare] = core.LinkHealth{Result: core.ProbeFailed} },
			active + "spare offline 0 [1 2] it does not answer the probes of dnode 2"},
		{"it has old votes", func(p *pairState) { p.Spare.Unretired = []peer.WitnessReplica{{}} },
			active + "spare offline 0 [1 2] it has not confirmed a write yet"},
		{"two were replaced, and one is the spare", func(p *pairState) { p.Former = []meta.Arbitrator{{UUID: spare}, {UUID: former}} },
			active + "spare ready 0 [1 2] ; former offline 0 [] "},
	} {
		p := healthyPair()
		p.Spare, p.a.Spare, p.b.Spare = meta.Spare{EndPoint: "w2:6042", UUID: spare}, spare, spare
		c.change(p)
		var rows []string
		for _, a := range p.overview().Arbitrators {
			rows = append(rows, fmt.Sprintf("%s %s %d %v %s", a.Role, a.Status, a.Groups, a.Connected, a.Reason))
		}
		if got := strings.Join(rows, "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestMovedArbitratorIsShownAtItsNewAddress(t *testing.T) {
	v := &meta.View{Arbitrator: meta.Arbitrator{EndPoint: "w", UUID: uuidW}, Spare: meta.Spare{EndPoint: "s", UUID: id.UUID{4}}}
	for u, want := range map[id.UUID]string{uuidW: "new s", v.Spare.UUID: "w new", uuidB: "w s"} {
		moved := withMovedArbitrators(v, []peer.Link{{Remote: peer.Remote{UUID: u}, Dialled: "new"}, {Remote: peer.Remote{UUID: uuidW}}})
		if got := moved.Arbitrator.EndPoint + " " + moved.Spare.EndPoint; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
