package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestHostTable(t *testing.T) {
	at := func(n byte, start uint64, s State, endPoint string) Host {
		return Host{UUID: uuid(n), Dnode: id.Host(n), Start: start, State: s, EndPoint: endPoint}
	}
	b := newHostTable(uuid(1))
	for _, step := range []struct {
		what        string
		news        Host
		wantChanged bool
	}{
		{"the local host is ignored", at(1, 1, Alive, "a:1"), false},
		{"silent before it was ever seen", at(2, 1, Silent, "b:1"), false},
		{"found", at(2, 1, Alive, "b:1"), true},
		{"found again", at(2, 1, Alive, "b:1"), false},
		{"silent", at(2, 1, Silent, "b:1"), true},
		{"alive again", at(2, 1, Alive, "b:1"), true},
		{"a later start elsewhere", at(2, 3, Alive, "b:2"), true},
		{"the end of an earlier start", at(2, 1, Silent, "b:1"), false},
		{"the end of a start that was never seen", at(2, 4, Left, "b:3"), false},
		{"left", at(2, 3, Left, "b:2"), true},
	} {
		before := b.hosts[step.news.UUID]
		if got := b.update(step.news); got != step.wantChanged {
			t.Errorf("%s: changed is %v, want %v", step.what, got, step.wantChanged)
		}
		if want := step.news; step.wantChanged && b.hosts[want.UUID] != want {
			t.Errorf("%s: the table has %+v", step.what, b.hosts[want.UUID])
		} else if !step.wantChanged && b.hosts[want.UUID] != before {
			t.Errorf("%s: the table changed to %+v", step.what, b.hosts[want.UUID])
		}
	}
	for n := range 2 * maxHosts {
		b.update(at(byte(n), 1, Alive, "x:1"))
	}
	if len(b.hosts) > maxHosts {
		t.Errorf("%d hosts in the table, want at most %d", len(b.hosts), maxHosts)
	}
}

func TestSeeker(t *testing.T) {
	s, now := newJoinScheduler(), time.Unix(1, 0)
	alive := map[id.UUID]bool{}
	addrsToJoin := func() []string { return s.addrsToJoin(now, func(u id.UUID) bool { return alive[u] }) }
	expect := func(what string, want ...string) {
		t.Helper()
		if got := addrsToJoin(); !slices.Equal(got, want) {
			t.Errorf("%s: got addresses %q, want %q", what, got, want)
		}
	}
	expect("no hosts are expected")
	list := []ExpectedHost{{UUID: uuid(2), Addrs: []string{"b:1", "f:1"}}, {UUID: uuid(3), Addrs: []string{"c:1", "f:1"}}}
	s.setExpected(now, list)
	expect("at once, each address once", "b:1", "f:1", "c:1")
	expect("too early")
	var waits []time.Duration
	for range 8 {
		wait := s.nextDelay(now)
		waits = append(waits, wait)
		now = now.Add(wait)
		if len(addrsToJoin()) == 0 {
			t.Fatalf("no retry after %v", wait)
		}
	}
	if waits[0] != minJoinBackoff || waits[7] != maxJoinBackoff || !slices.IsSorted(waits) {
		t.Errorf("waits %v, want %v growing to %v", waits, minJoinBackoff, maxJoinBackoff)
	}
	alive[uuid(2)] = true
	s.setExpected(now, []ExpectedHost{list[0], {UUID: uuid(3), Connected: true, Addrs: []string{"c:1"}}})
	expect("expected hosts changed: only the missing one, at once", "c:1")
	s.setExpected(now, []ExpectedHost{list[0], {UUID: uuid(3), Connected: true, Addrs: []string{"c:1"}}})
	expect("same hosts again: the backoff is not reset")
	alive[uuid(3)] = true
	expect("all hosts are alive")
	if got := s.nextDelay(now); got != idleInterval {
		t.Errorf("next check after %v although all hosts are alive, want %v", got, idleInterval)
	}
	alive[uuid(2)] = false
	expect("one is lost: at once", "b:1", "f:1")
}

// A connected host that is missing from gossip is reported once, and so is its recovery.
func TestBlocked(t *testing.T) {
	s, now := newJoinScheduler(), time.Unix(1, 0)
	alive := false
	changes := func() []blockage { return s.blocked(now, func(id.UUID) bool { return alive }) }
	host := ExpectedHost{UUID: uuid(2), Dnode: 2}
	s.setExpected(now, []ExpectedHost{host})
	now = now.Add(time.Hour)
	if got := changes(); len(got) > 0 {
		t.Errorf("a host that is down: %v", got)
	}
	host.Connected = true
	s.setExpected(now, []ExpectedHost{host})
	if got := changes(); len(got) > 0 {
		t.Errorf("only just connected: %v", got)
	}
	now = now.Add(s.nextDelay(now))
	if got := changes(); len(got) != 1 || got[0].recovered {
		t.Errorf("after %v: %v, want one blockage", blockedAfter, got)
	}
	now = now.Add(time.Hour)
	if got := changes(); len(got) > 0 {
		t.Errorf("blockage reported twice: %v", got)
	}
	alive = true
	if got := changes(); len(got) != 1 || !got[0].recovered {
		t.Errorf("host is alive again: got %v, want one recovery", got)
	}
	if got := changes(); len(got) > 0 {
		t.Errorf("recovery reported twice: %v", got)
	}
}

// FuzzTags checks that any host that parseTags accepts has a valid identity, can be dialled, and
// survives a round trip through encodeTags.
func FuzzTags(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	c := Config{Cluster: 7, UUID: uuid(2), Dnode: 2, EndPoint: "b:6030", Start: 3}
	own := encodeTags(c)
	f.Add(own[tagCluster], own[tagUUID], own[tagDnode], own[tagEndPoint], own[tagStart])
	f.Add("8", own[tagUUID], "0", "b:0", "-1")
	f.Fuzz(func(t *testing.T, cluster, u, dnode, endPoint, start string) {
		h, err := parseTags(map[string]string{tagCluster: cluster, tagUUID: u, tagDnode: dnode, tagEndPoint: endPoint, tagStart: start}, 7)
		if err != nil {
			return
		}
		again := encodeTags(Config{Cluster: 7, UUID: h.UUID, Dnode: h.Dnode, EndPoint: h.EndPoint, Start: h.Start})
		same, err := parseTags(again, 7)
		if err != nil || same != h || h.UUID.IsZero() || h.Dnode == 0 || len(AddrsFor(h.EndPoint, 1, 0)) != 1 {
			t.Errorf("accepted %+v, which reads back as %+v, %v", h, same, err)
		}
	})
}
