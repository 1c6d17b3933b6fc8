package command

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestRetriedRequestReturnsCachedResult(t *testing.T) {
	v := &meta.View{}
	Envelope{At: t0, Command: bootstrap}.Apply(v, 2, 1)
	e := Envelope{Request: meta.Request{Boot: 9, Seq: 1}, At: t0, Command: CreateDnode{EndPoint: "b:6030"}}
	first := e.Apply(v, 3, 1)
	if again := e.Apply(v, 4, 2); again != first || first.Number != 2 {
		t.Errorf("got %+v, then %+v, want dnode 2 twice", first, again)
	}
	for i := range maxRecentResults + 10 {
		Envelope{Request: meta.Request{Boot: 9, Seq: uint64(i) + 2}, Command: DropUser{Name: "nobody"}}.Apply(v, id.Index(i)+5, 2)
	}
	if len(v.Recent) != maxRecentResults {
		t.Errorf("got %d cached results, want %d", len(v.Recent), maxRecentResults)
	}
}

// The whole state is stored in one file and sent to every host, so the number of objects that an
// operator or a script can create must be bounded.
func TestUsersAreBounded(t *testing.T) {
	v := &meta.View{}
	for i := range maxUsers {
		if r := (CreateUser{Name: fmt.Sprint("u", i), Hash: testHash}).apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if r := (CreateUser{Name: "more", Hash: testHash}).apply(v, t0); r.Err == nil || len(v.Users) != maxUsers {
		t.Errorf("got %d users, %v; want %d and a refusal", len(v.Users), r.Err, maxUsers)
	}
}

// Only an identical statement is merged with a pending one. Any other gets its own number.
func TestDefinitionDeduplication(t *testing.T) {
	alter, create := Define{Alter: true, Text: "add a"}, Define{Lenient: true, Text: "create"}
	remove := Define{Delete: meta.EvalTime{Now: 1}, Text: "delete"}
	for _, c := range []struct {
		first, second Define
		want          uint64
	}{
		{alter, alter, 1},
		{alter, Define{Alter: true, Text: "add b"}, 2},
		{alter, create, 2},
		{remove, create, 2},
		{remove, Define{Delete: meta.EvalTime{Now: 2}, Text: "delete"}, 2},
	} {
		v := &meta.View{Databases: []meta.Database{{Groups: []id.Group{2}}}}
		c.first.apply(v, time.Time{})
		if got := c.second.apply(v, time.Time{}); got.Number != c.want {
			t.Errorf("%q after %q: got %+v, want number %d", c.second.Text, c.first.Text, got, c.want)
		}
	}
}

// Only the directory that matches the proof is admitted. Without a proof, any host that is vouched
// for is admitted.
func TestCheckAdmission(t *testing.T) {
	u := id.UUID{0x3f, 0x9a, 0x1c, 0x22, 0x07, 0xbe, 0x55, 0xd1, 0x90, 0xac, 0xff}
	for name, c := range map[string]struct {
		typed   string
		vouched bool
		want    bool
	}{
		"its proof":                  {u.String()[:20], false, true},
		"another's proof":            {strings.Repeat("0", 20), false, false},
		"another's proof, vouched":   {strings.Repeat("0", 20), true, false},
		"no proof":                   {"", false, false},
		"no proof, but vouched for":  {"", true, true},
		"its proof, and vouched for": {u.String()[:20], true, true},
	} {
		d := meta.Dnode{ID: 2, EndPoint: "b:6030", Proof: c.typed}
		if got := checkAdmission(d, u, c.vouched) == nil; got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// An unauthenticated client can make a host compute a stored hash, so an import must not set its
// cost.
func TestImportedHashMustUseStandardCost(t *testing.T) {
	const own = "m=19456,t=2,p=1"
	for _, cost := range []string{own, "m=262144,t=16,p=1", "m=19457,t=2,p=1", "m=19456,t=3,p=1", "m=19456,t=2,p=255", "m=8,t=1,p=1"} {
		u := meta.User{Name: "far", Hash: strings.Replace(testHash, own, cost, 1), Enabled: true}
		for _, c := range []Command{AdoptUser{User: u}, RestoreUser{User: CreateUser{Name: u.Name, Hash: u.Hash}}} {
			if err := c.apply(&meta.View{}, time.Time{}).Err; (err == nil) != (cost == own) {
				t.Errorf("%T with %s: got %v", c, cost, err)
			}
		}
	}
}
