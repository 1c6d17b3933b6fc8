package plan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzReport checks that no report causes a panic when it is formatted or passed to Next.
func FuzzReport(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	v := &meta.View{}
	for i, c := range commandtest.All()[:3] {
		command.Envelope{At: t0, Command: c}.Apply(v, id.Index(i)+2, 1)
	}
	for _, r := range []Report{
		{Dnode: 2, UUID: uuidB, EndPoint: "b:6030", Boot: 1, Settings: map[string]string{"timezone": "UTC"}},
		{Dnode: 1, UUID: uuidA, Arbitrator: uuidW, Done: 9, Groups: []GroupReport{{Status: consensus.Status{
			Group: id.Mnode, Self: 1, Formed: true, Role: consensus.RoleMaster, Leader: uuidA, Term: 3, Last: 9, Applied: 9,
			Members: []consensus.MemberStatus{{Member: consensus.Member{Replica: 1, UUID: uuidA}}, {Member: consensus.Member{Replica: 2, UUID: uuidB, Learner: true}}},
		}}}},
	} {
		b, err := json.Marshal(r)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Add([]byte(`{"Groups":[{"Group":1,"Role":9,"Mode":9}],"History":{"Failovers":[{"Group":1,"Cause":99,"Mode":9}]}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var r Report
		if json.Unmarshal(b, &r) != nil {
			return
		}
		if shown := fmt.Sprintf("%+v", r); strings.Contains(shown, "(PANIC=") && !bytes.Contains(b, []byte("PANIC")) {
			t.Errorf("formatting the report panicked: %s", shown)
		}
		facts := Facts{NumOfMnodes: 3, Interval: time.Second, Hosts: map[id.Host]ReceivedReport{1: {Report: r, At: t0}, 2: {Report: r, At: t0}}}
		Next(t0.Add(time.Second), v.Clone(), &facts)
	})
}

// FuzzDecodeView checks that commands can be applied to any decoded View.
func FuzzDecodeView(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	v := &meta.View{}
	for i, c := range commandtest.All()[:3] {
		command.Envelope{At: t0, Command: c}.Apply(v, id.Index(i)+2, 1)
	}
	b, _ := meta.EncodeView(v)
	f.Add(b)
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		v, err := meta.DecodeView(b)
		if err != nil {
			return
		}
		for i, c := range commandtest.All() {
			command.Envelope{At: t0, Command: c}.Apply(v, id.Index(i), 1)
		}
		f := Facts{NumOfMnodes: 3, Interval: time.Second}
		Next(t0, v, &f)
	})
}
