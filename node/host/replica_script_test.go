package host

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestReplicaScripts runs the scripts in testdata/replica. Each command changes the metadata of
// group 2 or applies an event to the local replica. The output is its state and next action.
func TestReplicaScripts(t *testing.T) {
	self := id.UUID{1}
	events := map[string]replicaEvent{}
	for e := eventBegun; e <= eventGone; e++ {
		events[e.String()] = e
	}
	datadriven.Walk(t, "testdata/replica", func(t *testing.T, path string) {
		r, v := absentReplica(2), &meta.View{Index: 1}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "record": // record <state> [replica=N] [joining]: N is this host's replica, if any
				v = &meta.View{Index: v.Index + 1, Groups: []meta.Group{groupOf(t, d, self)}}
			case "no-record": // the group existed and has been removed
				v = &meta.View{Index: v.Index + 1, NextGroup: 3}
			case "failed": // failed <reason>
				r = r.failed(strings.TrimSpace(d.Input))
			case "restart": // restart [log]: log means that the WAL has the replica
				if r.state != stateAbsent {
					r = initialReplica(r.Entry, d.HasArg("log"))
				}
			default:
				e, known := events[d.Cmd]
				if !known {
					d.Fatalf(t, "no such event")
				}
				if e == eventBegun {
					r = r.assignedBy(v, self)
				}
				r = r.step(e)
			}
			text := fmt.Sprintf("%v; next: %v\n", r.state, r.next(v, self))
			if r.fault != "" {
				text += "fault: " + r.fault + "\n"
			}
			return text
		})
	})
}

// groupOf returns group 2 as described by a record command.
func groupOf(t *testing.T, d *datadriven.TestData, self id.UUID) meta.Group {
	g := meta.Group{ID: 2, Epoch: 1, NextReplica: 9}
	for s := meta.Creating; s <= meta.Dropping; s++ {
		if d.CmdArgs[0].Key == s.String() {
			g.State = s
		}
	}
	var n uint64
	if d.MaybeScanArgs(t, "replica", &n); n > 0 {
		g.Members = []meta.Member{{Replica: id.Replica(n), UUID: self, Joining: d.HasArg("joining")}}
	}
	return g
}

func (a action) String() string {
	return [...]string{"nothing", "remove", "form", "wait to be replaced", "create", "mark created"}[a]
}
