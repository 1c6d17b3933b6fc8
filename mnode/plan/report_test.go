package plan

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Hosts of different versions exchange reports, so the JSON names of a GroupReport must not change.
func TestGroupReportOnTheWire(t *testing.T) {
	const recorded = `{"Group":2,"Replica":4,"Epoch":8,"Formed":true,"Role":3,"Leader":"01000000000000000000000000000000","Term":3,"Last":9,"Applied":7,"Mode":1,"Feed":"open","Tables":5,"Fault":"open: bad block",` +
		`"Members":[{"Replica":4,"UUID":"01000000000000000000000000000000","Witness":true,"Learner":true,"Role":3,"Match":9,"CopyBytes":6,"CopyDone":5}],"Refusal":1,"Unanswered":2}`
	want := GroupReport{Epoch: 8, Tables: 5, Fault: "open: bad block", Status: consensus.Status{
		Group: 2, Self: 4, Formed: true, Role: consensus.RoleMaster, Leader: id.UUID{1}, Term: 3, Last: 9, Applied: 7, Mode: consensus.ModeAsync,
		Arbitrator: consensus.ArbitratorEngaged, Refusal: 1, Unanswered: 2,
		Members: []consensus.MemberStatus{{Member: consensus.Member{Replica: 4, UUID: id.UUID{1}, Witness: true, Learner: true}, Role: consensus.RoleMaster, Match: 9, CopyBytes: 6, CopyDone: 5}},
	}}
	var got GroupReport
	if err := json.Unmarshal([]byte(recorded), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read: got %+v, %v, want %+v", got, err, want)
	}
	b, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var written, before map[string]any
	if err := errors.Join(json.Unmarshal(b, &written), json.Unmarshal([]byte(recorded), &before)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(written, before) {
		t.Errorf("written: got %s, want %s", b, recorded)
	}
}

func TestForDisplayKeepsLeadersAndSnapshots(t *testing.T) {
	self, other := id.UUID{1}, id.UUID{2}
	r := Report{UUID: self, Groups: []GroupReport{
		{Status: consensus.Status{Leader: self, Members: []consensus.MemberStatus{{}}}},
		{Status: consensus.Status{Leader: other, Members: []consensus.MemberStatus{{CopyBytes: 1}}}},
		{Status: consensus.Status{Leader: other, Members: []consensus.MemberStatus{{}}}},
	}}
	for i, want := range []int{1, 1, 0} {
		if got := len(r.ForDisplay().Groups[i].Members); got != want {
			t.Errorf("group %d: got %d members, want %d", i, got, want)
		}
		if len(r.Groups[i].Members) != 1 {
			t.Errorf("group %d: the original report was modified", i)
		}
	}
}
