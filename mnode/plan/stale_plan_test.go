package plan

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// The master plans again before its first proposal is applied, and has received another host's
// report in between. The second proposal uses a replica ID that is taken by then, and has no
// effect.
func TestSecondPlanFromStaleViewIsRejected(t *testing.T) {
	v := &meta.View{
		Index: 20, Cluster: meta.Cluster{ID: 7}, NextDnode: 4, NextGroup: 2,
		Dnodes: []meta.Dnode{{ID: 1, EndPoint: "a:6030", UUID: uuidA}, {ID: 2, EndPoint: "b:6030", UUID: uuidB}, {ID: 3, EndPoint: "c:6030", UUID: uuidC}},
		Groups: []meta.Group{{ID: id.Mnode, State: meta.Formed, Members: []meta.Member{{Replica: 1, Dnode: 1, UUID: uuidA}}, NextReplica: 2}},
	}
	report := GroupReport{Status: consensus.Status{Group: id.Mnode, Self: 1, Formed: true, Role: consensus.RoleMaster, Leader: uuidA, Term: 2, Members: []consensus.MemberStatus{
		{Member: consensus.Member{Replica: 1, UUID: uuidA}, Role: consensus.RoleMaster},
	}}}
	f := Facts{
		NumOfMnodes: 2, Interval: 1e9, Enrolled: map[Enrollment]bool{}, Retired: map[Enrollment]bool{},
		Hosts: map[id.Host]ReceivedReport{
			1: {At: t0, Report: Report{Dnode: 1, UUID: uuidA, Done: 20, Groups: []GroupReport{report}}},
			3: {At: t0, Report: Report{Dnode: 3, UUID: uuidC, Done: 20}},
		},
	}
	proposed := func() command.AddMember {
		t.Helper()
		actions, _ := Next(t0, v, &f)
		for _, a := range actions {
			if d, ok := a.(Propose); ok {
				if add, ok := d.Command.(command.AddMember); ok {
					return add
				}
			}
		}
		t.Fatalf("no AddMember was proposed: %+v", actions)
		return command.AddMember{}
	}
	first := proposed()
	f.Hosts[2] = ReceivedReport{At: t0, Report: Report{Dnode: 2, UUID: uuidB, Done: 20}}
	second := proposed()
	if first.Dnode != 3 || second.Dnode != 2 {
		t.Fatalf("AddMember proposed for dnodes %d and %d, want 3 and 2", first.Dnode, second.Dnode)
	}
	for _, x := range []struct {
		what string
		c    command.Command
		done bool
	}{{"the first decision", first, true}, {"the second", second, false}, {"the first once more", first, true}} {
		if r := applyCommand(x.c, v, t0); (r.Err == nil) != x.done {
			t.Errorf("%s: got %v, want accepted: %v", x.what, r.Err, x.done)
		}
	}
	if g, _ := v.Group(id.Mnode); len(g.DataMembers()) != 2 {
		t.Errorf("the group has %d data members, want 2: %+v", len(g.DataMembers()), g.Members)
	}
}
