package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// pipeFixture is a cluster with the databases a, b and log, and a pipe ab that selects all.
type pipeFixture struct {
	*meta.View
	t   *testing.T
	now time.Time
}

var toB = PipeChange{All: true, Hosts: []string{"b1:6041"}}

func newPipeFixture(t *testing.T, now time.Time) *pipeFixture {
	c := &pipeFixture{&meta.View{}, t, now}
	c.mustApply(BootstrapCluster{Cluster: 7, EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Level: level.Newest}, CreatePipe{Name: "ab", Change: toB})
	c.mustApply(plainDatabase("a"), plainDatabase("b"), plainDatabase("log"))
	return c
}

func plainDatabase(name string) Command {
	return onFirstDnode(name, "")
}

// tryApply applies a command. It checks that the previous View is not modified, and that a rejected
// command has no effect.
func (c *pipeFixture) tryApply(command Command) error {
	c.t.Helper()
	was, text := c.View, fmt.Sprint(c.View)
	c.View, c.now = was.Clone(), c.now.Add(time.Second)
	err := Envelope{At: c.now, Command: command}.Apply(c.View, 1, 1).Error()
	if fmt.Sprint(was) != text || err != nil && !reflect.DeepEqual(c.View, was) {
		c.t.Fatalf("%+v modified the previous View, or had an effect although rejected: %v", command, err)
	}
	return err
}

func (c *pipeFixture) mustApply(commands ...Command) {
	c.t.Helper()
	for _, command := range commands {
		if err := c.tryApply(command); err != nil {
			c.t.Fatalf("%+v: %v", command, err)
		}
	}
}

func (c *pipeFixture) mustReject(command Command, text string) {
	c.t.Helper()
	if err := c.tryApply(command); err == nil || !strings.Contains(err.Error(), text) {
		c.t.Errorf("%T: got %v, want %q", command, err, text)
	}
}

func TestPipeDatabaseSelection(t *testing.T) {
	c := newPipeFixture(t, t0)
	for _, step := range []struct {
		command Command
		want    string
	}{
		{CreatePipe{Name: "ab", Lenient: true}, "[a b]"},
		{SwitchPipe{"ab", true, []string{"a"}}, "[b]"},
		{AlterPipe{"ab", PipeChange{Databases: []string{"log"}}}, "[b log]"},
		{SwitchPipe{"ab", true, nil}, "[]"},
		{SwitchPipe{"ab", false, []string{"b", "a"}}, "[a b]"},
		{SwitchPipe{"ab", true, []string{"a"}}, "[b]"},
		{plainDatabase("c"), "[b]"},
		{SwitchPipe{"ab", false, nil}, "[a b c log]"},
		{SetReplicate{"b", false}, "[a c log]"},
		{DropPipe{Name: "ab"}, "[]"},
	} {
		c.mustApply(step.command)
		var shipped []string
		for _, db := range c.Databases {
			if pipes := c.PipesOf(db.Name); pipes != nil && pipes[0].Runs(db.Name) {
				shipped = append(shipped, db.Name)
			}
		}
		if got := fmt.Sprint(shipped); got != step.want {
			t.Errorf("after %+v: got %s, want %s", step.command, got, step.want)
		}
	}
	c.mustReject(SwitchPipe{Name: "ab"}, "Replication is not enabled")
}

func TestPipesAreBounded(t *testing.T) {
	c := newPipeFixture(t, t0)
	c.mustReject(CreatePipe{Name: "ab", Change: toB}, "already exists")
	c.mustReject(CreatePipe{Name: "ac"}, "0 sink hosts")
	c.mustReject(AlterPipe{"ab", PipeChange{Password: strings.Repeat("x", maxSinkBytes)}}, "of a sink must not exceed")
	c.mustReject(SwitchPipe{"ab", true, []string{"a", "typo"}}, "no database typo")
	numbers := map[uint64]bool{}
	for i := 1; i < maxPipes; i++ { // all at one index, as after tnode recover
		c.mustApply(CreatePipe{Name: fmt.Sprint("p", i), Change: toB})
	}
	for _, p := range c.Pipes {
		numbers[p.Number] = true
	}
	if len(numbers) != maxPipes {
		t.Errorf("got %d numbers for %d pipes", len(numbers), maxPipes)
	}
	c.mustReject(CreatePipe{Name: "more", Change: toB}, "too many pipes")
}

func TestSkipsOutliveTheirPipe(t *testing.T) {
	c := newPipeFixture(t, t0)
	skip := SkipEntries{meta.Skip{Pipe: "ab", Number: c.Pipes[0].Number, Group: 2, First: 7, Last: 9, Reason: strings.Repeat("東", maxSkipReason)}}
	c.mustApply(skip, skip, DropPipe{Name: "ab"}, CreatePipe{Name: "ab", Change: toB})
	c.mustReject(skip, "no such task")
	if len(c.Skips) != 1 || c.Skips[0].At.IsZero() || c.Skips[0].Reason != strings.Repeat("東", maxSkipReason/3) {
		t.Errorf("got %+v, want one skip with a time and a truncated reason", c.Skips)
	}
}

func TestChangingSinkHostsKeepsHTTPSAndResetsKnownSink(t *testing.T) {
	c := newPipeFixture(t, t0)
	learn := LearnSink{"ab", []string{"https://b1:6041"}, meta.KnownSink{Cluster: 8}}
	c.mustApply(AlterPipe{"ab", PipeChange{Hosts: learn.Given, Password: "p"}}, learn, AlterPipe{"ab", toB})
	if got := c.Pipes[0].Known; !got.Equal(learn.Known) {
		t.Errorf("with the same host: got %v, want %v", got, learn.Known)
	}
	c.mustApply(AlterPipe{"ab", PipeChange{Hosts: []string{"c1:6041"}, Password: "p"}}, learn)
	if p := c.Pipes[0]; p.Sink.URLs[0] != "https://c1:6041" || p.Known.Cluster != 0 {
		t.Errorf("with another host: got %v and %v", p.Sink.URLs, p.Known)
	}
}

// grantsText formats the grants of the user u.
func (c *pipeFixture) grantsText() string {
	u, exists := c.User("u")
	if !exists {
		return "no user"
	}
	var text []string
	for _, g := range u.Grants {
		text = append(text, g.String()+":"+map[bool]string{true: "r"}[g.Read]+map[bool]string{true: "w"}[g.Write])
	}
	return strings.Join(text, " ")
}

func TestPipeDoesNotRestoreRemovedUsersOrGrants(t *testing.T) {
	a, b := newPipeFixture(t, t0.Add(time.Hour)), newPipeFixture(t, t0)
	a.Level, b.Level = level.Sixth, level.Sixth // removals do not travel yet
	a.acceptAll()
	b.acceptAll()
	user, read := CreateUser{Name: "u", Hash: testHash}, meta.Grant{Database: "a", Read: true}
	for _, step := range []struct {
		at       *pipeFixture
		command  Command
		atA, atB string
	}{
		{a, user, "", ""},
		{a, GrantRights{"u", meta.Grant{Database: "a", Read: true, Write: true}}, "a.*:rw", "a.*:rw"},
		{b, RevokeRights{"u", read}, "a.*:rw", "a.*:w"},
		{a, GrantRights{"u", meta.Grant{Read: true}}, "*.*:r a.*:rw", "a.*:w"},
		{b, GrantRights{"u", read}, "*.*:r a.*:rw", "*.*:r a.*:rw"},
		{a, DropDatabase{Name: "a"}, "*.*:r", "*.*:r a.*:rw"},
		{a, plainDatabase("a"), "*.*:r", "*.*:r a.*:rw"},
		{a, DropUser{"u"}, "no user", "*.*:r a.*:rw"},
		{a, user, "", "*.*:r a.*:rw"}, // a new account of the same name
		{b, DropUser{"u"}, "", ""},
		{b, GrantRights{"u", meta.Grant{Database: "log", Read: true}}, "", "log.*:r"}, // no pipe selects the database
		{b, DropUser{"u"}, "", "no user"},
	} {
		step.at.mustApply(step.command)
		for _, direction := range [][2]*pipeFixture{{a, b}, {b, a}} {
			for _, u := range direction[0].UserOffer(a.Pipes[0]).Users {
				direction[1].mustApply(AdoptUser{u})
			}
		}
		if a.grantsText() != step.atA || b.grantsText() != step.atB {
			t.Fatalf("after %#v: got %q and %q, want %q and %q", step.command, a.grantsText(), b.grantsText(), step.atA, step.atB)
		}
	}
	b.mustReject(AdoptUser{meta.User{Name: "v", Hash: testHash, Grants: []meta.Grant{{Table: "t", Read: true}}}}, "the grant has no privileges")
	for i := range maxGrantTombstones + 1 {
		addGrantTombstone(b.View, meta.User{Name: fmt.Sprint(i)}, meta.Grant{}, b.now)
	}
	if _, lacks := b.MissingUser(a.UserOffer(a.Pipes[0]).Users[0]); lacks || len(b.GrantTombstones) != maxGrantTombstones {
		t.Errorf("with %d tombstones, the user would be imported again: %t", len(b.GrantTombstones), lacks)
	}
}

func TestGrantOnUnreplicatedDatabaseIsNotImported(t *testing.T) {
	c := newPipeFixture(t, t0)
	grants := []meta.Grant{{Database: "a", Read: true}, {Database: "b", Read: true}}
	c.mustApply(SetReplicate{"a", false}, AdoptUser{meta.User{Name: "u", Hash: testHash, Created: t0, Grants: grants}})
	if got := c.grantsText(); got != "b.*:r" {
		t.Errorf("got %q, want b.*:r", got)
	}
}

func TestPipeWithCARejectsHTTP(t *testing.T) {
	c := newPipeFixture(t, t0)
	c.mustReject(AlterPipe{"ab", PipeChange{CA: new("pem"), Password: "p"}}, "are not encrypted")
	c.mustApply(AlterPipe{"ab", PipeChange{CA: new("pem"), Hosts: toB.Hosts, Password: "p"}})
	c.mustReject(AlterPipe{"ab", PipeChange{Hosts: []string{"http://b1:6041"}, Password: "p"}}, "are not encrypted")
}

func TestSchemaOwner(t *testing.T) {
	c := newPipeFixture(t, t0)
	created := c.SchemaOwner("a").Created
	ownerRecord := func(term uint64, created int64, cluster id.Cluster) Command {
		return SetSchemaOwner{"a", meta.SchemaOwner{Term: term, Created: created, Cluster: cluster}}
	}
	for _, step := range []struct {
		name    string
		command Command
		owner   id.Cluster
		owns    bool
	}{
		{"a newer database loses", ownerRecord(0, created+1, 9), 7, true},
		{"the larger ID breaks a tie", ownerRecord(0, created, 8), 8, false},
		{"an older database wins", ownerRecord(0, created-1, 5), 5, false},
		{"a stopped pipe counts", SwitchPipe{Name: "ab", Stop: true}, 5, false},
		{"ownership is taken", SetSchemaOwner{Database: "a"}, 7, true},
		{"the former owner's greeting is stale", ownerRecord(0, created-1, 5), 7, true},
		{"a higher term wins", ownerRecord(3, created+1, 6), 6, false},
		{"no outgoing pipe", SetReplicate{"a", false}, 6, true},
		{"outgoing pipe again", SetReplicate{"a", true}, 6, false},
		{"dropping the last pipe clears the record", DropPipe{Name: "ab"}, 7, true},
	} {
		c.mustApply(step.command)
		if got, owns := c.SchemaOwner("a"), c.OwnsSchema("a"); got.Cluster != step.owner || owns != step.owns {
			t.Fatalf("%s: got owner %v and OwnsSchema %t, want cluster %d and %t", step.name, got, owns, step.owner, step.owns)
		}
	}
}

func TestChangingSinkRequiresPassword(t *testing.T) {
	c := newPipeFixture(t, t0)
	first := PipeChange{Hosts: []string{"https://b1:6041"}, User: "u", Password: "secret", CA: new("pem")}
	for _, change := range []PipeChange{
		{Hosts: []string{"evil:6041"}}, {Hosts: []string{"b1:6041", "evil:6041"}}, {Hosts: []string{"b1:6042"}},
		{Hosts: []string{"http://b1:6041"}, CA: new("")}, {CA: new("other")}, {CA: new("")}, {User: "root"},
	} {
		c.mustApply(AlterPipe{"ab", first}, AlterPipe{"ab", PipeChange{Hosts: first.Hosts, User: first.User, CA: first.CA}})
		c.mustReject(AlterPipe{"ab", change}, "needs its password again")
		change.Password = "again"
		c.mustApply(AlterPipe{"ab", change})
	}
}

func TestPipePasswordIsEncrypted(t *testing.T) {
	c := newPipeFixture(t, t0)
	c.Cluster.Secret = peer.Secret{1}
	alter := func(password string) Command {
		return EncryptPipePassword(c.Cluster, AlterPipe{"ab", PipeChange{Password: password}})
	}
	want := func(password string) {
		t.Helper()
		stored, err := json.Marshal(c.View)
		var joined meta.View // as another host receives it
		if err != nil || json.Unmarshal(stored, &joined) != nil || bytes.Contains(stored, []byte(password)) {
			t.Fatalf("got %s, %v; want a View without the password", stored, err)
		}
		if got := joined.SinkOf(joined.Pipes[0]).Password; got != password {
			t.Fatalf("got the password %q, want %q", got, password)
		}
	}
	c.mustApply(alter("first password"))
	want("first password")

	concurrent, late := alter("second password"), alter("third password")
	c.mustApply(ChangeSecret{peer.Secret{2}})
	want("first password")
	c.mustApply(concurrent, EndSecret{1})
	want("second password")
	c.mustReject(late, "retry the statement")

	c.mustApply(ChangeSecret{peer.Secret{3}}, EndSecret{2})
	c.mustApply(Recover{MetadataHost: 1})
	want("second password")
}

// The owner repeats its claim, and the other cluster takes over before a handshake has delivered
// that claim.
func TestTakeoverWinsOverUndeliveredClaims(t *testing.T) {
	cluster := func(n id.Cluster) *meta.View {
		return &meta.View{Cluster: meta.Cluster{ID: n}, Databases: []meta.Database{{Name: "d", Created: time.Unix(int64(n), 0)}}}
	}
	claim := func(v *meta.View) { SetSchemaOwner{Database: "d"}.apply(v, time.Time{}) }
	greet := func(from, to *meta.View) {
		SetSchemaOwner{Database: "d", Owner: from.SchemaOwner("d")}.apply(to, time.Time{})
	}
	owner, other := cluster(1), cluster(2)
	greet(owner, other)
	for repetitions := range 4 {
		for range repetitions {
			claim(owner)
		}
		claim(other)
		greet(owner, other)
		greet(other, owner)
		if got, want := [2]id.Cluster{owner.SchemaOwner("d").Cluster, other.SchemaOwner("d").Cluster}, other.Cluster.ID; got != [2]id.Cluster{want, want} {
			t.Fatalf("after %d repetitions the clusters name the owners %v, want %d", repetitions, got, want)
		}
		owner, other = other, owner
	}
}
