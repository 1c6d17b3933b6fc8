package arbitrator

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

func TestSightingNeedsARecentMessage(t *testing.T) {
	s := serve(t, waltest.NewDisk(2))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	self := s.store.Clusters()[testCluster][hostOne.Host].UUID

	for request, want := range map[peer.SightingRequest]bool{
		{Host: self, Within: time.Hour}:        true,
		{Host: self}:                           false,
		{Host: id.UUID{99}, Within: time.Hour}: false,
	} {
		body, _ := json.Marshal(request)
		if _, err := a.CallAddr(t.Context(), s.addr, peer.Secret{}, peer.CallSighting, body); err == nil {
			t.Error("an unauthenticated peer has got a response")
		}

		var seen peer.Sighting
		response, err := a.CallArbitrator(t.Context(), a.witness, peer.CallSighting, body)
		if err != nil || json.Unmarshal(response, &seen) != nil || seen.Heard != want || len(seen.Leads) > 0 {
			t.Errorf("%+v: got %s, %v", request, response, err)
		}
	}
}

func TestOnlyAHealthyLeaderIsSighted(t *testing.T) {
	const now = time.Minute
	leader := id.UUID{1}
	m := &Machine{clusters: map[id.Cluster]*cluster{1: {groups: map[id.Group][]*replica{
		1: {{leaseFrom: leader, leaseUntil: now}},
		2: {{leaseFrom: leader, leaseUntil: now - heartbeatTimeout}}, // it has fallen silent
		3: {{leaseFrom: leader}},                                     // its disk hangs
		4: {{leaseFrom: id.UUID{2}, leaseUntil: now}},
		5: {{Record: Record{Tainted: true}, leaseFrom: leader, leaseUntil: now}},
		6: {{Record: Record{Retired: true}, leaseFrom: leader, leaseUntil: now}},
	}}}}
	if got := m.leasedGroups(now, 1, leader); !slices.Equal(got, []id.Group{1}) {
		t.Errorf("got the groups %v, want only the first", got)
	}
}
