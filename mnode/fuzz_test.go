package mnode

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// FuzzHash checks that parseHash accepts only canonical hashes with the standard cost.
func FuzzHash(f *testing.F) {
	f.Add(testHash)
	f.Add("$argon2id$v=19$m=8,t=1,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=8,t=1,p=1 and more$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=4294967295,t=1,p=1$AAAA$AAAA")
	f.Fuzz(func(t *testing.T, s string) {
		h, err := parseHash(s)
		if err != nil {
			return
		}
		if h.String() != s {
			t.Errorf("%q was read as %q", s, h)
		}
		if h.memoryKiB != argonMemoryKiB || h.passes != argonPasses {
			t.Errorf("%q was accepted", s)
		}
	})
}

// FuzzProof checks that parseProof accepts only a sufficiently long prefix of a UUID.
func FuzzProof(f *testing.F) {
	f.Add(Proof(uuidA))
	f.Add("3F9A 1C22:07be-55d1")
	f.Fuzz(func(t *testing.T, input string) {
		digits, err := parseProof(input)
		if err != nil {
			return
		}
		whole := digits + strings.Repeat("0", 2*len(id.UUID{})-len(digits))
		if u, err := id.ParseUUID(whole); err != nil || u.String() != whole || len(digits) < minProofDigits {
			t.Errorf("%q was read as %q: %v", input, digits, err)
		}
	})
}

// FuzzPosition checks that reading a snapshot from any position fails, returns io.EOF, or advances
// the position.
func FuzzPosition(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 3})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	s := &snapshot{encoded: make([]byte, chunkBytes+10)}
	f.Fuzz(func(t *testing.T, after []byte) {
		chunk, next, err := s.Read(after)
		if err == nil && (len(chunk) == 0 || string(next) <= string(after)) {
			t.Errorf("after %x: %d bytes up to %x", after, len(chunk), next)
		}
		if errors.Is(err, io.EOF) && len(after) != 8 {
			t.Errorf("malformed position %x returned io.EOF", after)
		}
	})
}

// FuzzReport checks that no report causes a panic when it is formatted or passed to Plan.
func FuzzReport(f *testing.F) {
	v := &View{}
	for i, c := range everyCommand()[:3] {
		Envelope{At: t0, Command: c}.apply(v, id.Index(i)+2, 1)
	}
	for _, r := range []Report{
		{Dnode: 2, UUID: uuidB, EndPoint: "b:6030", Boot: 1, Clock: t0, Settings: map[string]string{"timezone": "UTC"}},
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
		Plan(t0.Add(time.Second), v.clone(), &facts)
	})
}
