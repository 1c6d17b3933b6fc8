package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A membership change that needs the arbitrator's vote waits for the directory that holds the
// witness. Another directory at the same address does not count.
func TestQuorumReachable(t *testing.T) {
	want := []meta.Member{{Replica: 1, Dnode: 1, UUID: uuidA}, {Replica: 2, Dnode: 2, UUID: uuidB}, {Replica: 3, UUID: uuidW, Witness: true}}
	for _, c := range []struct {
		name    string
		answers id.UUID
		ago     time.Duration
		linked  bool
		carried bool
	}{
		{"arbitrator responds", uuidW, time.Second, false, true},
		{"no recent response", uuidW, time.Hour, false, false},
		{"another directory responds", id.UUID{0x66}, time.Second, false, false},
		{"another directory responds, former one is connected", id.UUID{0x66}, time.Second, true, true},
	} {
		f := Facts{
			Interval: time.Second, Arbitrator: ArbitratorResponse{UUID: c.answers, At: t0.Add(-c.ago)}, Linked: map[id.UUID]bool{uuidW: c.linked},
			Hosts: map[id.Host]ReceivedReport{1: {At: t0, Report: Report{Dnode: 1, UUID: uuidA}}},
		}
		p := planner{now: t0, view: &meta.View{}, facts: &f}
		if got := p.quorumReachable(want); got != c.carried {
			t.Errorf("%s, one data host offline: got %v, want %v", c.name, got, c.carried)
		}
	}
}
