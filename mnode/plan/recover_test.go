package plan

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// pairView returns a cluster of two hosts and an arbitrator. It has one formed vgroup on both
// hosts, one that is being created, and one that is only on the first host.
func pairView() *meta.View {
	a := meta.Member{Replica: 1, Dnode: 1, UUID: uuidA}
	b := meta.Member{Replica: 2, Dnode: 2, UUID: uuidB}
	w := meta.Member{Replica: 3, UUID: uuidW, Witness: true}
	return &meta.View{
		Index: 20, Cluster: meta.Cluster{ID: 7}, Arbitrator: meta.Arbitrator{EndPoint: "w:6042", UUID: uuidW}, NextDnode: 3, NextGroup: 5,
		Dnodes: []meta.Dnode{{ID: 1, EndPoint: "a:6030", UUID: uuidA}, {ID: 2, EndPoint: "b:6030", UUID: uuidB}},
		Databases: []meta.Database{
			{Name: "d", Options: meta.Options{Replica: 2}, Groups: []id.Group{2}},
			{Name: "e", Options: meta.Options{Replica: 2}, Groups: []id.Group{3}},
			{Name: "f", Options: meta.Options{Replica: 1}, Groups: []id.Group{4}},
		},
		Groups: []meta.Group{
			{ID: 1, State: meta.Formed, Members: []meta.Member{a, b, w}, NextReplica: 4},
			{ID: 2, Database: "d", State: meta.Formed, Members: []meta.Member{a, b, w}, NextReplica: 4},
			{ID: 3, Database: "e", State: meta.Creating, Members: []meta.Member{a, b, w}, Founders: []meta.Member{a, b, w}, NextReplica: 4},
			{ID: 4, Database: "f", State: meta.Formed, Members: []meta.Member{a}, NextReplica: 2},
		},
	}
}

// recoverAlone returns the command that makes directory u the only survivor.
func recoverAlone(v *meta.View, u id.UUID) command.Recover {
	d, _ := v.DnodeOf(u)
	c := command.Recover{MetadataHost: d.ID}
	for _, g := range v.Groups {
		if m, ok := g.MemberByUUID(u); ok && g.State == meta.Formed {
			c.Replicas = append(c.Replicas, command.Renumber(g, d, m.Replica))
		}
	}
	return c
}

// Dnodes 1 and 2 of site b survive during a switchover from site a.
func TestRecoverSite(t *testing.T) {
	v := pairView()
	v.Dnodes[0].Labels.Site, v.Dnodes[1].Labels.Site = "b", "b"
	v.Placement.Primary, v.Switchover = "b", meta.Switchover{Number: 9, From: "a", To: "b", Moving: true}
	v.Databases = v.Databases[:2]
	v.Databases[0].Groups, v.Groups[3].Database = []id.Group{2, 4}, "d"
	c := recoverAlone(v, uuidB)
	c.Survivors, c.Replicas = []id.Host{2, 1}, append(c.Replicas, command.Renumber(v.Groups[3], v.Dnodes[0], 1))
	if err := errors.Join(applyCommand(c, v, t0).Error(), v.Check()); err != nil {
		t.Fatal(err)
	}
	if m, _ := v.Groups[1].MemberByUUID(uuidA); !m.Leaving {
		t.Errorf("the replica that was not chosen is %+v, want it kept as leaving", m)
	}
	if v.Switchover.Moving || v.Placement.Primary != "" {
		t.Errorf("got %+v and %+v, want no switchover and no primary site", v.Switchover, v.Placement)
	}
	if len(v.Definitions) != 1 || !slices.Equal(v.Definitions[0].Align, []id.Group{2, 4}) {
		t.Errorf("got %+v, want the vgroups of both hosts aligned", v.Definitions)
	}
}

func TestRecoverLeavesSoleSurvivor(t *testing.T) {
	const replicaIDGap = 1000 // as in package command
	v := pairView()
	c := recoverAlone(v, uuidB)
	if r := (command.Envelope{At: t0, Command: c}).Apply(v, 21, 9); r.Err != nil {
		t.Fatal(r.Err)
	}
	if err := v.Check(); err != nil {
		t.Fatal(err)
	}
	for _, n := range []id.Group{1, 2} {
		g, _ := v.Group(n)
		data := g.DataMembers()
		if len(data) != 1 || data[0].UUID != uuidB || data[0].Replica != 4+replicaIDGap || g.NextReplica != 5+replicaIDGap {
			t.Errorf("group %d: got %+v, next %d", n, data, g.NextReplica)
		}
		if _, votes := g.Witness(); votes {
			t.Errorf("group %d: the arbitrator still votes", n)
		}
	}
	if g, _ := v.Group(4); len(g.DataMembers()) != 1 || g.DataMembers()[0].UUID != uuidA {
		t.Errorf("a group that the survivor never had has changed: %+v", g)
	}

	// The new master retires the arbitrator's old replicas and assigns nothing to the abandoned
	// host.
	leaderReport := func(n id.Group) GroupReport {
		return GroupReport{Status: consensus.Status{Group: n, Self: 4 + replicaIDGap, Formed: true, Role: consensus.RoleMaster, Leader: uuidB, Term: 9, Members: []consensus.MemberStatus{
			{Member: consensus.Member{Replica: 4 + replicaIDGap, UUID: uuidB}, Role: consensus.RoleMaster},
		}}}
	}
	f := Facts{
		NumOfMnodes: 3, Arbitrator: ArbitratorResponse{UUID: uuidW, At: t0}, Enrolled: map[Enrollment]bool{}, Retired: map[Enrollment]bool{},
		Hosts: map[id.Host]ReceivedReport{2: {At: t0, Report: Report{Dnode: 2, UUID: uuidB, Done: 21, Groups: []GroupReport{leaderReport(1), leaderReport(2)}}}},
	}
	f.Interval = 1e9
	actions, _ := Next(t0, v, &f)
	retired := 0
	for _, a := range actions {
		switch a := a.(type) {
		case Enroll:
			if !a.Retire {
				t.Errorf("the arbitrator is enrolled while there is one data host: %+v", a)
			}
			retired++
		case Change:
			t.Errorf("unexpected membership change: %+v", a)
		}
	}
	if retired != 2 {
		t.Errorf("%d replicas of the arbitrator are retired, want 2: %+v", retired, actions)
	}
}

func TestInvalidRecoverIsRejected(t *testing.T) {
	for name, c := range map[string]command.Recover{
		"unknown survivor":         {MetadataHost: 9},
		"another host's replica":   {MetadataHost: 2, Replicas: []command.Renumbered{{Group: 2, From: 1, To: 2000}}},
		"the arbitrator's replica": {MetadataHost: 2, Replicas: []command.Renumbered{{Group: 2, From: 3, To: 2000}}},
		"allocated replica ID":     {MetadataHost: 2, Replicas: []command.Renumbered{{Group: 2, From: 2, To: 3}}},
		"unknown group":            {MetadataHost: 2, Replicas: []command.Renumbered{{Group: 77, From: 2, To: 2000}}},
	} {
		v := pairView()
		if r := applyCommand(c, v, t0); r.Err == nil {
			t.Errorf("%s: accepted", name)
		}
		if g, _ := v.Group(2); len(g.Members) != 3 {
			t.Errorf("%s: rejected, but partly applied: %+v", name, g.Members)
		}
	}
}

// After a recovery the vgroups of a database align their super tables before any other
// definition runs, and new definitions have numbers that no vgroup has seen.
func TestRecoverAlignsSuperTables(t *testing.T) {
	v := pairView()
	for n := id.Group(5); n <= 8; n++ {
		g, _ := v.Group(2)
		g.ID, g.Database = n, map[bool]string{true: "d", false: "old"}[n < 7]
		v.Groups = append(v.Groups, g)
	}
	v.NextGroup = 9
	v.Databases[0].Groups = []id.Group{2, 5, 6}
	v.Groups[5].Members = existingGroup(v, 4).Members // group 6 is lost with the other host
	v.Trash = []meta.TrashedDatabase{{Database: meta.Database{Name: "old", Groups: []id.Group{7, 8}}}}
	applyCommand(command.Define{Database: "d", Table: "st", Alter: true, Text: "ALTER"}, v, t0)
	applyCommand(command.Define{Database: "d", Table: "st", Delete: meta.EvalTime{Now: 1}, Text: "DELETE"}, v, t0)
	c := recoverAlone(v, uuidB)
	if err := errors.Join(applyCommand(c, v, t0).Error(), v.Check()); err != nil {
		t.Fatal(err)
	}
	if n := applyCommand(command.Define{Database: "d", Table: "new", Text: "CREATE"}, v, t0).Number; n < 1e9 {
		t.Errorf("a new definition has number %d: a vgroup that was far ahead would skip it", n)
	}
	if list := v.Trash[0].Definitions; len(list) != 1 || !slices.Equal(list[0].Align, []id.Group{7, 8}) {
		t.Errorf("the dropped database has the definitions %+v, want an alignment", list)
	}

	report := Report{Dnode: 2, UUID: uuidB}
	for _, r := range c.Replicas {
		report.Groups = append(report.Groups, GroupReport{Status: consensus.Status{
			Group: r.Group, Self: r.To, Formed: true, Role: consensus.RoleMaster, Leader: uuidB, Term: 9,
		}})
	}
	f := Facts{Interval: time.Second, Hosts: map[id.Host]ReceivedReport{2: {At: t0, Report: report}}, DefinitionResults: map[DefinitionStep]*meta.Error{}}
	var orders []string
	for range 3 {
		p := &planner{now: t0, view: v, facts: &f}
		p.planDefinitions()
		for _, a := range p.actions {
			switch a := a.(type) {
			case ApplyDefinition:
				orders = append(orders, fmt.Sprint(a.Request.Text, a.Request.Align, a.Group))
				f.DefinitionResults[DefinitionStep{a.Request.Number, a.Group}] = nil
			case Propose:
				applyCommand(a.Command, v, t0)
			}
		}
	}
	if want := []string{"[2 5] 2", "DELETE[] 2", "DELETE[] 5", "CREATE[] 2"}; !slices.Equal(orders, want) {
		t.Errorf("got the requests %q, want %q", orders, want)
	}
}
