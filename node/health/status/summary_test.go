package status

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// The status shows every consequence of the second host being offline.
func TestSummary(t *testing.T) {
	at := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	members := []meta.Member{{Replica: 1, Dnode: 1}, {Replica: 2, Dnode: 2}, {Replica: 3, Witness: true}}
	async := func(g id.Group, database string) GroupRow {
		return GroupRow{Group: g, Database: database, Status: meta.Formed, Mode: consensus.ModeAsync, Arbitrator: consensus.ArbitratorEngaged, Members: []MemberRow{
			{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2},
		}}
	}
	alone := GroupRow{Group: 4, Database: "plant", Status: meta.Formed, Mode: consensus.ModeSync, Members: []MemberRow{{Dnode: 1, Role: consensus.RoleMaster}}}
	o := Overview{
		Self: 1, Alive: 2, Metadata: async(id.Mnode, ""), Groups: []GroupRow{async(3, "plant"), alone},
		View: &meta.View{
			Cluster: meta.Cluster{ID: 7}, Arbitrator: meta.Arbitrator{EndPoint: "w:6042"}, Dnodes: []meta.Dnode{{ID: 1}, {ID: 2}},
			Groups: []meta.Group{{ID: id.Mnode, State: meta.Formed, Members: members}, {ID: 3, Database: "plant", State: meta.Formed, Members: members}},
		},
		Dnodes: []DnodeRow{
			{ID: 1, EndPoint: "a:6030", Status: DnodeReady, ReachesArbitrator: true}, {ID: 2, EndPoint: "b:6030", Status: DnodeOffline, Unready: plan.Unready{Reason: "status msg timeout"}, Age: time.Minute},
		},
		Tasks: []plan.Task{
			{Group: 3, What: "add replica", Waiting: "dnode 2 has 7 of 100 entries", Since: at}, {Group: id.Mnode, What: "change members", Since: at},
		},
		Arbitrator: &DnodeRow{EndPoint: "w:6042", Status: DnodeReady},
	}
	state := AlarmState{Mode: consensus.ModeAsync, Since: at.Add(-time.Minute), Alarms: []alarm.Alarm{
		{Finding: alarm.Finding{Code: alarm.Async, Object: "database plant", Description: "some are away", Action: "bring them back"}, Level: alarm.Warning, Since: at},
	}}
	built := o.Summary(state, client.Status{EndPoint: "a:6030", At: at, Started: at})
	built.Failovers = FailoverRows([]meta.FailoverRow{{
		Name: consensus.Leadership{Group: 1, Term: 2},
		At:   at, From: 2, To: 1, Cause: consensus.CauseKilled, Detection: 120 * time.Millisecond, Vote: 10 * time.Millisecond,
		LastContact: at.Add(-130 * time.Millisecond),
	}})
	got, err := json.MarshalIndent(built, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "status.golden", append(got, '\n'))
}

func TestRestrict(t *testing.T) {
	v := &meta.View{
		Users:  []meta.User{{Name: "joe", Grants: []meta.Grant{{Database: "plant", Read: true}}}},
		Groups: []meta.Group{{ID: id.Mnode}, {ID: 2, Database: "plant"}, {ID: 3, Database: "secret-1"}}, DroppedNames: []string{"old secret", "secret2"},
		Pipes: []meta.Pipe{{All: true}},
	}
	const name, text = "secret-1", "dnode 1 has database plant, `secret-1`, DATABASE old secret and secret2.t"
	shared := client.Replication{Sources: []client.PipeSource{{Database: name}}, Pipes: []client.Pipe{{
		PipeHealth: client.PipeHealth{Note: "the sink refuses secret-1 and old secret"}, Databases: []string{"*", name},
		Streams: []client.PipeStream{{Database: name}}, Tasks: []client.PipeTask{{Database: name}},
	}}}
	unsaved := Overview{View: &meta.View{Databases: []meta.Database{{Name: name}}}}
	overdue := unsaved.BackupFindings(time.Hour, time.Now())[0]
	before, _ := json.Marshal(shared)
	s := Restrict(client.Status{
		Databases: []client.Database{{}, {Name: "plant"}, {Name: name}}, Machines: []client.Machine{{Stops: []string{text}, Refuses: []string{text}}},
		Alarms: []client.Alarm{
			{Object: text, Description: text, Action: text},
			{Code: string(overdue.Code), Description: overdue.Description},
			{Code: string(alarm.PipeStopped), Description: shared.Pipes[0].Note},
		},
		Tasks: []client.Task{{Description: text, Waiting: text}}, Replication: shared,
		Health: client.Health{Serving: client.Answer{Text: text}, Data: client.Answer{Text: text}, SwitchOff: client.Answer{Text: text}, Arriving: client.Answer{Text: text}},
	}, v, "joe")
	if got, _ := json.Marshal(s); strings.Contains(string(got), "secret") || len(s.Databases) != 2 || s.Alarms[0].Description != "dnode 1 has database plant, `***`, DATABASE *** and ***.t" {
		t.Errorf("got %s", got)
	}
	if after, _ := json.Marshal(shared); string(after) != string(before) {
		t.Errorf("the shared state of the pipes was changed to %s", after)
	}
}

// Masking an ordinary word would spoil the advice, and reveal the hidden name.
func TestRestrictKeepsOrdinaryWords(t *testing.T) {
	for _, name := range []string{"log", "arbitrator", "dnode 2", "its log", "disks", "a"} {
		v := &meta.View{Users: []meta.User{{Name: "joe"}}, Groups: []meta.Group{{ID: 2, Database: name}}}
		for _, code := range []alarm.Code{alarm.HostOffline, alarm.PipeStopped} {
			a := client.Alarm{
				Code: string(code), Object: "arbitrator", Description: "dnode 2 at a.example.com has database " + name,
				Action: "check its log; see tnode help repair/disks",
			}
			got := Restrict(client.Status{Alarms: []client.Alarm{a}}, v, "joe").Alarms[0]
			a.Description = "dnode 2 at a.example.com has database ***"
			if got != a {
				t.Errorf("hidden database %q: got %+v", name, got)
			}
		}
	}
}

func TestRestrictPastAlarms(t *testing.T) {
	v := &meta.View{Users: []meta.User{{Name: "joe", Grants: []meta.Grant{{Database: "plant", Read: true}}}, {Name: "root", Super: true}}}
	for object, want := range map[string]string{
		"dnode 2": "dnode 2", "database plant": "database plant", "database forgotten": "***", "vgroup 3 of database secret": "***",
	} {
		a := client.PastAlarm{Code: "NO_DATA", Object: object, Description: "database secr..."}
		for user, want := range map[string]client.PastAlarm{"root": a, "joe": {Code: a.Code, Object: want}} {
			got := []client.PastAlarm{a}
			if RestrictPastAlarms(got, v, user); got[0] != want {
				t.Errorf("%s sees %+v, want %+v", user, got[0], want)
			}
		}
	}
}

func TestTaskObjects(t *testing.T) {
	for want, task := range map[string]plan.Task{"cluster": {}, "metadata": {Group: id.Mnode}, "vgroup 2": {Group: 2, Dnode: 3}, "dnode 3": {Dnode: 3}} {
		if got := taskRows([]plan.Task{task})[0].Object; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// After tnode init, the only host does not connect to its arbitrator.
func TestArbitratorThatIsNotNeededIsNotOffline(t *testing.T) {
	o := healthy()
	o.Arbitrator.Status = DnodeOffline
	o.Arbitrators = []ArbitratorRow{{Role: roleSpare, Status: DnodeOffline}}
	for _, want := range []string{"offline", "unused"} {
		s := o.Summary(AlarmState{}, client.Status{})
		if got := s.Machines[2].State; got != want || s.Spare.State != want {
			t.Errorf("got the states %q and %q, want %q", got, s.Spare.State, want)
		}
		for i := range o.View.Groups {
			o.View.Groups[i].Members = o.View.Groups[i].Members[:1]
		}
	}
}
