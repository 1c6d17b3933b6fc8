package command

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

func TestAbandonReplica(t *testing.T) {
	s := newScript(t)
	s.prepare("hosts b; database d 12; database solo 2")
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	a, b := id.UUID{'a'}, id.UUID{'b'}
	try := func(c AbandonReplica, after time.Duration, want string) {
		t.Helper()
		err := c.apply(s.v, noon.Add(after)).Error()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Fatalf("%+v after %v: got %v, want %q", c, after, err, want)
		}
	}
	try(AbandonReplica{Group: 9, Replica: 2, UUID: b}, 0, "does not exist")
	try(AbandonReplica{Group: 2, Replica: 1, UUID: b}, 0, "has no replica 1")
	try(AbandonReplica{Group: 2, Replica: 3, UUID: id.UUID{'w'}}, 0, "has no replica 3")
	try(AbandonReplica{Group: 3, Replica: 1, UUID: b}, 0, "no other copy")
	g := mutableGroup(s.v, 2)
	g.Difference.Replicas = [2]id.Replica{1, 2}
	try(AbandonReplica{Group: 2, Replica: 2, UUID: b}, 0, "the replicas differ")
	g.Difference.Replicas = [2]id.Replica{}

	try(AbandonReplica{Group: 2, Replica: 2, UUID: b}, 0, "")
	if _, member := g.MemberByUUID(b); member || !s.v.DirectoryLost(g.Members[1]) || g.Founders[1].UUID != b {
		t.Fatalf("got %+v", g)
	}
	try(AbandonReplica{Group: 2, Replica: 1, UUID: a}, 0, "no other copy")
	s.prepare("AddMember Group:2 Dnode:2 UUID:@b")
	try(AbandonReplica{Group: 2, Replica: 1, UUID: a}, 0, "no other copy")
	s.prepare("SetVoters Group:2 Voters:[1 3 4]")

	successor := AbandonReplica{Group: 2, Replica: 4, UUID: b}
	try(successor, 24*time.Hour-1, "already replaced")
	for _, other := range []error{
		successor.Check(s.v, noon.Add(-24*time.Hour)), // the clock was wrong
		AbandonReplica{Group: 2, Replica: 1, UUID: a}.Check(s.v, noon),
	} {
		if other != nil {
			t.Error(other)
		}
	}
	try(successor, 24*time.Hour, "")
	if got := mutableGroup(s.v, 2).Replacements; len(got) != 1 {
		t.Errorf("got %v, want only the last replacement", got)
	}
	if got := RequiredLevel(successor); got != level.Fourth {
		t.Errorf("got level %d", got)
	}
}
