package mnode

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A change of members that only the arbitrator's vote could end waits for the directory
// that votes. Whoever else answers at its address does not help.
func TestWhoCarriesAChange(t *testing.T) {
	want := []Member{{Replica: 1, Dnode: 1, UUID: uuidA}, {Replica: 2, Dnode: 2, UUID: uuidB}, {Replica: 3, UUID: uuidW, Witness: true}}
	for _, c := range []struct {
		name    string
		answers id.UUID
		ago     time.Duration
		linked  bool
		carried bool
	}{
		{"the arbitrator", uuidW, time.Second, false, true},
		{"nobody lately", uuidW, time.Hour, false, false},
		{"another directory", id.UUID{0x66}, time.Second, false, false},
		{"another one, and the former is connected", id.UUID{0x66}, time.Second, true, true},
	} {
		f := Facts{
			Interval: time.Second, Arbitrator: ArbitratorResponse{UUID: c.answers, At: t0.Add(-c.ago)}, Linked: map[id.UUID]bool{uuidW: c.linked},
			Hosts: map[id.Host]ReceivedReport{1: {At: t0, Report: Report{Dnode: 1, UUID: uuidA}}},
		}
		p := planner{now: t0, v: &View{}, f: &f}
		if got := p.quorumReachable(want); got != c.carried {
			t.Errorf("%s answers, one data host is away: carried %v, want %v", c.name, got, c.carried)
		}
	}
}
