package command

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// test/sim/pipes checks random statements in several layouts. These tests cover the other kinds of accounts, and upgrades.

var (
	readA, readB = meta.Grant{Database: "a", Read: true}, meta.Grant{Database: "b", Read: true}
	disable      = AlterUser{Name: "u", Account: Account{Enable: new(false)}}
	enable       = AlterUser{Name: "u", Account: Account{Enable: new(true)}}
	promoteU     = AlterUser{Name: "u", Account: Account{Super: new(true)}}
)

// sendUsers delivers one offer of c. It reports whether a password is held.
func (c *pipeFixture) sendUsers(sink *pipeFixture, account meta.User) (anyHeld bool) {
	c.t.Helper()
	offer := c.UserOffer(c.Pipes[0])
	if drops := PlanDrops(sink.View, offer.Dropped); len(drops.Dropped) > 0 {
		sink.mustApply(drops)
	}
	for _, u := range offer.Users {
		plan, changes, held := meta.Importer{View: sink.View, Account: account, UserOffer: offer}.Plan(u)
		if changes {
			sink.mustApply(ImportUser{plan})
		}
		anyHeld = anyHeld || held != ""
	}
	return anyHeld
}

// acceptAll lets the pipe carry the grants on the databases that are newer than it.
func (c *pipeFixture) acceptAll() { c.mustApply(AlterPipe{"ab", PipeChange{Merge: new(true)}}) }

var asRoot = meta.User{Name: meta.Root, Super: true}

// sharedAccount returns a source and a sink of level l. Both have the account u, which reads database a.
func sharedAccount(t *testing.T, l level.Level) (source, sink *pipeFixture) {
	source, sink = newPipeFixture(t, t0), newPipeFixture(t, t0.Add(time.Hour))
	for i, c := range []*pipeFixture{source, sink} {
		c.Level, c.Cluster.ID = l, id.Cluster(i+1)
		c.acceptAll()
	}
	sink.mustApply(AddSources{Database: "a", Clusters: []id.Cluster{1}})
	source.mustApply(CreateUser{Name: "u", Hash: hashOf("A")}, GrantRights{"u", readA})
	if l.Has(level.Seventh) {
		source.sendUsers(sink, asRoot)
	} else {
		u, _ := source.User("u")
		sink.mustApply(AdoptUser{u})
	}
	return source, sink
}

// accessText describes the account u. The letter is that of hashOf.
func (c *pipeFixture) accessText() string {
	u, exists := c.User("u")
	if !exists {
		return "no user"
	}
	password := map[string]string{hashOf("A"): "A", hashOf("B"): "B", hashOf("C"): "C"}[u.Hash]
	return fmt.Sprint(password, " ", map[bool]string{false: "disabled "}[u.Enabled], c.grantsText())
}

func TestWhatAPipeChangesInAnAccount(t *testing.T) {
	reset, resetAtSink := AlterUser{Name: "u", Hash: hashOf("B")}, AlterUser{Name: "u", Hash: hashOf("C")}
	for name, c := range map[string]struct {
		atSink, atSource []Command
		want             string
		held             bool
	}{
		"password":         {nil, []Command{reset}, "B a.*:r", false},
		"dropped database": {nil, []Command{DropDatabase{Name: "a"}}, "A a.*:r", false},
		"then a password":  {nil, []Command{DropDatabase{Name: "a"}, reset}, "B a.*:r", false},
		"then a REVOKE":    {nil, []Command{DropDatabase{Name: "a"}, RevokeRights{"u", readA}}, "A ", false},
		"impossible name": {
			nil, []Command{RevokeRights{"u", meta.Grant{Database: "a", Table: strings.Repeat("t", 999), Of: "s", Write: true}}, disable},
			"A disabled a.*:r", false,
		},
		"created again":     {nil, []Command{DropUser{"u"}, CreateUser{Name: "u", Hash: hashOf("B")}}, "B ", false},
		"restored":          {nil, []Command{DropUser{"u"}, RestoreUser{User: CreateUser{Name: "u", Hash: hashOf("A")}}}, "A ", false},
		"administrator":     {[]Command{promoteU}, []Command{reset}, "A a.*:r", true},
		"dropped anyway":    {[]Command{promoteU}, []Command{DropUser{"u"}}, "no user", false},
		"serves a pipe":     {[]Command{AlterUser{Name: "u", Account: Account{ImportUsers: new(true)}}}, []Command{reset}, "A a.*:r", true},
		"own grant":         {[]Command{GrantRights{"u", readB}}, []Command{reset}, "A a.*:r b.*:r", true},
		"source promotes":   {nil, []Command{promoteU, reset, disable}, "A disabled a.*:r", true},
		"sink has disabled": {[]Command{disable}, []Command{disable, enable}, "A disabled a.*:r", false},
		"thief at the source": {
			[]Command{resetAtSink}, []Command{AlterUser{Name: "u", Hash: hashOf("B"), Replaces: hashOf("A")}}, "C a.*:r", false,
		},
		"thief at the sink": {
			[]Command{AlterUser{Name: "u", Hash: hashOf("C"), Replaces: hashOf("A")}}, []Command{reset}, "B a.*:r", false,
		},
		"own account": {
			[]Command{DropUser{"u"}, CreateUser{Name: "u", Hash: hashOf("C")}},
			[]Command{GrantRights{"u", readB}, reset, disable, DropUser{"u"}}, "C ", false,
		},
		"database outside the pipe": {
			[]Command{GrantRights{"u", meta.Grant{Database: "log", Read: true}}},
			[]Command{RevokeRights{"u", meta.Grant{Database: "log", Read: true}}}, "A a.*:r log.*:r", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			source, sink := sharedAccount(t, level.Newest)
			sink.mustApply(c.atSink...)
			source.mustApply(c.atSource...)
			for range 2 {
				if held := source.sendUsers(sink, asRoot); sink.accessText() != c.want || held != c.held {
					t.Fatalf("got %q and held %t, want %q and %t", sink.accessText(), held, c.want, c.held)
				}
			}
		})
	}
}

func TestRevokeAfterReplicate0ReachesOnlyTheCopy(t *testing.T) {
	for feeder, want := range map[id.Cluster]string{1: "A ", 3: "A a.*:r"} {
		source, sink := sharedAccount(t, level.Newest)
		mutableDatabase(sink.View, "a").Sources = []id.Cluster{feeder}
		source.mustApply(SetReplicate{Database: "a"}, RevokeRights{"u", readA}, GrantRights{"u", meta.Grant{Database: "a", Write: true}})
		if source.sendUsers(sink, asRoot); sink.accessText() != want {
			t.Errorf("cluster %d has fed the database: got %q, want %q", feeder, sink.accessText(), want)
		}
	}
}

func TestRevokeOnAllStaysWithinThePipesDatabases(t *testing.T) {
	source, sink := sharedAccount(t, level.Newest)
	limited := meta.User{Name: "mirror", Grants: []meta.Grant{{Database: "a", Replicate: true}}}
	sink.mustApply(GrantRights{"u", readB})
	for _, step := range []struct {
		command Command
		want    string
	}{{RevokeRights{"u", meta.Grant{Read: true}}, "A b.*:r"}, {GrantRights{"u", readA}, "A a.*:r b.*:r"}} {
		source.mustApply(step.command)
		if source.sendUsers(sink, limited); sink.accessText() != step.want {
			t.Errorf("after %+v: got %q, want %q", step.command, sink.accessText(), step.want)
		}
	}
}

func TestHeldPasswordIsAskedForOnce(t *testing.T) {
	a, b := sharedAccount(t, level.Newest)
	for _, c := range []*pipeFixture{a, b} {
		c.mustApply(GrantRights{"u", meta.Grant{Database: "a", Replicate: true}})
	}
	a.mustApply(AlterUser{Name: "u", Hash: hashOf("B")})
	if !a.sendUsers(b, asRoot) {
		t.Fatal("the password of a pipe's account is not held")
	}
	b.mustApply(AlterUser{Name: "u", Hash: hashOf("C")})
	if a.sendUsers(b, asRoot) || b.sendUsers(a, asRoot) {
		t.Error("a password is still held after the remedy")
	}
}

func TestPipeCannotDropTheSinksAdministrator(t *testing.T) {
	c := newPipeFixture(t, t0)
	c.mustApply(CreateUser{Name: "boss", Hash: testHash, Account: Account{Super: new(true)}})
	for _, u := range c.Users {
		c.mustApply(ImportDrops{[]meta.DroppedUser{{Name: u.Name, Identity: u.Identities()[0]}}})
	}
	if len(c.Users) != 2 {
		t.Errorf("got the accounts %+v, want boss and root", c.Users)
	}
}

// An upgrade changes no account. The statements after it reach the earlier copies.
func TestUpgradeOfCopiedAccounts(t *testing.T) {
	for name, c := range map[string]struct {
		atSource, atSink, later []Command
		want                    string
	}{
		"dropped at the source":  {[]Command{DropUser{"u"}}, nil, nil, "A a.*:r"},
		"dropped at the sink":    {nil, []Command{DropUser{"u"}}, []Command{GrantRights{"u", readB}}, "no user"},
		"revoked at the sink":    {nil, []Command{RevokeRights{"u", readA}}, nil, "A "},
		"disabled at the sink":   {nil, []Command{disable}, []Command{disable, enable}, "A disabled a.*:r"},
		"passwords differ":       {[]Command{AlterUser{Name: "u", Hash: hashOf("B")}}, nil, nil, "A a.*:r"},
		"dropped after upgrade":  {nil, []Command{AlterUser{Name: "u", Hash: hashOf("C")}}, []Command{DropUser{"u"}}, "no user"},
		"REVOKE that is retried": {[]Command{RevokeRights{"u", readA}}, nil, []Command{RevokeRights{"u", readA}}, "A "},
		"granted again": {
			nil, []Command{RevokeRights{"u", readA}, GrantRights{"u", readA}},
			[]Command{RevokeRights{"u", readA}, GrantRights{"u", readA}}, "A a.*:r",
		},
	} {
		t.Run(name, func(t *testing.T) {
			source, sink := sharedAccount(t, level.Sixth)
			source.mustApply(c.atSource...)
			sink.mustApply(c.atSink...)
			source.mustApply(SetLevel{Level: level.Newest})
			sink.mustApply(SetLevel{Level: level.Newest})
			source.sendUsers(sink, asRoot)
			source.mustApply(c.later...)
			if source.sendUsers(sink, asRoot); sink.accessText() != c.want {
				t.Errorf("got %q, want %q", sink.accessText(), c.want)
			}
		})
	}
}

func TestRestoredAccountStaysTheSame(t *testing.T) {
	original, sink := sharedAccount(t, level.Newest)
	u, _ := original.User("u")
	restore := RestoreUser{User: creationOf(u), Grants: u.Grants}

	restored := newPipeFixture(t, t0.Add(48*time.Hour))
	restored.mustApply(restore)
	restored.sendUsers(sink, asRoot)
	restored.mustApply(AlterUser{Name: "u", Hash: hashOf("B")}, DropUser{"u"})
	if restored.sendUsers(sink, asRoot); sink.accessText() != "no user" {
		t.Fatalf("after a restore and a drop: got %q", sink.accessText())
	}

	rebuilt := newPipeFixture(t, t0.Add(96*time.Hour))
	restore.Created, restore.Sharing = u.Created, u.Sharing
	rebuilt.mustApply(restore)
	rebuilt.sendUsers(sink, asRoot)
	if sink.sendUsers(rebuilt, asRoot); sink.accessText() != "no user" || rebuilt.accessText() != "no user" {
		t.Errorf("a rebuild has undone the drop: got %q and %q", sink.accessText(), rebuilt.accessText())
	}
}

func TestAccountIsCreatedAgainWithASlowClock(t *testing.T) {
	slow, fast := sharedAccount(t, level.Newest)
	fast.mustApply(DropUser{"u"})
	fast.sendUsers(slow, asRoot)
	slow.mustApply(CreateUser{Name: "u", Hash: hashOf("B")})
	if slow.sendUsers(fast, asRoot); fast.accessText() != "B " {
		t.Errorf("got %q, want the new account", fast.accessText())
	}
}

func TestOutdatedImportIsRejected(t *testing.T) {
	source, sink := sharedAccount(t, level.Newest)
	source.mustApply(AlterUser{Name: "u", Hash: hashOf("B")})
	plan, _, _ := meta.Importer{View: sink.View, Account: asRoot}.Plan(source.UserOffer(source.Pipes[0]).Users[0])
	sink.mustApply(GrantRights{"u", readB})
	sink.mustReject(ImportUser{plan}, "was changed by another statement")
}

func TestEvictedRevokeStaysInEffect(t *testing.T) {
	a, b := sharedAccount(t, level.Newest)
	a.mustApply(RevokeRights{"u", readA})
	b.mustApply(RevokeRights{"u", readB})
	for i := range meta.MaxRemovals {
		a.mustApply(RevokeRights{"u", meta.Grant{Database: "b", Table: fmt.Sprint("t", i), Read: true}})
	}

	exchange := func() []meta.User {
		b.sendUsers(a, asRoot)
		a.sendUsers(b, asRoot)
		return a.Users
	}
	settled := exchange()
	u, _ := a.User("u")
	if len(u.Sharing.Removals) != meta.MaxRemovals || a.grantsText() != "" || !reflect.DeepEqual(exchange(), settled) {
		t.Errorf("got %d removals and the grants %q, or the offers keep changing them", len(u.Sharing.Removals), a.grantsText())
	}
}

func TestOnlyALaterDropActsByName(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	for name, c := range map[string]struct {
		upgraded, droppedHere, created int64
		want                           bool
	}{
		"a namesake":                       {0, 0, 10, true},
		"one that is newer than the drop":  {0, 0, 30, true},
		"a drop from before the upgrade":   {25, 0, 10, false},
		"one that replaces a dropped name": {0, 28, 30, false},
		"one that was restored earlier":    {0, 5, 10, true},
	} {
		v := &meta.View{NamesakesSince: at(c.upgraded), Users: []meta.User{{Name: "ann", Created: at(c.created)}}}
		if c.droppedHere != 0 {
			v.DroppedUsers = []meta.DroppedUser{{Name: "ann", Identity: 2, At: at(c.droppedHere).UnixNano()}}
		}
		if _, got := v.DroppedBy(meta.DroppedUser{Name: "ann", Identity: 1, At: at(20).UnixNano(), ByName: true}); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// A sink below level 8 ignores ACK. It must not take the record of a REVOKE that names nothing else for an ENABLE 0.
func TestAckThroughAPipe(t *testing.T) {
	for _, sinkLevel := range []level.Level{level.Seventh, level.Eighth} {
		source, sink := sharedAccount(t, level.Eighth)
		sink.Level = sinkLevel
		for _, step := range []struct {
			command Command
			mayAck  bool
		}{
			{GrantRights{"u", meta.Grant{Database: "a", Ack: true}}, sinkLevel == level.Eighth},
			{RevokeRights{"u", meta.Grant{Ack: true}}, false},
		} {
			source.mustApply(step.command)
			source.sendUsers(sink, asRoot)
			u, _ := sink.User("u")
			if !u.Enabled || !u.MayRead("a", "", "") || u.MayAck("a", "", "") != step.mayAck || !sinkLevel.Has(level.Of(u)) {
				t.Errorf("level %d, after %+v: got %+v", sinkLevel, step.command, u)
			}
		}
	}
}
