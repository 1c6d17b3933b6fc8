package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// viewWithUser returns a cluster with the databases plant and ship and the user joe.
func viewWithUser(t *testing.T) *meta.View {
	t.Helper()
	v := &meta.View{}
	for i, c := range []Command{
		bootstrap,
		onFirstDnode("plant", ""),
		onFirstDnode("ship", ""),
		CreateUser{Name: "joe", Hash: testHash},
	} {
		v.Index++
		if r := c.apply(v, t0); r.Err != nil {
			t.Fatal(i, r.Err)
		}
	}
	return v
}

// Each case lists the privileges after its commands: r, w and s for read, write and see. They are
// given for plant, the super table plant.pumps, its child table plant.p1, and ship.
func TestGrantsAndRevokes(t *testing.T) {
	read, write := meta.Grant{Read: true}, meta.Grant{Write: true}
	all := meta.Grant{Read: true, Write: true}
	on := func(g meta.Grant, database, table, of string) meta.Grant {
		g.Database, g.Table, g.Of = database, table, of
		return g
	}
	grant := func(g meta.Grant) Command { return GrantRights{User: "joe", Grant: g} }
	revoke := func(g meta.Grant) Command { return RevokeRights{User: "joe", Grant: g} }
	for _, c := range []struct {
		name     string
		commands []Command
		want     string // plant, plant.pumps, plant.p1, ship
		refused  uint16 // error code of the last command
	}{
		{"nothing", nil, "- - - -", 0},
		{"a database", []Command{grant(on(read, "plant", "", ""))}, "rs rs rs -", 0},
		{"everything", []Command{grant(all)}, "rws rws rws rws", 0},
		{"a super table and its child tables", []Command{grant(on(write, "plant", "pumps", ""))}, "s ws ws -", 0},
		{"one child", []Command{grant(on(read, "plant", "p1", "pumps"))}, "s - rs -", 0},
		{"grants accumulate", []Command{grant(on(read, "plant", "", "")), grant(on(write, "plant", "", ""))}, "rws rws rws -", 0},
		{"partial revoke", []Command{grant(on(all, "plant", "", "")), revoke(on(write, "plant", "", ""))}, "rs rs rs -", 0},
		{"revoke removes narrower grants", []Command{
			grant(on(read, "plant", "p1", "pumps")), grant(on(read, "plant", "pumps", "")), revoke(on(all, "plant", "", "")),
		}, "- - - -", 0},
		{"revoke on a super table covers its child tables", []Command{grant(on(read, "plant", "p1", "pumps")), revoke(on(read, "plant", "pumps", ""))}, "- - - -", 0},
		{"revoke under a database grant is rejected", []Command{grant(on(read, "plant", "", "")), revoke(on(read, "plant", "p1", "pumps"))}, "rs rs rs -", errcode.Conflict},
		{"revoke under a super table grant is rejected", []Command{grant(on(read, "plant", "pumps", "")), revoke(on(read, "plant", "p1", "pumps"))}, "s rs rs -", errcode.Conflict},
		{"no such database", []Command{grant(on(read, "plan", "", ""))}, "- - - -", errcode.NoDatabase},
		{"a grant of nothing", []Command{grant(on(meta.Grant{}, "plant", "", ""))}, "- - - -", errcode.Invalid},
		{"no such user", []Command{GrantRights{User: "jo", Grant: read}}, "- - - -", errcode.InvalidUser},
		{"database dropped and recreated", []Command{
			grant(on(all, "plant", "", "")), DropDatabase{Name: "plant"}, onFirstDnode("plant", ""),
		}, "- - - -", 0},
		{"table dropped", []Command{
			grant(on(all, "plant", "pumps", "")), grant(on(read, "plant", "p1", "pumps")), ForgetTables{Database: "plant", Tables: []string{"pumps"}},
		}, "- - - -", 0},
		{"user dropped and recreated", []Command{grant(all), DropUser{Name: "joe"}, CreateUser{Name: "joe", Hash: testHash}}, "- - - -", 0},
		{"database owner", []Command{DropDatabase{Name: "ship"}, onFirstDnode("ship", "joe")}, "- - - rws", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewWithUser(t)
			var last meta.Result
			for _, x := range c.commands {
				v.Index++
				last = x.apply(v, t0)
			}
			if got := last.Error(); c.refused == 0 && got != nil || c.refused != 0 && !errors.Is(got, &meta.Error{Code: c.refused}) {
				t.Errorf("got %v, want code %#x", got, c.refused)
			}
			joe, _ := v.User("joe")
			var got []string
			for _, x := range [][3]string{{"plant"}, {"plant", "pumps"}, {"plant", "p1", "pumps"}, {"ship"}} {
				may := ""
				for _, p := range []struct {
					letter string
					may    bool
				}{{"r", joe.MayRead(x[0], x[1], x[2])}, {"w", joe.MayWrite(x[0], x[1], x[2])}, {"s", joe.MaySee(x[0], x[1], x[2])}} {
					if p.may {
						may += p.letter
					}
				}
				if may == "" {
					may = "-"
				}
				got = append(got, may)
			}
			if s := strings.Join(got, " "); s != c.want {
				t.Errorf("joe may %s, want %s", s, c.want)
			}
			if err := v.Check(); err != nil {
				t.Error(err)
			}
		})
	}
}

// Grants are sent to every host on every change, so their number must be bounded.
func TestGrantsAreBounded(t *testing.T) {
	v := viewWithUser(t)
	for i := range maxGrants {
		if r := (GrantRights{User: "joe", Grant: meta.Grant{Database: "plant", Table: fmt.Sprintf("t%05d", i), Read: true}}).apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if r := (GrantRights{User: "joe", Grant: meta.Grant{Database: "plant", Table: "more", Read: true}}).apply(v, t0); r.Err == nil {
		t.Error("a grant beyond maxGrants was accepted")
	}
}

// User.Default tracks the default password for any account, even if that password is set again.
func TestDefaultPasswordFlag(t *testing.T) {
	v := viewWithUser(t)
	for _, c := range []struct {
		command Command
		user    string
		want    bool
	}{
		{AlterUser{Name: "root", Hash: testHash}, "root", false},
		{AlterUser{Name: "root", Hash: testHash, Default: true}, "root", true},
		{AlterUser{Name: "joe", Account: Account{Enable: new(bool)}}, "joe", false},
		{CreateUser{Name: "ann", Hash: testHash, Default: true}, "ann", true},
	} {
		if r := c.command.apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
		if u, _ := v.User(c.user); u.Default != c.want {
			t.Errorf("after %+v: got Default %v", c.command, u.Default)
		}
	}
}

// Root cannot be disabled, dropped or restricted, so the cluster always has a super user.
func TestRootCannotBeLockedOut(t *testing.T) {
	v := viewWithUser(t)
	for _, c := range []Command{
		AlterUser{Name: "root", Account: Account{Super: new(false)}},
		AlterUser{Name: "root", Account: Account{Enable: new(bool)}}, DropUser{Name: "root"}, RevokeRights{User: "root", Grant: meta.Grant{Read: true}},
	} {
		if r := c.apply(v, t0); r.Err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}

func TestAdministrator(t *testing.T) {
	promote := AlterUser{Name: "joe", Account: Account{Super: new(true)}}
	demote := AlterUser{Name: "joe", Account: Account{Super: new(false)}}
	if _, forbids := ProhibitionOf(demote); !forbids {
		t.Error("a demotion is no prohibition")
	}
	v := viewWithUser(t)
	after := func(c Command) meta.User {
		t.Helper()
		if r := c.apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
		u, _ := v.User("joe")
		return u
	}
	admin := after(promote)
	offered := meta.User{Name: "joe", Hash: testHash, Grants: []meta.Grant{{Insert: true}}}
	if _, missing := v.MissingUser(offered); missing || len(v.UserOffer(meta.Pipe{All: true}).Users) > 0 {
		t.Error("a pipe copies an administrator, or imports grants for one")
	}
	if former := after(demote); former.Retains(admin) || !former.ReadsLess(admin, "plant") {
		t.Error("running queries would outlast a demotion")
	}
}

func TestReplicatePrivilege(t *testing.T) {
	c := newPipeFixture(t, t0)
	want := func(database string, read, write, replicate bool) {
		t.Helper()
		u, _ := c.User("u")
		if u.MayRead(database, "t", "") != read || u.MayWrite(database, "t", "") != write || u.MayReplicate(database) != replicate {
			t.Fatalf("%s: got %+v, want read %v, write %v, replicate %v", database, u.Grants, read, write, replicate)
		}
	}
	c.mustApply(CreateUser{Name: "u", Hash: testHash}, GrantRights{"u", meta.Grant{Database: "a", Read: true, Write: true}})
	want("a", true, true, false)
	c.mustReject(GrantRights{"u", meta.Grant{Database: "b", Table: "t", Replicate: true}}, "on b.t")
	c.mustApply(GrantRights{"u", meta.Grant{Database: "b", Replicate: true}})
	want("b", true, true, true)
	c.mustReject(RevokeRights{"u", meta.Grant{Database: "b", Table: "t", Read: true}}, "would keep the privilege")

	// The creator of a database gets REPLICATE, which must not allow reads after REVOKE READ.
	c.mustApply(onFirstDnode("own", "u"))
	want("own", true, true, true)
	before, _ := c.User("u")
	c.mustApply(RevokeRights{"u", meta.Grant{Database: "own", Read: true}}, RevokeRights{"u", meta.Grant{Database: "b", Replicate: true}})
	c.mustApply(AdoptUser{before}) // a pipe must not restore revoked privileges
	want("own", false, true, false)
	want("b", false, false, false)
}

func TestSavedGrants(t *testing.T) {
	grace := func(id int64) meta.Grace { return meta.Grace{Dropped: id, Until: id + 100} }
	grant := func(table, of string) Command {
		return GrantRights{"joe", meta.Grant{Database: "plant", Table: table, Of: of, Read: true, Write: true}}
	}
	revoke := func(database, table string) Command {
		return RevokeRights{"joe", meta.Grant{Database: database, Table: table, Write: true}}
	}
	drop := func(table string, id int64) Command { return ForgetTables{"plant", []string{table}, grace(id)} }
	undrop := func(table string, id int64) Command {
		return ReleaseGrants{Database: "plant", Table: table, Dropped: id}
	}
	dropPlant, undropPlant := DropDatabase{"plant", grace(9)}, UndropDatabase{"plant", 9, "plant"}
	newPlant, undropAsOld := onFirstDnode("plant", ""), UndropDatabase{"plant", 9, "old"}
	all, t1 := grant("", ""), grant("t1", "")
	for _, c := range []struct {
		name     string
		commands []Command
		want     string
		saved    int
	}{
		{"database", []Command{all, t1, dropPlant, undropPlant}, "plant.*:rw plant.t1:rw", 0},
		{"new database", []Command{all, dropPlant, newPlant}, "", 1},
		{"database under another name", []Command{all, t1, dropPlant, newPlant, undropAsOld}, "old.*:rw old.t1:rw", 0},
		{"two databases with one id", []Command{all, dropPlant, newPlant, t1, dropPlant, UndropDatabase{"plant", 10, "plant"}}, "plant.t1:rw", 1},
		{"purged database", []Command{all, t1, drop("t1", 1), dropPlant, PurgeDatabase{"plant", 9}}, "", 0},
		{"no grace", []Command{all, DropDatabase{Name: "plant"}}, "", 0},
		{"table", []Command{t1, drop("t1", 1), undrop("t1", 1)}, "plant.t1:rw", 0},
		{"another table of that name", []Command{t1, drop("t1", 1), drop("t1", 2), undrop("t1", 2)}, "", 1},
		{"purged table", []Command{t1, drop("t1", 1), ReleaseGrants{Database: "plant", Table: "t1", Dropped: 1, Purge: true}}, "", 0},
		{"copy", []Command{t1, drop("t1", 1), ReleaseGrants{Database: "plant", Table: "t1", Dropped: 1, As: "t2"}}, "plant.t2:rw", 1},
		{"table stays dropped", []Command{t1, drop("t1", 9), dropPlant, undropPlant}, "", 1},
		{"table in a new database", []Command{t1, drop("t1", 1), dropPlant, newPlant, undrop("t1", 1)}, "", 1},
		{"table in a renamed database", []Command{
			t1, drop("t1", 1), dropPlant, undropAsOld, ReleaseGrants{Database: "old", Table: "t1", Dropped: 1},
		}, "old.t1:rw", 0},
		{"super table", []Command{
			grant("st", ""), grant("p1", "st"), grant("p2", "st"), drop("st", 1),
			ReleaseGrants{Database: "plant", Table: "st", Dropped: 1, Except: []string{"p2"}},
		}, "plant.p1:rw plant.st:rw", 1},
		{"revoked", []Command{t1, dropPlant, revoke("plant", ""), undropAsOld}, "old.t1:r", 0},
		{"revoked everywhere", []Command{t1, drop("t1", 1), revoke("", ""), undrop("t1", 1)}, "plant.t1:r", 0},
		{"part of it revoked", []Command{all, dropPlant, revoke("plant", "t1"), undropPlant}, "plant.*:r", 0},
		{"something else revoked", []Command{t1, dropPlant, revoke("plant", "t2"), revoke("ship", ""), undropPlant}, "plant.t1:rw", 0},
		{"new user", []Command{all, dropPlant, DropUser{"joe"}, CreateUser{Name: "joe", Hash: testHash}, undropPlant}, "", 0},
		{"grace period over", []Command{t1, drop("t1", 1), drop("t2", 200)}, "", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewWithUser(t)
			for i, command := range c.commands {
				before, saved := v, slices.Clone(v.SavedGrants)
				v = v.Clone()
				for j := range v.Databases {
					v.Databases[j].Ready = true
				}
				if r := command.apply(v, t0.Add(time.Duration(i)*time.Hour)); r.Err != nil {
					t.Fatalf("%+v: %v", command, r.Err)
				}
				if !slices.Equal(before.SavedGrants, saved) {
					t.Fatalf("%+v changed a published view", command)
				}
			}
			var got []string
			for _, g := range mutableUser(v, "joe").Grants {
				got = append(got, g.String()+map[[2]bool]string{{true, true}: ":rw", {true, false}: ":r"}[[2]bool{g.Read, g.Write}])
			}
			if strings.Join(got, " ") != c.want || len(v.SavedGrants) != c.saved {
				t.Errorf("got %q and %d saved grants, want %q and %d", got, len(v.SavedGrants), c.want, c.saved)
			}
		})
	}
}

func TestSavedGrantsAreBounded(t *testing.T) {
	v := viewWithUser(t)
	for i := range maxGrants {
		v.SavedGrants = append(v.SavedGrants, meta.SavedGrant{User: "joe", Grant: meta.Grant{Table: fmt.Sprint("t", i)}, Grace: meta.Grace{Dropped: 1, Until: 9}})
	}
	GrantRights{"joe", meta.Grant{Database: "plant", Table: "newest", Read: true}}.apply(v, t0)
	ForgetTables{"plant", []string{"newest"}, meta.Grace{Dropped: 2, Until: 9}}.apply(v, t0)
	if n := len(v.SavedGrants); n != maxGrants || v.SavedGrants[n-1].Table != "newest" {
		t.Errorf("got %d saved grants that end with %+v, want %d and the newest", n, v.SavedGrants[n-1], maxGrants)
	}
}

func TestAckPrivilege(t *testing.T) {
	ackA, allA := meta.Grant{Database: "a", Ack: true}, meta.Grant{Database: "a", Read: true, Write: true}
	ackT, allT := meta.Grant{Database: "a", Table: "t", Ack: true}, meta.Grant{Database: "a", Table: "t", Read: true, Write: true}
	for _, c := range []struct {
		granted []meta.Grant
		revoked meta.Grant
		keeps   bool // the REVOKE is refused
	}{
		{[]meta.Grant{ackA, readA}, ackA, false},
		{[]meta.Grant{ackT}, meta.Grant{Ack: true}, false},
		{[]meta.Grant{ackT, allA}, allA, false},
		{[]meta.Grant{{Database: "a", Replicate: true}}, ackA, false},
		{[]meta.Grant{ackA}, ackT, true},
		{[]meta.Grant{ackA}, allT, true},
		{[]meta.Grant{allT}, ackA, true},
		{[]meta.Grant{{Read: true}, {Database: "a", Write: true}}, ackA, true},
	} {
		f := newPipeFixture(t, t0)
		f.Level = level.Newest
		f.mustApply(CreateUser{Name: "u", Hash: testHash})
		for _, g := range c.granted {
			f.mustApply(GrantRights{"u", g})
		}
		before, _ := f.User("u")
		had := before.MayAck("a", "t", "")

		if c.keeps {
			f.mustReject(RevokeRights{"u", c.revoked}, "would keep")
		} else {
			f.mustApply(RevokeRights{"u", c.revoked})
		}
		if after, _ := f.User("u"); !had || after.MayAck("a", "t", "") != c.keeps {
			t.Errorf("%+v: had ACK: %t, and now has %+v", c, had, after.Grants)
		}
	}
}
