package host

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// A replica's next action depends only on its state and the metadata.
func TestReplicaNext(t *testing.T) {
	const replicaID = 4
	self := id.UUID{1}
	here := meta.Member{Replica: replicaID, UUID: self}
	joining, leaving, newer, unknown := here, here, here, meta.Member{Replica: 5}
	joining.Joining, leaving.Leaving, newer.Replica = true, true, 6
	group := func(s meta.GroupState, members ...meta.Member) []meta.Group {
		return []meta.Group{{ID: 2, State: s, Members: members, NextReplica: 7}}
	}
	const creating, formed, dropping = meta.Creating, meta.Formed, meta.Dropping
	for _, c := range []struct {
		name   string
		groups []meta.Group
		// The expected action for a replica in each state.
		absent, creating, made, running, faulty action
	}{
		{"the group is unknown", nil, doNothing, doNothing, doMarkCreated, doNothing, doNothing},
		{"it is new", group(creating, here), doCreate, doCreate, doMarkCreated, doNothing, doNothing},
		{"it is new, and a member has no host yet", group(creating, here, unknown), doNothing, doNothing, doMarkCreated, doNothing, doNothing},
		{"it is formed", group(formed, here), doReportLost, doReportLost, doMarkCreated, doForm, doNothing},
		{"this replica joins it", group(formed, joining), doCreate, doCreate, doMarkCreated, doForm, doNothing},
		{"this replica leaves it", group(formed, leaving), doNothing, doNothing, doMarkCreated, doForm, doNothing},
		{"it has another replica of this host", group(formed, newer), doReportLost, doRemove, doRemove, doRemove, doRemove},
		{"it has no replica of this host", group(formed), doNothing, doRemove, doRemove, doRemove, doRemove},
		{"it is dropped", group(dropping, here), doNothing, doRemove, doRemove, doRemove, doRemove},
	} {
		for state, want := range map[replicaState]action{
			stateAbsent: c.absent, stateCreating: c.creating, stateUnrecorded: c.made, stateRunning: c.running, stateFaulty: c.faulty,
			stateRemoving: doRemove, // regardless of the metadata
		} {
			r := replica{Entry: record.Entry{Group: 2, Replica: replicaID, Epoch: 8}, state: state}
			if state == stateRunning || state == stateFaulty {
				r.Phase = record.PhaseCreated // testdata/replica/unrecorded covers a faulty replica in PhaseCreating
			}
			if got := r.next(&meta.View{Index: 9, Groups: c.groups}, self); got != want {
				t.Errorf("%s: next for a replica that is %v: got %v, want %v", c.name, state, got, want)
			}
		}
	}
	r := replica{Entry: record.Entry{Group: 2, Replica: replicaID, Epoch: 9}, state: stateRunning}
	if got := r.next(&meta.View{Index: 9, Groups: group(creating)}, self); got != doNothing {
		t.Errorf("a View that is older than the replica: got %v, want %v", got, doNothing)
	}
}
